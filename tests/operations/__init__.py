"""Tests of `coord.core.operations`: the state machine that applies requests to the tree."""
