"""Tests of `coord.operations`: the state machine that applies requests to the tree."""
