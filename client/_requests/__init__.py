"""Makes requests over a session: retries, lost replies, time limits, and many at once."""
