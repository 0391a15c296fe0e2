"""Tests with real processes, in folders by subject. What they share is in `support`."""
