"""Tests of how commands such as `coord lock` start, signal and end a child process."""
