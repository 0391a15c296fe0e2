"""Tests of `coord.base.text`: parsing durations, paths and text files, and showing differences."""
