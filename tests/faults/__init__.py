"""Mutation testing with planted faults that tests must catch: `python -m tests.faults --help`."""
