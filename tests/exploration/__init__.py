"""Explores real consensus nodes: a search of all states within bounds, and random walks."""
