"""Tests of a replica's disk work: checkpoints, snapshots, live backups and history files."""
