"""Writes that are shown before they are made: a revert, and a folder of files as a subtree."""
