"""Checks and parses what users pass in: arguments, ACLs, JSON and TOML."""
