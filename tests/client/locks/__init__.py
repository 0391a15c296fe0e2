"""Tests of the kinds of hold: locks, elections, semaphores, leases and reservations."""
