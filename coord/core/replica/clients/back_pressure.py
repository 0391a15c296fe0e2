"""Decides when a client must wait: its requests are *parked* unprocessed, or it is not read from.

A *portion* is how many bytes of replies a client may have unsent. Once in each round of the
replica's loop, the waiting clients get a *turn*. A *long reply* is built over several turns. Rules:

1. A client is answered only as fast as it reads. While it has a portion unsent, a long reply being
   built or a sync unanswered, its further requests are parked; pings, auth and events overtake
   them. So replies take memory only as the client reads them.
2. Parked requests are handled in order, one portion for each client in a turn. No client waits for
   more than a few milliseconds of other clients' replies.
3. When too much is unsent over all clients, the portion becomes small. No client stalls because
   others do not read, except that a reply of over LARGE_REPLY_BYTES waits for memory.
4. The replica stops reading from a client whose requests, or unsent events, are over its budget.
   But some clients finish sending a request before they read again, which would deadlock. So,
   memory permitting, the replica reads a little more from a client that reads nothing.
5. While too many writes are pending, a client with a pending write may not begin another. Each
   client may have one, so none stalls because of the others, unless the disks lack the room.
6. A client that has read nothing for its session timeout, and for at least 10 s, is cut off.
7. Every write waits behind all pending ones. So unless `write_shares` is off, the writers share a
   load of LOAD_MAX. A *bulk writer* has used up its equal share of a full queue. While there are
   several, each waits at its share. A single bulk writer is not limited, because on a slow link it
   needs a long pipeline.
8. A client that waits by rule 5 or 7 is *throttled*. Its writes are parked, but the replica reads
   on: while disks stall, only the replies to its pings let it keep its locks.
9. The parked requests of all clients share PARKED_BYTES_MAX. Once they take a quarter of that, a
   client is read from only while it has parked a fraction of what is still free. So the largest
   senders are paused first, and they leave room for the others.
"""

from typing import Final

from coord.base.wire.errors import ZooKeeperError
from coord.base.wire.numbers import OpCode
from coord.core.operations.machine import StateMachine
from coord.core.operations.slices import Slices
from coord.core.replica.clients.connections import OUTBOX_PAUSE_BYTES, Connection, InFlightRequest
from coord.core.replica.clients.origin import PENDING_BYTES_MAX, Origin
from coord.core.replica.clients.outbox import FINISH_MS, SlicedReplies
from coord.core.replica.clients.refusal_log import RefusalLog
from coord.core.replica.clients.watch_fan_out import FanOut
from coord.core.replica.disk_reserve import DiskReserve
from coord.core.replica.driver_interface import ClientLimits
from coord.core.state.watches import WatchTable

PARKED_BYTES_MAX: Final = 64 << 20
"""The memory for the parked requests of all clients."""
PARKED_REQUESTS_MAX: Final = 64_000
"""Not even rule 4 lets a client park more: the reply to each ping looks through them."""
PARKED_BYTES_MIN: Final = 4 << 10
"""A client may always park this much. The last reads from hundreds of flooders can take all that
rule 9 has left free."""
PARKING_DIVISOR: Final = 4
"""A client may park the free part of PARKED_BYTES_MAX, divided by this (rule 9)."""
THROTTLED_DIVISOR: Final = 32
"""The same for a throttled client. Even 50 that flood the replica then leave a third free."""
UNSENT_BYTES_MAX: Final = 24 << 20
"""Unsent replies of all clients; beyond it, the portion is small (rule 3)."""
SLICED_BYTES_MAX: Final = 128 << 20
"""Above this many unsent bytes, replies longer than LARGE_REPLY_BYTES are postponed. A single
long reply could add another 50%."""
LARGE_REPLY_BYTES: Final = 1 << 20
"""The longest reply that ZooKeeper's clients accept by default; one getData can be as long."""
PORTION_BYTES: Final = 16 << 10
"""The small portion: a hundred small replies, or one large one."""
TURN_BYTES: Final = 4 << 20
"""Reply bytes in one turn, a few ms of work."""
REQUEST_BYTES: Final = 1 << 10
"""What a request counts for in a turn, beside its reply."""
OWED_BYTES_MAX: Final = 1 << 20
"""Limit on the estimated replies to one client's reads that are queued between its writes."""
TOUCHED_BYTES_MAX: Final = 16 << 20
"""Size of the znodes that one client's pending deletes and setACLs name: 5 ms to read them."""
RESERVATION_BYTES: Final = TOUCHED_BYTES_MAX // 128
"""The cost charged for a reservation write, on top of the size of the lock's znode. Such a write
may create or delete five znodes."""
LOAD_MAX: Final = 1000
"""The `Origin.load` at which the write queue counts as full: one log entry of small writes."""
RECENT_MS: Final = 2000
"""How long to remember that a client was a bulk writer, or that a write was throttled. One commit
can empty the queue, and the first client to refill it must not be taken for the only bulk
writer."""
STEP_MS: Final = 1000
"""A tick counts as this long at most: a stall of this process must not cut clients off."""
READS_NOTHING: Final = (
    "it has not read its replies for its whole session timeout; check whether that program hangs"
)
DELETE: Final = int(OpCode.DELETE)
SET_ACL: Final = int(OpCode.SET_ACL)
RESERVE: Final = int(OpCode.RESERVE)
"""All writes with this op code or a higher one operate on reservations."""


class BackPressure:
    """The waiting connections of one replica, and the long replies and events that they await.

    It handles no request itself: `Clients` asks the `may_` methods, and acts on the answers.
    """

    def __init__(
        self,
        limits: ClientLimits,
        origin: Origin,
        watches: WatchTable,
        refusals: RefusalLog,
        disk_reserve: DiskReserve,
    ) -> None:
        self._disk_reserve = disk_reserve
        self._outstanding_max = limits.outstanding_max
        self._shares_queue = limits.write_shares
        self._bulk_writers: dict[Connection, int] = {}
        """When each bulk writer last used up its share of the write queue (rule 7)."""
        self._held_until_ms = 0
        self._busy_ms = limits.busy_ms
        self._origin = origin
        self._watches = watches
        self._refusals = refusals
        self.sliced = SlicedReplies()
        self.fan_out = FanOut()
        self.waiting: dict[Connection, None] = {}
        """The connections that are parked or paused, least recently served first."""
        self.await_sweep: set[Connection] = set()
        """Those among them whose next request waits for a session's end (`session_endings`)."""
        self.await_disk: dict[Connection, int] = {}
        """The connections whose next write waits for disk space, with that write's size."""
        self._await_memory: set[Connection] = set()
        """The connections whose next reply exceeds LARGE_REPLY_BYTES and waits for free memory."""
        self.portion = OUTBOX_PAUSE_BYTES
        """With more than this unsent, a connection's next requests are parked."""
        self._pending_bytes_max = PENDING_BYTES_MAX
        self._is_urgent = False
        self._answered_bytes = 0
        self._unsent_bytes = self._parked_bytes = 0
        """Of all waiting connections at the last turn. Requests that arrive count at once."""
        self._costly_ms = self._costly_round_ms = 0
        self._ticked_ms = 0

    def may_write(self, request: InFlightRequest, frame: bytes, machine: StateMachine) -> bool:
        """Whether a write may queue behind unanswered requests; sets `request.reads_bytes`."""
        if self._holds_writes_of(request.connection):
            return False
        connection = request.connection
        opcode = request.opcode
        if type(connection.queue[-1]) is bytes:
            # The reads before this write must not see it. So once it is sent, they can no longer be
            # parked, and their replies will need memory.
            for item in reversed(connection.queue):
                if not isinstance(item, bytes):
                    break
                request.reads_bytes += machine.foresee(item, connection.longest_write)
        elif opcode not in (DELETE, SET_ACL) and opcode < RESERVE:
            return True
        if opcode in (DELETE, SET_ACL) or opcode >= RESERVE:
            # These requests are short, but applying them reads the znode: 1,000 can read 1 GiB.
            size = _target_bytes(frame, machine) + (RESERVATION_BYTES if opcode >= RESERVE else 0)
            request.reads_bytes += size * OWED_BYTES_MAX // TOUCHED_BYTES_MAX
        return connection.owed_bytes + request.reads_bytes <= OWED_BYTES_MAX

    def may_read(self, connection: Connection, now_ms: int) -> bool:
        """Whether a read that has waited behind a write may be answered in this round."""
        is_late = self._costly_ms >= self._busy_ms and self._costly_round_ms == now_ms
        return not (is_late or connection.is_full(self.portion))

    def may_begin(self, connection: Connection) -> bool:
        """Whether a connection's next parked request may be handled."""
        return (
            not connection.is_full(self.portion)
            and connection.sync is None
            and connection not in self.await_sweep
            and not (connection.queue and self._holds_writes_of(connection))
            and not (self._lacks_memory and connection in self._await_memory)
            and not self._awaits_disk(connection)
        )

    def _awaits_disk(self, connection: Connection) -> bool:
        size = self.await_disk.get(connection, 0)
        return size > 0 and self._disk_reserve.must_wait(size, self._origin.pending_bytes)

    def keeps(self, connection: Connection) -> bool:
        """Whether a connection's next request waits for commits: of a sweep, or of other writes."""
        return connection in self.await_sweep or connection in self.await_disk

    def unpark(self, connection: Connection) -> bytes:
        """Dequeue a connection's first parked request, and clear its waits for disk and memory."""
        self.await_disk.pop(connection, None)
        self._await_memory.discard(connection)
        return connection.unpark()

    def forget(self, connection: Connection) -> None:
        """Forget a connection that is closed."""
        self.waiting.pop(connection, None)
        self._bulk_writers.pop(connection, None)
        self.await_sweep.discard(connection)
        self.await_disk.pop(connection, None)
        self._await_memory.discard(connection)

    @property
    def _lacks_memory(self) -> bool:
        return self._unsent_bytes > SLICED_BYTES_MAX

    @property
    def _has_many_writes(self) -> bool:
        is_at_limit = 0 < self._outstanding_max <= len(self._origin.pending)
        return is_at_limit or self._origin.pending_bytes > self._pending_bytes_max  # rule 5

    def _holds_writes_of(self, connection: Connection) -> bool:
        """Return whether to throttle a client, because the write queue or its share is full."""
        if self._has_many_writes or (self._shares_queue and self._waits_at_share(connection)):
            self._held_until_ms = self._ticked_ms + RECENT_MS
            return True
        return False

    def _waits_at_share(self, connection: Connection) -> bool:
        """Return whether a client has used up its share of the queue, and has competitors.

        A client that has used up its share is recorded as a bulk writer (rule 7).
        """
        shares = len(self._bulk_writers)
        if self._origin.load >= LOAD_MAX:
            shares = max(shares, self._origin.writers)
        if connection.load * shares < LOAD_MAX:
            return False
        self._bulk_writers[connection] = self._ticked_ms
        return len(self._bulk_writers) > 1

    def has_held_writes(self, now_ms: int) -> bool:
        """Whether a client has had to wait within RECENT_MS because of too many pending writes."""
        return now_ms < self._held_until_ms

    def _must_pause(self, connection: Connection) -> bool:
        """Whether a client is over its own limits, or has parked more than rule 9 allows."""
        if connection.over_budget:
            if connection.load >= LOAD_MAX:
                self._held_until_ms = self._ticked_ms + RECENT_MS
            return True
        # A client with only one request in flight is not throttled by its share of the queue.
        may_be_held = len(connection.queue) > 1 or connection.parking or self._has_many_writes
        if may_be_held and connection.queue and self._holds_writes_of(connection):
            size = connection.parked_bytes + connection.long_bytes
            return not self._may_park(size, THROTTLED_DIVISOR)
        return connection.parking and not self._may_park(connection.parked_bytes, PARKING_DIVISOR)

    def _may_park(self, size: int, divisor: int) -> bool:
        if self._parked_bytes < PARKED_BYTES_MAX // 4:
            return True
        return size <= max(PARKED_BYTES_MIN, (PARKED_BYTES_MAX - self._parked_bytes) // divisor)

    def check(self, connection: Connection, newly_parked_bytes: int = 0) -> None:
        """Stop reading from a connection that has sent too much."""
        self._parked_bytes += newly_parked_bytes
        if self._must_pause(connection):
            connection.pause()
        elif not connection.parking:
            return
        self.waiting[connection] = None

    def park(self, connection: Connection, frame: bytes | None = None) -> None:
        """Park a connection's next requests, and before them `frame`, which could not begin."""
        if frame is not None:
            connection.park_first(frame)
        connection.park_next()
        self.waiting[connection] = None

    def park_for_sweep(self, connection: Connection, frame: bytes) -> None:
        """Park a request, and those behind it, until `swept`."""
        self.park(connection, frame)
        self.await_sweep.add(connection)

    def park_for_disk(self, connection: Connection, frame: bytes) -> None:
        """Park a write, and the requests behind it, until fewer writes are pending."""
        self.park(connection, frame)
        self.await_disk[connection] = len(frame)

    def swept(self) -> None:
        """Let the requests try again that wait for the end of a session."""
        if self.await_sweep:
            self.await_sweep.clear()
            self.hurry()

    def answered(self, size: int) -> None:
        """Count replies that were made outside a turn; after too many, make the portion small."""
        self._answered_bytes += size
        if self._answered_bytes > TURN_BYTES:
            self.portion = PORTION_BYTES

    def spent(self, connection: Connection, took_ms: int, now_ms: int) -> None:
        """Count a costly read. After `busy_ms` of them in a round, each client has one per turn."""
        if self._costly_round_ms != now_ms:
            self._costly_ms = 0
            self._costly_round_ms = now_ms
        self._costly_ms += took_ms
        if self._costly_ms >= self._busy_ms:
            self.park(connection)

    def answer_in_slices(self, connection: Connection, frame: bytes, reply: Slices) -> None:
        """Begin a long reply, or park its request if there are too many long replies.

        A request with a write behind it cannot be parked: that write may be applied at any moment,
        and its reply needs a place behind this one.
        """
        self.waiting[connection] = None
        if self.sliced.are_many and connection.park_reads():
            connection.park_first(frame)
            return
        if self._lacks_memory and connection.park_reads():
            reply = self._build_unless_large(connection, frame, reply)
        self.sliced.begin(connection, reply)
        self._answered_bytes += TURN_BYTES // 4  # the estimated cost of the reply's first slice

    def _build_unless_large(self, connection: Connection, frame: bytes, reply: Slices) -> Slices:
        """Build a reply, but discard it and requeue its request if it exceeds LARGE_REPLY_BYTES.

        The size is not known in advance, and much work does not imply a large reply: a setWatches
        takes many steps, but its reply is empty.
        """
        parts: list[bytes] = []
        try:
            while (size := next(reply) or 0) <= LARGE_REPLY_BYTES:
                yield size
            self.park(connection, frame)
            self._await_memory.add(connection)
        except StopIteration as done:
            parts = done.value
        finally:
            reply.close()
        return parts

    @property
    def are_due(self) -> bool:
        """Whether a turn has anything to do."""
        return bool(self.waiting) or self.can_go_on

    @property
    def can_go_on(self) -> bool:
        """Whether the next turn should come at once, without waiting for a socket."""
        return (
            self._is_urgent or self.fan_out.is_due or bool(self.sliced) or self._watches.needs_sweep
        )

    def hurry(self) -> None:
        """Ask for the next turn at once."""
        self._is_urgent = True

    def begin_turn(self) -> list[Connection]:
        """Do one slice of each long job; return the waiting connections in their order."""
        self._is_urgent = False
        if self.fan_out.is_due:
            self.fan_out.go_on()
        if self.sliced:
            self.sliced.make_slice()
        self._watches.sweep()
        waiting = list(self.waiting)
        self._unsent_bytes = self._parked_bytes = 0
        for connection in waiting:
            self._unsent_bytes += connection.outbox_bytes
            self._parked_bytes += connection.parked_bytes
        is_much = self._unsent_bytes > UNSENT_BYTES_MAX
        self.portion = PORTION_BYTES if is_much else OUTBOX_PAUSE_BYTES
        self._answered_bytes = 0
        return waiting

    @property
    def is_turn_spent(self) -> bool:
        """Whether the remaining connections must wait for the next turn (rule 2)."""
        return self._answered_bytes > TURN_BYTES

    def served(self, connection: Connection, requests: int, reply_bytes: int) -> None:
        """Count the parked requests that were handled, and decide whether parking goes on."""
        connection.park_next(is_needed=bool(connection.parked) or not self.may_begin(connection))
        if requests > 0:
            self._is_urgent = True  # there may be writes to send on
            self._answered_bytes += reply_bytes + requests * REQUEST_BYTES
            self.waiting.pop(connection, None)  # other clients come first in the next turn
        if connection.parking or connection.paused:
            self.waiting[connection] = None

    def resume(self, connection: Connection) -> None:
        """Read from a connection again if it may send; forget it if it waits for nothing."""
        if connection.paused and not self._must_pause(connection):
            connection.read_on()
        if not (connection.parking or connection.paused):
            self.waiting.pop(connection, None)

    def tick(self, now_ms: int, pending_bytes_max: int) -> list[int]:
        """Apply rules 4 and 6; return the sessions whose waiting clients show signs of life.

        Their pings may be stuck in the socket, and waiting for this replica must not cost a client
        its session. `pending_bytes_max` is what the disks have room for (rule 5).
        """
        self._pending_bytes_max = pending_bytes_max
        passed_ms = min(now_ms - self._ticked_ms, STEP_MS)
        self._ticked_ms = now_ms
        for writer, seen_ms in list(self._bulk_writers.items()):
            if now_ms - seen_ms > RECENT_MS:
                del self._bulk_writers[writer]
        heard = []
        for connection in list(self.waiting):
            if connection.session_id and connection.is_heard(
                is_kept_waiting=self.keeps(connection)
            ):
                heard.append(connection.session_id)
            stuck_ms = connection.stuck_for(passed_ms)
            if stuck_ms > max(connection.timeout_ms, FINISH_MS):
                self._refusals.cut_off(connection, READS_NOTHING)
            elif stuck_ms and connection.paused and self._may_exceed_budget(connection):
                connection.read_on()  # rule 4
        return heard

    def _may_exceed_budget(self, connection: Connection) -> bool:
        has_room = self._parked_bytes < PARKED_BYTES_MAX
        return has_room and len(connection.parked) < PARKED_REQUESTS_MAX and not connection.stops


def _target_bytes(frame: bytes, machine: StateMachine) -> int:
    try:
        return machine.size_of_target(frame)
    except ZooKeeperError:
        return 0  # the request is malformed, and is refused next
