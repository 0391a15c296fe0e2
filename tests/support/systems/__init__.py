"""Runs coord with what another system lacks hidden from it."""
