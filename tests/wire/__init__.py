"""Tests of `coord.wire`: the records, frames and connections of ZooKeeper's protocol."""
