"""Tests of how a replica serves its clients: admission, requests, replies, watches and limits."""
