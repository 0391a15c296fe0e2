"""Converts between users' objects and JSON, TOML or YAML. Begin with `codec`."""
