"""Tests of taking backups from a running ensemble."""
