"""Tests of watches, events and caches, and of the mirror behind them."""
