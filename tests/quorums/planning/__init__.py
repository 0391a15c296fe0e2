"""Tests of `coord.quorums.planning`, the planner that compares quorum systems."""
