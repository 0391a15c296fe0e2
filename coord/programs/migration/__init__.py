"""Moves a running ZooKeeper's znodes and clients to coord without downtime."""
