"""Finds and chooses servers, matches replies to requests, and decides how a socket closes."""
