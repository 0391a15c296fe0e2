"""Tests of the web console of real replicas, many of them in a real browser."""
