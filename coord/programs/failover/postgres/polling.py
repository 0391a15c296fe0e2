"""Waits for a server, which announces none of its changes."""

from typing import Final, Self

import trio

_FIRST_PAUSE_S: Final = 0.004
_GROWTH: Final = 1.15
_PAUSE_MAX_S: Final = 0.1


class Polling:
    """`async for` runs its body at once, and then after pauses that grow."""

    def __init__(self) -> None:
        self._pause = 0.0

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> None:
        await trio.sleep(self._pause)
        self._pause = min(self._pause * _GROWTH, _PAUSE_MAX_S) or _FIRST_PAUSE_S
