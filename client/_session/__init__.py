"""Keeps one session alive over many connections, together with its watches."""
