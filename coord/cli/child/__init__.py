"""Starts, signals and ends a child command on each system, also if its parent is killed."""
