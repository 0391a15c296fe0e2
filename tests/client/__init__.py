"""Tests of the client library. The files here test what spans its layers.

Each subfolder tests one layer, and `support` has the shared helpers.
"""
