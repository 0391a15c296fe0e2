"""Tests of `coord.server.history`: past versions of znodes, from a replica or from backups."""
