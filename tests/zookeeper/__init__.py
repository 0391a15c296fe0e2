"""Tests of `coord.zookeeper`: importing and exporting ZooKeeper's snapshots and logs."""
