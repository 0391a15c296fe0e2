"""Promela models of consensus, the fast path and sessions, for the model checker spin."""
