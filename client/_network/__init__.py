"""Finds and chooses servers, and decides how a socket closes when the process dies."""
