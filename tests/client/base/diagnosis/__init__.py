"""Tests of the client's help for its users: logs, warnings, usage errors and tab completion."""
