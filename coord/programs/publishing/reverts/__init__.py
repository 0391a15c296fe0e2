"""Finds the releases in a history, and plans the writes of `coord history revert`."""
