"""The kinds of hold: locks, leaderships, permits, leases and reservations."""
