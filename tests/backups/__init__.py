"""Tests of `coord.backups`: full and continuous backups, restores, and rescues of a lost quorum."""
