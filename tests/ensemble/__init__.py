"""Tests with real processes, in folders by subject. The modules here are their scenarios."""
