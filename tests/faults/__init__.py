"""Subtle faults for each module, and the test that finds each: `python -m tests.faults --help`."""
