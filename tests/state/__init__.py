"""Tests of `coord.state`: the znode tree, its records and rows, permissions and watches."""
