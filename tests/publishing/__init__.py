"""Tests of `coord.publishing`: how `coord config` copies files to znodes and back."""
