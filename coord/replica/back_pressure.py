"""When a client has to wait: its requests are parked, or nothing is read from it at all.

Rules

1. A client is answered as fast as it takes the answers. While so much waits to be sent to it, or a
   long reply is being built, or a sync is not answered, its further requests are parked as they
   came; pings, auth and events pass by. So what it asks for costs memory only as it is taken.
2. What is parked is begun in its order, a portion of each client in turn: nobody waits for more
   than a few milliseconds of others' answers.
3. When all clients together have too much to take, the portion of each becomes small. Nobody stands
   still for what others do not take.
4. A client is not read from while what it has asked, or is sent beside replies, is over its budget.
   But some clients finish a request before they read on: so who takes nothing is read from a little
   further, as long as there is room.
5. Where it is limited how many writes may wait to be applied, a client with one among them begins
   the next when there is room. Each may have one: nobody stands still for the others.
6. Who has taken nothing for its whole session timeout, and ten seconds, is cut off.

A connection stands in `waiting` from the moment that it is parked for, or not read from, until it
is neither.
"""

from collections.abc import Callable
from typing import Final

from coord.operations.slices import Slices
from coord.replica.connections import OUTBOX_PAUSE_BYTES, PARKED_BYTES, Connection
from coord.replica.fan_out import FanOut
from coord.replica.origin import Origin
from coord.replica.outbox import FINISH_MS, SlicedReplies
from coord.state.watches import WatchTable

PENDING_BYTES_MAX: Final = 64 << 20
"""Bytes of writes that wait to be applied, over all clients of a replica; beyond it, clients with
writes of their own in flight are not read from. Sixteen of the largest batches. On a small volume
there may be fewer: see `disk_reserve`."""
PARKED_BYTES_MAX: Final = 64 << 20
"""The same for requests that are parked."""
UNSENT_BYTES_MAX: Final = 24 << 20
"""Replies that wait to be sent, over all clients: beyond it, each client has a small portion."""
SLICED_BYTES_MAX: Final = 128 << 20
"""With so much unsent no further long reply is begun: each may be half as long."""
PORTION_BYTES: Final = 16 << 10
"""That portion: a hundred small replies, or one large one."""
TURN_BYTES: Final = 4 << 20
"""Answered in one turn, over all clients, each request for what it counts while it is parked: that
takes some milliseconds."""
STEP_MS: Final = 1000
"""No look at the clients counts for more: a pause of this process is none of theirs."""


class BackPressure:
    """The connections of one replica that wait, and the replies that some of them wait for."""

    def __init__(
        self,
        origin: Origin,
        watches: WatchTable,
        take: Callable[[Connection, bytes], None],
        cut_off: Callable[[Connection, str], None],
    ) -> None:
        """`take` handles a request that was parked; `cut_off` closes a connection, and says why."""
        self.sliced = SlicedReplies()
        self.fan_out = FanOut()
        self.waiting: dict[Connection, None] = {}
        """Who was answered longest ago comes first."""
        self.portion = OUTBOX_PAUSE_BYTES
        """With more than this unsent, the next requests of a connection are parked."""
        self.outstanding_max = 0
        """Writes that may wait to be applied, over all clients; 0: as many as their bytes allow."""
        self.pending_bytes_max = PENDING_BYTES_MAX
        """The same in bytes."""
        self.is_urgent = False
        """Whether somebody waits for nothing but the next turn."""
        self._origin = origin
        self._watches = watches
        self._take = take
        self._cut_off = cut_off
        self._answered_bytes = 0
        """Since the last turn began."""
        self._unsent_bytes = self._parked_bytes = 0
        """Of all that wait, at the last look."""
        self._looked_ms = 0

    @property
    def are_due(self) -> bool:
        """Whether `go_on` has something to look at; whatever `can_go_on` asks for is looked at."""
        return bool(self.waiting) or self.can_go_on

    @property
    def can_go_on(self) -> bool:
        """Whether it is worth while to come back at once, though nothing else happens."""
        return (
            self.is_urgent or self.fan_out.is_due or bool(self.sliced) or self._watches.needs_sweep
        )

    def look_at(self, connection: Connection) -> None:
        """It has sent something: let it wait if that spent its budget."""
        if connection.over_budget or self._has_too_much(connection):
            connection.pause()
        elif not connection.parking:
            return
        self.waiting[connection] = None

    def park(self, connection: Connection) -> None:
        """Let its next requests wait."""
        connection.park_next()
        self.waiting[connection] = None

    def answered(self, size: int) -> None:
        """So much was put out for one client at once: others may have to wait for their turns."""
        self._answered_bytes += size
        if self._answered_bytes > TURN_BYTES:
            self.portion = PORTION_BYTES

    def answer_in_slices(self, connection: Connection, frame: bytes, reply: Slices) -> None:
        """Begin a reply that takes long; later, if there are too many and nothing forces it.

        What stands in the queue behind its request forces it: that may be settled any moment, and
        then it has to know its place behind this reply.
        """
        self.waiting[connection] = None
        are_many = self.sliced.are_many or self._unsent_bytes > SLICED_BYTES_MAX
        if are_many and connection.park_reads():
            connection.park_first(frame)
        else:
            self.sliced.begin(connection, reply)
            self._answered_bytes += TURN_BYTES // 4  # for its first slice

    # ------------------------------------------------------------------------------- going on

    def go_on(self) -> None:
        """Do a slice of all that goes in slices; let go on whom nothing holds back any longer."""
        self.is_urgent = False
        if self.fan_out.is_due:
            self.fan_out.go_on()
        if self.sliced:
            self.sliced.make_slice()
        self._watches.sweep()
        waiting = list(self.waiting)
        self._unsent_bytes = sum([connection.outbox_bytes for connection in waiting])
        is_much = self._unsent_bytes > UNSENT_BYTES_MAX
        self.portion = PORTION_BYTES if is_much else OUTBOX_PAUSE_BYTES
        self._answered_bytes = 0
        for connection in waiting:
            if self._answered_bytes > TURN_BYTES:
                self.is_urgent = True
                break
            if connection.parking:
                self.begin_parked(connection)
            if connection.paused and not (connection.over_budget or self._has_too_much(connection)):
                connection.read_on()
            if not (connection.parking or connection.paused):
                self.waiting.pop(connection, None)

    def begin_parked(self, connection: Connection) -> None:
        """Handle the requests that were parked, until one more has to wait."""
        before_bytes, before = connection.outbox_bytes, len(connection.parked)
        while connection.parked and self._may_begin(connection):
            self._take(connection, connection.unpark())
            if connection.ending:
                connection.drop_parked()
            if connection.parking:
                break
        connection.park_next(is_needed=bool(connection.parked) or not self._may_begin(connection))
        begun = before - len(connection.parked)
        if begun > 0:
            self.is_urgent = True  # what was begun may have to be sent on
            self._answered_bytes += connection.outbox_bytes - before_bytes + begun * PARKED_BYTES
            self.waiting.pop(connection, None)  # the next turn is that of others
        if connection.parking:
            self.waiting[connection] = None

    def _may_begin(self, connection: Connection) -> bool:
        """Whether the next request of a client may be begun."""
        return (
            not connection.is_full(self.portion)
            and connection.sync is None
            and not (connection.queue and self.has_many_writes)
        )

    @property
    def has_many_writes(self) -> bool:
        """Whether so many writes wait to be applied that who has one there begins no other."""
        origin = self._origin
        return origin.pending_bytes > self.pending_bytes_max or (
            0 < self.outstanding_max <= len(origin.pending)
        )

    def _has_too_much(self, connection: Connection) -> bool:
        """Whether all together have asked too much, and this client has a part in that."""
        if connection.queue and self.has_many_writes:
            return True
        return connection.parking and self._parked_bytes > PARKED_BYTES_MAX

    # ----------------------------------------------------------------------------- time passes

    def tick(self, now_ms: int) -> list[int]:
        """Look who takes what is sent; return the sessions that show life without being read from.

        Their pings may wait in the sockets with all else: a client that waits for this replica must
        not lose its session for that.
        """
        passed_ms = min(now_ms - self._looked_ms, STEP_MS)
        self._looked_ms = now_ms
        self._parked_bytes = sum([connection.queue_bytes for connection in self.waiting])
        has_room = self._parked_bytes < PARKED_BYTES_MAX
        heard = []
        for connection in list(self.waiting):
            if connection.session_id and connection.is_heard():
                heard.append(connection.session_id)
            stuck_ms = connection.stuck_for(passed_ms)
            if stuck_ms > max(connection.timeout_ms, FINISH_MS):
                self._cut_off(connection, "it takes nothing of what is sent to it")  # rule 6
            elif stuck_ms and connection.paused and not connection.stops and has_room:
                connection.read_on()  # rule 4
        return heard
