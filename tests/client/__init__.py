"""Tests of the client library. The files here test its public API, such as watches and caches.

Each subfolder tests one part of the library, and `support` has the shared helpers.
"""
