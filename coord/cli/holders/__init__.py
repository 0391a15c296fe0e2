"""Finds and evicts the holders of locks, for the lock commands, `coord rm` and the shell."""
