"""Tests of `coord.server.config`: a replica's TOML file or zoo.cfg, and its TLS and SASL."""
