"""Tests that import the benchmarks. `benchmarks` imports `tests`, and never the reverse."""
