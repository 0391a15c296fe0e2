"""Makes requests over a session: retries, lost replies and time limits."""
