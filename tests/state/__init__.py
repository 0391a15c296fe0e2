"""Tests of `coord.core.state`: the znode tree, its records and rows, permissions and watches."""
