"""Decides when a connection pings or syncs, and when it gives up a silent server.

Nothing here waits or reads a clock. The connection calls each machine's `tick` at its `wake_at`.
T is the session timeout, and `proofs` explains which replies are *proofs*.

`Prover` keeps the session's proof young:

1. It *checks* the connection every T/6, and leaves a server that has been silent for 2T/3.
2. A ping is *due* after T/3 without a proof, and the server has T/3 to answer. That leaves T/3 to
   find another server. Other requests do not replace the ping: their replies may be no proofs.
3. The prover is *strict* while a lock with prove="sync" is held or awaited. Both times of rule 2
   are then T/6, and it syncs unless the server calls its pings proofs.
4. A holder with a younger proof outlasts a longer outage. So while pings prove all holds, the
   prover pings *early*, after T/12.
5. An early ping has no time limit until a ping is due. Otherwise the client would leave a silent
   server sooner, and lose the replies to its writes.
6. A request is not late while the replies to earlier requests are still arriving.
7. A sync that the server has throttled is repeated after THROTTLED_SECONDS.

`SilenceCheck` does not depend on T, because a proxy may stay open for a dead server:

8. It pings a server that owes a reply and has been silent for UNANSWERED_SECONDS. After as long
   again, it leaves that server.
"""

import math
from collections.abc import Callable, Sequence
from enum import Enum, auto
from typing import Final, NamedTuple, Protocol

from coord.base.wire.connection import Reply
from coord.base.wire.errors import ThrottledOp
from coord.base.wire.numbers import OpCode
from coord.base.wire.pings import NO_PROOF, PROOF
from coord.client._base.runtime.proofs import Proofs

UNANSWERED_SECONDS: Final = 2.5
LAST_CHANCE_SECONDS: Final = 0.1
THROTTLED_SECONDS: Final = 0.1
"""The pause before a request is repeated that a busy server has throttled."""
SLOWEST_BYTES_PER_SECOND: Final = 32 * 1024
"""A large request gets time to travel at this rate before its reply is due."""

_NEVER: Final = math.inf
_IGNORED: Final = b""
"""How ZooKeeper and older replicas answer the question whether a ping is a proof."""
_STOPPED: Final = "the server stopped answering, so the client reconnects by itself"


class ServerSilent(Exception):  # noqa: N818  (named after what happened)
    """The client gives up a server that has not answered in time."""


class Demand(Enum):
    """Which proofs the client's locks and other holds need."""

    NONE = auto()
    PINGS = auto()
    """All have prove="ping"."""
    SYNCS = auto()
    """At least one has prove="sync"."""


class Moment(NamedTuple):
    """The time, and what the connection has heard and the client holds by then."""

    now: float
    """Trio's clock, for timers and for silence. It stands still while the machine sleeps."""
    uptime: float
    """The client's clock, for the age of requests and proofs."""
    heard_at: float
    """When the server was last heard, by Trio's clock."""
    is_amid_reply: bool
    ping_answer: bytes | None
    """The last answer to the question of `coord.base.wire.pings`; None before the first."""
    holders: Demand
    has_syncing_waiter: bool
    """Whether the client awaits a lock with prove="sync"."""
    is_tick_scheduled: bool = False
    """At a reply: whether the prover's timer has fired, and its `tick` is about to be called."""

    @property
    def is_strict(self) -> bool:
        """Whether rule 3 applies."""
        return self.has_syncing_waiter or self.holders is Demand.SYNCS

    @property
    def pings_prove_holds(self) -> bool:
        """Whether rule 4 applies."""
        if self.holders is Demand.SYNCS:
            return self.ping_answer == PROOF
        return self.holders is Demand.PINGS

    @property
    def silence(self) -> float:
        """For how many seconds the server has sent nothing."""
        return self.now - self.heard_at


class Request(Protocol):
    """The part of `pipeline.Pending` that the machines use."""

    opcode: OpCode
    size: int
    sent_at: float
    then: Callable[[Reply], None] | None

    @property
    def is_settled(self) -> bool:
        """Whether the request has an outcome."""


class Outlet(Protocol):
    """What the machines need of their connection. No method waits."""

    def post_sync(self) -> Request:
        """Send a sync."""

    def post_ping(self) -> Request:
        """Send a ping that is due, or make the early one due."""

    def try_pings(self) -> None:
        """Ping, unless the server has been asked already whether its pings are proofs."""

    def on_reply(self, request: Request, handle: Callable[[Reply, Moment], None]) -> None:
        """Pass a request's reply to `handle`, and then read the prover's `wake_at` again."""


class Ping(Enum):
    """The oldest ping that has no reply."""

    NONE = auto()
    EARLY = auto()
    DUE = auto()


class OwedReplies:
    """Knows since when the server owes each reply. It only reads the connection's queues."""

    def __init__(
        self, requests: Sequence[Request], pings: Sequence[Request], logins: Sequence[Request]
    ) -> None:
        self._requests = requests
        self.pings = pings
        self._logins = logins
        self.early_ping: Request | None = None
        """The latest ping that was sent early, even if it is due or answered by now."""
        self._early_ping_due_at = _NEVER

    @property
    def ping(self) -> Ping:
        """The state of the oldest ping."""
        if not self.pings:
            return Ping.NONE
        return Ping.EARLY if self._due_at(self.pings[0]) == _NEVER else Ping.DUE

    def mark_early(self, ping: Request) -> None:
        """Go from NONE to EARLY, with a ping that has just been sent."""
        assert self.pings[0] is ping
        self.early_ping = ping
        self._early_ping_due_at = _NEVER

    def make_due(self, uptime: float) -> None:
        """Go from EARLY to DUE (rule 5)."""
        assert self.ping is Ping.EARLY
        self._early_ping_due_at = uptime

    def unanswered_for(self, moment: Moment) -> float:
        """Return for how long the server has owed a reply and been silent."""
        firsts = [queue[0] for queue in (self._requests, self.pings, self._logins) if queue]
        if not firsts:
            return 0.0
        oldest = min(firsts, key=self._due_at)
        waited = min(moment.uptime - self._due_at(oldest), moment.silence)
        return waited - oldest.size / SLOWEST_BYTES_PER_SECOND

    def is_ping_late(self, patience: float, moment: Moment) -> bool:
        """Whether a ping has been due for longer than `patience`."""
        if not self.pings or self.is_behind_replies(self.pings[0], patience, moment):
            return False
        return moment.uptime - self._due_at(self.pings[0]) > patience

    def is_behind_replies(self, asked: Request, patience: float, moment: Moment) -> bool:
        """Whether earlier replies are still arriving, as on a slow network (rule 6)."""
        if moment.is_amid_reply:
            return True
        if not self._requests or self._requests[0] is asked:
            return False
        is_behind = self._requests[0].sent_at <= self._due_at(asked)
        return is_behind and moment.silence <= patience

    def _due_at(self, request: Request) -> float:
        return self._early_ping_due_at if request is self.early_ping else request.sent_at


class Pace:
    """The intervals that follow from the session timeout, in seconds."""

    def __init__(self, timeout: float) -> None:
        self.check = timeout / 6
        self.silence = timeout * 2 / 3
        self.ping = timeout / 3
        self.early_ping = timeout / 12
        self.slack = timeout / 100
        """A check does now what is due within this time. Else that would wait for the next one."""


class Proof(Enum):
    """The state of the proof that a strict prover needs (rule 3)."""

    FRESH = auto()
    DUE = auto()
    """The prover must ask for the next one."""
    AWAITED = auto()
    LATE = auto()
    """The prover has asked in vain, and leaves the server."""


class Prover:
    """Follows rules 1 to 7, with a timer for the check, the early ping and the repeated sync."""

    def __init__(self, proofs: Proofs, owed: OwedReplies, outlet: Outlet) -> None:
        self._proofs = proofs
        self._pace = Pace(proofs.timeout)
        self._owed = owed
        self._outlet = outlet
        self._check_at = self._early_ping_at = self._repeat_at = _NEVER
        self._asked: Request | None = None
        """The latest ping or sync of rule 3."""
        self._asked_at = 0.0

    @property
    def wake_at(self) -> float:
        """When `tick` must be called next."""
        return min(self._check_at, self._early_ping_at, self._repeat_at)

    def start(self, moment: Moment) -> None:
        """Set the timers of a new connection."""
        if moment.is_strict:
            self._outlet.try_pings()
        self._plan_check(moment)
        self._plan_early_ping(moment)

    def tick(self, moment: Moment) -> None:
        """Act on the first timer that has run out. Raises ServerSilent."""
        if moment.now >= self._check_at:
            self._check(moment)
            self._plan_check(moment)
            self._plan_early_ping(moment)
        elif moment.now >= self._early_ping_at:
            self._plan_early_ping(moment)
        elif moment.now >= self._repeat_at:
            self._repeat_sync(moment)
        if self._repeat_at != _NEVER:  # the other timers restart the pause of rule 7
            self._repeat_at = moment.now + THROTTLED_SECONDS

    # The check: rules 1 to 3.

    def _plan_check(self, moment: Moment) -> None:
        """Check earlier than usual if a strict prover's next proof is due earlier.

        Any write is a proof. At a fixed pace, the proof after a write could come a whole check
        late, and the holder would survive only a much shorter outage.
        """
        pause = self._pace.check
        due_in = self._proofs.ordered + pause - moment.uptime
        if moment.is_strict and due_in > self._pace.slack:
            pause = min(pause, due_in)
        self._check_at = moment.now + pause

    def _check(self, moment: Moment) -> None:
        pace, proofs = self._pace, self._proofs
        patience = pace.ping - pace.slack
        if moment.silence > pace.silence - pace.slack or self._owed.is_ping_late(patience, moment):
            raise ServerSilent(_STOPPED)
        if moment.is_strict:
            self._check_strictly(moment)
        elif self._owed.ping is not Ping.DUE and moment.uptime - proofs.heard >= patience:
            self._outlet.post_ping()

    def _check_strictly(self, moment: Moment) -> None:
        match self._proof(moment):
            case Proof.FRESH | Proof.AWAITED:
                pass
            case Proof.DUE:
                self._ask_for_proof(moment)
            case Proof.LATE:
                assert self._asked is not None
                raise ServerSilent(
                    f"the server did not answer a {self._asked.opcode.name.lower()}, so it may be"
                    " cut off from its leader: the client reconnects by itself"
                )

    def _proof(self, moment: Moment) -> Proof:
        asked, proved_at = self._asked, self._proofs.ordered
        patience = self._pace.check - self._pace.slack
        if asked is None or asked.is_settled or proved_at >= self._asked_at:
            return Proof.DUE if moment.uptime - proved_at >= patience else Proof.FRESH
        is_recent = moment.uptime - self._asked_at < patience
        if is_recent or self._owed.is_behind_replies(asked, self._pace.check, moment):
            return Proof.AWAITED
        return Proof.LATE

    def _ask_for_proof(self, moment: Moment) -> None:
        """Ping, sync, or both. A sync that waits for the disks would hold up all later reads."""
        self._asked_at = moment.uptime
        if moment.ping_answer == _IGNORED:
            self._sync()
            return
        # A replica that has waited for its lease answers several pings only once.
        ping = self._owed.pings[-1] if self._owed.ping is Ping.DUE else self._outlet.post_ping()
        if moment.ping_answer == NO_PROOF:  # it will probably say so again: save a round trip
            self._sync()
        else:
            self._asked = ping
            self._outlet.on_reply(ping, self._after_due_ping)

    def _after_due_ping(self, reply: Reply, moment: Moment) -> None:
        if reply.body != PROOF:
            self._sync()
        elif self._asked is self._owed.early_ping:
            self._after_early_ping(reply, moment)

    # Early pings: rule 4.

    def _plan_early_ping(self, moment: Moment) -> None:
        self._early_ping_at = moment.now + self._ping_early(moment)

    def _ping_early(self, moment: Moment) -> float:
        """Ping if the proof is old enough; return the seconds until it may be so again."""
        if not moment.pings_prove_holds:
            return _NEVER
        left = self._proofs.heard + self._pace.early_ping - moment.uptime
        if left > self._pace.slack:
            return left
        if self._owed.ping is Ping.NONE:
            ping = self._outlet.post_ping()
            self._owed.mark_early(ping)
            self._outlet.on_reply(ping, self._after_early_ping)
        return self._pace.early_ping

    def _after_early_ping(self, reply: Reply, moment: Moment) -> None:
        """Keep the checks in step with the proofs, or the client would leave a server late."""
        if reply.error or (moment.is_strict and reply.body != PROOF):
            return
        has_check_begun = moment.is_tick_scheduled and moment.now >= self._check_at
        if not has_check_begun:
            age, pause = moment.uptime - self._proofs.heard, self._pace.check
            passed = min(age, pause) if moment.is_strict else age % pause
            self._check_at = moment.now + pause - passed
        self._ping_early(moment)  # a late reply gives a proof that is old already

    # Syncs: rule 7.

    def _sync(self) -> None:
        self._asked = self._outlet.post_sync()
        self._outlet.on_reply(self._asked, self._after_sync)

    def _after_sync(self, reply: Reply, moment: Moment) -> None:
        if reply.error == ThrottledOp.code and self._repeat_at == _NEVER:
            self._repeat_at = moment.now + THROTTLED_SECONDS

    def _repeat_sync(self, moment: Moment) -> None:
        self._repeat_at = _NEVER
        if self._asked is not None and self._asked.is_settled:
            self._asked_at = moment.uptime
            self._sync()


class Silence(Enum):
    """How far rule 8 has got."""

    LISTENING = auto()
    PINGED = auto()
    LAST_CHANCE = auto()
    """If the whole process was paused, the reply may be unread: the reader gets time to run."""


class SilenceCheck:
    """Follows rule 8."""

    def __init__(self, owed: OwedReplies, outlet: Outlet) -> None:
        self._owed = owed
        self._outlet = outlet
        self._state = Silence.LISTENING
        self._heard_before_ping = 0.0
        self.wake_at = -math.inf
        """When `tick` must be called next."""

    def tick(self, moment: Moment) -> None:
        """Go on to the next state. Raises ServerSilent."""
        match self._state:
            case Silence.PINGED:
                self._enter(Silence.LAST_CHANCE, moment.now + LAST_CHANCE_SECONDS)
            case Silence.LAST_CHANCE if moment.heard_at == self._heard_before_ping:
                raise ServerSilent(_STOPPED)
            case Silence.LISTENING | Silence.LAST_CHANCE:
                self._listen(moment)

    def _listen(self, moment: Moment) -> None:
        left = UNANSWERED_SECONDS - self._owed.unanswered_for(moment)
        if left > UNANSWERED_SECONDS / 100:
            self._enter(Silence.LISTENING, moment.now + min(left, UNANSWERED_SECONDS))
            return
        self._heard_before_ping = moment.heard_at
        if self._owed.ping is not Ping.DUE:
            self._outlet.post_ping()
        self._enter(Silence.PINGED, moment.now + UNANSWERED_SECONDS)

    def _enter(self, state: Silence, until: float) -> None:
        self._state = state
        self.wake_at = until
