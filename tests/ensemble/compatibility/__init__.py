"""Tests of compatibility: comparisons with a real ZooKeeper, moves from it, and other clients."""
