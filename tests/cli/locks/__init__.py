"""Tests of `coord lock`, `coord elect`, `coord locks` and `coord unlock`."""
