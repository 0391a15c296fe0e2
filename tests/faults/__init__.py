"""Mutation testing with listed bugs that tests must catch: `python -m tests.faults --help`."""
