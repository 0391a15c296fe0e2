"""Follows znodes as they change: watches, events, caches, and the mirror behind them."""
