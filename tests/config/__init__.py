"""Tests of `coord.config`: reading a replica's TOML file or zoo.cfg, and its TLS and SASL."""
