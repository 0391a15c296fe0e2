"""Finds and deletes the znodes of locks, for the commands and the shell."""
