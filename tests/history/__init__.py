"""Tests of `coord.history`: past versions of znodes, from a replica's files or from backups."""
