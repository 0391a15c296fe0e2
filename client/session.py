"""One session: until when this client may believe that it lives, and what rests on it.

A server expires a session that it has not heard of for the timeout T. A request that was answered
had been heard, and not before it was sent. So the session lives at least until

    sent_at + T * (1 - DRIFT) - T * MARGIN

of the latest answered request that proves something. What proves something depends on the server:

* A coord replica answers pings only while it is sure that the leader hears of them: then pings,
  writes, sync and the greeting all count ("ping").
* A ZooKeeper server answers pings even when it is cut off from its leader, which then expires the
  session. There, only what went through the leader counts: writes, sync and the greeting
  ("sync"). Even these tell the leader nothing new; it hears of sessions from the server's own
  reports, twice in a tick. At least two ticks make a timeout, and the client syncs every T/6, so
  the leader has heard of the session not earlier than T/3 before: the deadline is so much nearer.

Time is the time since boot, sleep included, where the system has such a clock: others stand still
while a laptop or a virtual machine sleeps, and sessions expire meanwhile.
"""

import math
from collections import Counter
from collections.abc import Callable
from typing import Literal, Protocol

import attrs
import trio

from coord.client.standstill import Lookout
from coord.clock import boottime as boottime
from coord.frozen import define, frozen

Prove = Literal["ping", "sync"]
"""Which replies count: see above. "sync" is right with every server.

    async with zk.lock("/locks/nightly", prove="ping") as held:
        print(held.seconds_left())
"""

Clock = Callable[[], float]
"""Seconds since whenever, never standing still, never set back.

    clock: Clock = trio.current_time  # in a test, on a clock that jumps
    async with connect("host:2181", clock=clock) as zk:
        ...
"""

DRIFT = 0.01
"""Share of the timeout by which two clocks may differ over it: far more than good clocks do."""

MARGIN = 0.05
"""Share of the timeout left for noticing: tasks are cancelled before the session can be gone."""

UNHEARD = {"ping": 0.0, "sync": 1 / 3}
"""Share of the timeout for which the leader may not yet have heard what a reply proves."""


@define
class Proofs:
    """The latest answered requests of one session that prove that it lived."""

    timeout: float
    """The timeout T of the session in seconds, as the server gave it."""
    heard: float
    """When the latest answered ping, write, sync or greeting was sent."""
    ordered: float
    """The same for what went through the leader: pings do not count."""

    def add(self, sent_at: float, *, ordered: bool) -> None:
        """Take note of an answered request."""
        self.heard = max(self.heard, sent_at)
        if ordered:
            self.ordered = max(self.ordered, sent_at)

    def latest(self, prove: Prove) -> float:
        """Return when the latest request that counts was sent."""
        return self.heard if prove == "ping" else self.ordered

    def deadline(self, prove: Prove) -> float:
        """Return when the belief ends."""
        return self.latest(prove) + self.timeout * (1 - DRIFT - MARGIN - UNHEARD[prove])


class Hold(Protocol):
    """Something that ends with its session, as a lock."""

    prove: Prove
    """Which replies prove it."""

    def lose(self, reason: str) -> None:
        """Hear that it cannot be proved any longer, perhaps again. Returns at once."""

    async def given_back(self) -> None:
        """Wait until its body has ended, and what it held is free."""


@define(eq=False)
class Session:
    """A session, from the greeting that made it until it is known to have ended.

        before = zk.session
        await zk.create("/me", ephemeral=True)
        print(hex(before.id), before.timeout, before.ended)

    A client that lives longer than its session gets a new one; whatever must not go on there, as
    the requests of a lock, is pinned to the object.
    """

    id: int
    """Never 0; the owner of its ephemeral znodes. Another one once `coord migrate` has moved it."""
    password: bytes = attrs.field(repr=False)
    """What resumes it."""
    proofs: Proofs
    """What is known of its life."""
    ended: str | None = None
    """Why it is over, in words; None while it may live."""
    holds: set[Hold] = attrs.field(factory=set, init=False, repr=False)
    """What is lost with it; until its body has ended also what was lost before."""
    doubts: Counter[str] = attrs.field(factory=Counter, init=False, repr=False)
    """By path: how many requests may have made this ephemeral znode, where it never became known of
    at least one whether it did. It grows only where replies are lost."""
    is_exported: bool = attrs.field(default=False, init=False, repr=False)
    """Whether it shall not be closed with its client."""
    is_inherited: bool = attrs.field(default=False, kw_only=True, repr=False)
    """Whether an earlier client may still hold something by it."""
    detached: trio.Event = attrs.field(factory=trio.Event, init=False, repr=False)
    """Set while there is no connection; another object after each reconnection."""

    @property
    def timeout(self) -> float:
        """The timeout in seconds, as the server gave it."""
        return self.proofs.timeout

    def doubt_beside(self, made: list[str]) -> None:
        """Hear that a request has made these: whatever is in doubt now may be its work."""
        self.doubts.update([path for path in made if path in self.doubts])

    def end(self, reason: str) -> None:
        """Mark it as ended and tell whatever rests on it."""
        if self.ended is None:
            self.ended = reason
            self.detached.set()
            holds, self.holds = self.holds, set()
            for hold in holds:
                hold.lose(reason)


@frozen
class ExportedSession:
    """What resumes a session in another client, as after a restart of the process.

        async with connect("host:2181") as zk:
            await zk.create("/me", ephemeral=True)
            exported = zk.export_session()
        async with connect("host:2181", session=exported) as zk:
            print("as before" if zk.session.id == exported.id else "expired meanwhile")

    Whoever knows it has all rights of the session: keep it as secret as a credential.
    """

    id: int
    """Of the session."""
    password: bytes = attrs.field(repr=False)
    """What proves the right to it; 16 bytes."""
    timeout: float
    """In seconds: how long after its client's end it lives on."""
    zxid: int
    """The last zxid that its client had seen: no server that has seen less will resume it."""

    def resumable(self) -> Session:
        """Return the session, of whose life nothing is known yet. For the client's own use."""
        proofs = Proofs(self.timeout, -math.inf, -math.inf)
        return Session(self.id, self.password, proofs, is_inherited=True)


WATCH_SECONDS = 1.0
"""How often to look at the clock while something is held: it may have run on in a sleep."""


class Watchdog:
    """Cancels what cannot be proved any longer. One session at a time has anything to lose."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._session: Session | None = None
        self._news = trio.Event()
        self._lookout = Lookout()

    def hold(self, hold: Hold, session: Session) -> None:
        """Watch over something that ends with a session."""
        if session.ended is not None:
            hold.lose(session.ended)
            return
        session.holds.add(hold)
        self._session = session
        self._lookout.look(is_needed=True)
        self._news.set()

    async def run(self) -> None:
        """Watch until cancelled."""
        try:
            while True:
                self._news = trio.Event()
                seconds = self._look()
                self._lookout.look(is_needed=seconds < math.inf)
                with trio.move_on_after(seconds):
                    await self._news.wait()  # of a hold that may be due before all others
        finally:
            self._lookout.end()

    def explain(self, reason: str) -> str:
        """Return why something cannot be proved, with the code that is to blame where there is."""
        return self._lookout.explain(reason)

    def _look(self) -> float:
        """Lose what is overdue; return after how many seconds to look again."""
        session = self._session
        if session is None or not session.holds:
            return math.inf
        now = self._clock()
        left = {each: session.proofs.deadline(each.prove) - now for each in session.holds}
        reason = self.explain("no server proved in time that the session lives")
        for each, seconds in left.items():
            if seconds <= 0:
                each.lose(reason)
        return min([WATCH_SECONDS, *(seconds for seconds in left.values() if seconds > 0)])
