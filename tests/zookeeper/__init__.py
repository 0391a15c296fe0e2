"""Tests of `coord.server.zookeeper`: importing and exporting ZooKeeper's snapshots and logs."""
