"""Tests of how a replica works with its peers: links, snapshots, digests and member changes."""
