"""An exception that cannot be changed on its way through a block."""

from dataclasses import dataclass


@dataclass(frozen=True)
class FrozenError(Exception):
    """It refuses all assignments, also that of its traceback."""
