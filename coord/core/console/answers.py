"""What all answers of the console share: steps, refusals, and the form of ids."""

from collections.abc import Generator
from typing import Any

Steps = Generator[None, None, dict[str, Any]]
"""A long answer. It yields every 1 to 2 ms, so that the replica serves its clients meanwhile."""


class NotShownError(Exception):
    """The console refuses a request, with an HTTP status and a reason."""

    def __init__(self, status: int, why: str) -> None:
        super().__init__(why)
        self.status = status
        self.details: dict[str, Any] = {}
        """Further fields of the answer."""


def in_hex(number: int) -> str:
    """Format a zxid or a session id as text: a JavaScript number cannot hold 64 bits."""
    return f"0x{number & (1 << 64) - 1:x}"
