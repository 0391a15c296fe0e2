"""The server of coord, in layers, from the ground up: see the map in docs/architecture.md."""

__version__ = "0.1.0"
