"""Tests of how a write gets from its replica into a log entry: forwarding and batching."""
