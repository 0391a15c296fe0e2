"""Tests of how the client converts JSON, TOML and YAML to and from typed Python objects."""
