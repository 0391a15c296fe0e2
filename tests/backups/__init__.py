"""Tests of `coord.server.backups`: backups, restores, and rescues of a lost quorum."""
