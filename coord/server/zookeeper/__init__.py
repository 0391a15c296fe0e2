"""Converts between ZooKeeper's files and coord's backups."""
