"""Tests of `coord.server.driver`, a replica's I/O: its loop, start, stop and warnings."""
