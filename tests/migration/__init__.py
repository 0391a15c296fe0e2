"""Tests of the parts of `coord migrate`, without a real ZooKeeper: copy, relay and switch."""
