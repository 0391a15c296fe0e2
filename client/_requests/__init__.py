"""Sends requests over one session and many connections: reconnects, retries and time limits."""
