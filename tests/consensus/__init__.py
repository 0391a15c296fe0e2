"""Tests of `coord.consensus`, on one node with scripted peers or on a simulated ensemble."""
