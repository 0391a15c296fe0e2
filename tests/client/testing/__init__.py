"""Tests of the test kit, `coord.client.testing`: its ensemble in memory and its pytest plugin."""
