"""Znodes as objects of the user's classes: `zk.config` and `zk.typed`."""
