"""Tests of `coord.backups`: backup files, followed backups, restores and rescues."""
