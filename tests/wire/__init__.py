"""Tests of `coord.base.wire`: the records, frames and connections of ZooKeeper's protocol."""
