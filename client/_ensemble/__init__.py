"""Deals with the ensemble itself instead of znodes: follows its list of servers."""
