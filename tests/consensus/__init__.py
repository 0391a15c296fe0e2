"""Tests of `coord.core.consensus`, on one node with scripted peers or on a simulated ensemble."""
