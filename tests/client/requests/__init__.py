"""Tests of single calls: lost replies, puts, recursive deletes, versions and time limits."""
