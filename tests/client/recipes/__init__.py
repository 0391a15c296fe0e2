"""Tests of the client's recipes: locks, elections, leases, barriers, queues and membership."""
