"""Tests of `coord.programs.certificates`: issuing and renewing an ensemble's TLS certificates."""
