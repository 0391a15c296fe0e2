"""Tests of sessions: handshakes, reconnects, moves between servers, and shared watches."""
