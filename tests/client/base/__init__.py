"""Tests of what all layers of the client use: its settings, errors and instruments."""
