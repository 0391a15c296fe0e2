"""Reads and writes of znodes: single operations, transactions, and the writes of recipes."""
