"""An immutable exception, to test that the client's `with` blocks pass exceptions on unchanged."""

from dataclasses import dataclass


@dataclass(frozen=True)
class FrozenError(Exception):
    """An exception that refuses every assignment to an attribute, including `__traceback__`."""
