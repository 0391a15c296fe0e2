"""Keeps a consistent local copy of a subtree, for caches and watches."""
