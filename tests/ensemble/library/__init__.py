"""Tests of the client library in real processes: forks, exits, frameworks and the examples."""
