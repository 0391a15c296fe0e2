"""Tests of `coord.programs.publishing`: how `coord config` copies files to znodes and back."""
