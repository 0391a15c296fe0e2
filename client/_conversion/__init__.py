"""Converts between users' objects and JSON, TOML or YAML, for `client.conversion`."""
