"""The operator's request for the switch, which acts soon or never: rule 1 of `switch.py`.

none --ask--> asked --take--> taken --finish--> none
                '--an ensemble is away, or finish--> none
"""

from collections.abc import Callable, Mapping
from enum import Enum, auto
from typing import Final, NoReturn

import trio

from coord.client import Client, State

LOOK_EVERY_S: Final = 1.0
ANSWERED_S: Final = 8.0
"""An ensemble is away if it takes longer for a sync, even if it answers pings. One hung server must
not count as that, and the client needs 5 s to leave it."""


class Request(Enum):
    """How far a request for the switch has come."""

    NONE = auto()
    ASKED = auto()
    """The copy is being compared once more, while clients work."""
    TAKEN = auto()
    """The switch is being carried out or undone."""


class Trigger:
    """Holds at most one request."""

    def __init__(self, ensembles: Mapping[str, Client], say: Callable[[str], None]) -> None:
        """`ensembles` has a client of each ensemble, by the name that messages use."""
        self._ensembles = ensembles
        self._say = say
        self._request = Request.NONE
        self._changed = trio.Event()
        self.is_forced = False
        """Whether the present request is to switch beside clients that bypass the relay."""

    def ask(self, is_forced: bool = False) -> None:  # noqa: FBT001, FBT002 - for `run_sync_soon`
        """Take a signal. It must not start another attempt when the present one is refused."""
        if self._request is Request.TAKEN:
            self._say("not switched by this signal: an earlier one is still being handled")
        elif self._request is Request.ASKED:
            self.is_forced |= is_forced
        else:
            self.is_forced = is_forced
            self._become(Request.ASKED)

    async def wait(self) -> None:
        """Wait for a request."""
        while self._request is not Request.ASKED:
            await self._changed.wait()

    def take(self) -> bool:
        """Return whether the request still stands. If so, it can no longer be dropped."""
        if self._request is Request.ASKED:
            self._become(Request.TAKEN)
        return self._request is Request.TAKEN

    def finish(self) -> None:
        """End the request, after the operator was told of its refusal."""
        self._become(Request.NONE)

    async def drop_while_away(self) -> NoReturn:
        """Drop each request that waits for an ensemble: nobody would expect the switch later."""
        while True:
            await self.wait()
            changed = self._changed
            with trio.move_on_after(LOOK_EVERY_S):
                await changed.wait()
            away = "" if changed.is_set() else await self._away()
            if away and not changed.is_set():
                self._become(Request.NONE)
                self._say(f"not switched: {away} does not answer; send SIGUSR1 again when it does")

    async def _away(self) -> str:
        """Return the name of an ensemble that is away, or "". A sync waits behind stuck writes."""
        for name, zk in self._ensembles.items():
            with trio.move_on_after(ANSWERED_S) as limit:
                if zk.state is not State.CONNECTED:
                    return name
                await zk.sync()
            if limit.cancelled_caught:
                return name
        return ""

    def _become(self, request: Request) -> None:
        self._request = request
        self._changed.set()
        self._changed = trio.Event()
