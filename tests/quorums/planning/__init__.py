"""Tests of `coord.core.quorums.planning`, the planner that compares quorum systems."""
