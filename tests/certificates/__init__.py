"""Tests of `coord.certificates`: issuing and renewing an ensemble's TLS certificates."""
