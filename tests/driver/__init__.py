"""Tests of `coord.driver`, a replica's I/O: its loop, its start and stop, and its warnings."""
