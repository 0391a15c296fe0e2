"""Helpers that tests and benchmarks share: server processes, a raw client, pytest plugins."""
