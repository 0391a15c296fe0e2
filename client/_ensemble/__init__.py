"""Deals with the ensemble itself instead of znodes: its list of servers, and its administration."""
