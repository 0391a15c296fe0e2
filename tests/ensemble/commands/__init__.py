"""Tests of the `coord` commands, mostly as real processes against real replicas."""
