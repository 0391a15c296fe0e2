"""A session, and the watchdog that declares its locks lost before the session can expire."""

import math
from collections import Counter
from collections.abc import Callable
from typing import Literal, Protocol

import attrs
import trio

from coord.base.frozen import define, frozen
from coord.base.host.clock import boottime as boottime
from coord.client._base.diagnosis.completion import Curated
from coord.client._base.diagnosis.standstill import Lookout
from coord.client._base.runtime.proofs import Proofs

Prove = Literal["ping", "sync"]
"""Which replies prove that the session lives. "sync" is safe with every server.

    async with zk.lock("/locks/nightly", prove="ping") as held:
        print(held.seconds_left())
"""

Clock = Callable[[], float]
"""A monotonic clock in seconds that also runs while the machine sleeps.

    clock: Clock = trio.current_time  # in a test, on a clock that jumps
    async with connect("host:2181", clock=clock) as zk:
        ...
"""


class Hold(Protocol):
    """A hold that ends with its session, such as a lock."""

    prove: Prove

    def _lose(self, reason: str) -> None:
        """Mark the hold as lost. Does not wait, and may be called again."""

    async def _given_back(self) -> None:
        """Wait until the body has ended and the hold is released."""


@define(eq=False)
class Session(Curated):
    """A session, from its handshake until the client knows that it has ended.

        before = zk.session
        await zk.create("/me", ephemeral=True)
        print(hex(before.id), before.timeout, before.ended)

    A client gets a new `Session` after an expiry. Requests that must not run in the new one, such
    as those of a lock, are pinned to the object.
    """

    _hidden = (
        "detached doubt_beside doubts end holds is_exported is_inherited is_introduced"
        " lacks_login offered_on proofs syncing"
    )

    id: int
    """The owner of the session's ephemeral znodes; never 0. It changes after `coord migrate`."""
    password: bytes = attrs.field(repr=False)
    """The secret that resumes the session."""
    proofs: Proofs
    """The latest proofs that the session lives."""
    ended: str | None = None
    """Why the session has ended; None while it may live."""
    holds: dict[Hold, None] = attrs.field(factory=dict, init=False, repr=False)
    """The holds that end with the session. A lost hold stays here until its body has ended.

    They are lost oldest first. A set orders them by address, so a seeded run would not repeat.
    """
    syncing: int = attrs.field(default=0, init=False, repr=False)
    """How many waiters want proofs by sync, so that they can enter without asking for one."""
    doubts: Counter[str] = attrs.field(factory=Counter, init=False, repr=False)
    """For each ephemeral path whose create has lost its reply: how many requests of this session
    may have created the znode. See `client._requests.lost_replies`."""
    is_introduced: bool = attrs.field(default=False, init=False, repr=False)
    """Whether the servers have noted the client's host and pid, which only coord's do."""
    offered_on: trio.Event | None = attrs.field(default=None, init=False, repr=False)
    """The `detached` event of the last connection on which the client began to send those."""
    lacks_login: bool = attrs.field(default=False, init=False, repr=False)
    """Whether the server has closed that connection, because it demands a login."""
    is_exported: bool = attrs.field(default=False, init=False, repr=False)
    """Whether the session stays open when its client closes."""
    is_inherited: bool = attrs.field(default=False, kw_only=True, repr=False)
    """Whether an earlier client may still have holds in this session."""
    detached: trio.Event = attrs.field(factory=trio.Event, init=False, repr=False)
    """Set while there is no connection; another object after each reconnection."""

    @property
    def timeout(self) -> float:
        """The timeout in seconds, as the server gave it."""
        return self.proofs.timeout

    def doubt_beside(self, made: list[str]) -> None:
        """Count a successful create in `doubts`, for those of its paths that are there."""
        self.doubts.update([path for path in made if path in self.doubts])

    def end(self, reason: str) -> None:
        """Mark the session as ended, and its holds as lost."""
        if self.ended is None:
            self.ended = reason
            self.detached.set()
            holds, self.holds = self.holds, {}
            for hold in holds:
                hold._lose(reason)


@frozen
class ExportedSession:
    """The data that resume a session in another client, for example after a restart.

        async with connect("host:2181") as zk:
            await zk.create("/me", ephemeral=True)
            exported = zk.export_session()
        async with connect("host:2181", session=exported) as zk:
            print("as before" if zk.session.id == exported.id else "expired meanwhile")

    Anybody who has it has all rights of the session: keep it as secret as a credential.
    """

    id: int
    """The session's id."""
    password: bytes = attrs.field(repr=False)
    """The session's password, 16 bytes."""
    timeout: float
    """How many seconds the session outlives its client."""
    zxid: int
    """The last zxid that its client had seen: no server that has seen less will resume it."""

    def _resumable(self) -> Session:
        """Return the session, without any proof yet."""
        proofs = Proofs(self.timeout, -math.inf, -math.inf)
        return Session(self.id, self.password, proofs, is_inherited=True)


UNCONFIRMED = "no server confirmed in time that the session is still alive"
"""The reason of `LockLost` when a hold's latest proof is too old."""

WATCH_SECONDS = 1.0
"""The interval of clock checks during a hold: the clock jumps after the machine has slept."""

STALL_SHARE = 0.25
"""`LockLost` mentions a stall that has lasted for this share of the hold's timeout."""


def with_stall(reason: str, late: float, timeout: float) -> str:
    """Add to the reason for a loss that a check of the deadline has come `late` seconds late.

    An outage may have come at the same time, so the words do not call the stall the cause.
    """
    if late < timeout * STALL_SHARE:
        return reason
    return (
        f"{reason}, and this process stood still for at least {late:.1f} s, as when it is paused or"
        " one call keeps Python's GIL"
    )


class Watchdog:
    """Ends the holds whose proof is too old. Only one session at a time has holds."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._session: Session | None = None
        self._news = trio.Event()
        self._due = math.inf
        """When `run` should look next, at the latest."""
        self._has_held = False
        """Whether a hold has begun since its last look."""
        self.lookout = Lookout()

    def hold(self, hold: Hold, session: Session) -> None:
        """Watch a hold, or lose it at once if its session has ended."""
        if session.ended is not None:
            hold._lose(session.ended)
            return
        session.holds[hold] = None
        self._session = session
        self._has_held = True
        if session.proofs.deadline(hold.prove) < self._due:  # each look visits all holds
            self._due = min(self._due, self._clock())
            self._news.set()

    async def run(self) -> None:
        """Watch until cancelled."""
        try:
            while True:
                has_held, self._has_held, self._news = self._has_held, False, trio.Event()
                seconds = self._lose_overdue_holds()
                self.lookout.switch(is_needed=self.lookout.is_needed and seconds < math.inf)
                if has_held:  # else each of many short holds would wake this task
                    seconds = min(seconds, WATCH_SECONDS)
                self._due = self._clock() + seconds
                with trio.move_on_after(seconds):
                    await self._news.wait()  # a new hold may be due before the others
        finally:
            self.lookout.end()

    def why_unconfirmed(self) -> str:
        """Return the reason for a proof that is too old. Any thread may call this."""
        if (line := self.lookout.blocked_at) is not None:
            return f"{UNCONFIRMED}, because the program blocked Trio's event loop at {line}"
        timeout = math.inf if self._session is None else self._session.timeout
        return with_stall(UNCONFIRMED, self._clock() - self._due, timeout)

    def _lose_overdue_holds(self) -> float:
        session = self._session
        if session is None or not session.holds:
            return math.inf
        now = self._clock()
        left = {each: session.proofs.deadline(each.prove) - now for each in session.holds}
        for each, seconds in left.items():
            if seconds <= 0:
                each._lose(self.why_unconfirmed())
        return min([WATCH_SECONDS, *(seconds for seconds in left.values() if seconds > 0)])
