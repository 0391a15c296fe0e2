"""Recipes: locks, elections, barriers, queues and the like, built from znodes."""
