"""A replica's configuration: its keys, `zoo.cfg`, TLS credentials and SASL users."""

from coord.server.config.config import Config, ConfigError, ReplicaConfig, load, structure

__all__ = ["Config", "ConfigError", "ReplicaConfig", "load", "structure"]
