"""Tests of `coord.text`: parsing durations, paths and text files, and showing differences."""
