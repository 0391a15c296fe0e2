"""Numbers the writes of this replica's clients, and keeps them until they are applied.

This replica is their *origin*. (replica, start, number) identifies a write, where *start* rises
with each restart of the process. The leader may get a *bundle* of consecutive writes twice or not
at all, but the state machine applies each number once and in order. So it is always safe to send a
write again, and the origin does so for each new leader and after a timeout.
"""

from collections import deque
from collections.abc import Callable
from itertools import islice
from typing import Final

from coord.base import jute
from coord.base.wire.numbers import OpCode
from coord.core.operations.batch import (
    encode_bundle,
    encode_operation,
    encode_request,
    operation_head,
)
from coord.core.replica.clients.connections import InFlightRequest

OPERATIONS_MAX: Final = 1000
"""Writes in one bundle, and in one entry: applying an entry must not block the loop for long."""
BYTES_MAX: Final = 1 << 20
"""Bytes in one bundle, and in one entry, unless a single write is longer. The next write waits
behind that many bytes for 0.4 s at 20 Mbit/s."""
PENDING_BYTES_MAX: Final = 64 << 20
"""Beyond this many bytes of pending writes, `back_pressure` slows clients down. `disk_reserve`
lowers the limit on a small volume."""
LOAD_BYTES: Final = 4096
"""A write's *load*, its estimated work, is 1 + size // LOAD_BYTES."""
MULTI_LOAD_BYTES: Final = 128
"""Replaces LOAD_BYTES for a multi, which may consist of many small operations."""
_MULTI: Final = int(OpCode.MULTI)
_NO_SESSION: Final = operation_head(0, 0, ())


class OvertakenError(Exception):
    """Another process has written under this replica's id, so this one's writes would be ignored.

    The replica must begin again with a start number above `newest`.
    """

    def __init__(self, replica: int, newest: int, start: int) -> None:
        super().__init__(
            f"the ensemble has seen a later start of replica {replica} (number {newest}) than this"
            f" process's (number {start}): a clock was ahead, an older data folder was put back,"
            " or two processes run with the same id"
        )
        self.newest = newest


class Origin:
    """The pending writes of one replica, each with the request that awaits its reply, if any."""

    def __init__(self, replica: int, start: int) -> None:
        self.replica = replica
        self.start = start
        self.pending: deque[tuple[bytes, InFlightRequest | None]] = deque()
        self.pending_bytes = 0
        self.load = 0
        """An estimate of the work in the clients' pending writes; a small write counts 1."""
        self.writers = 0
        """How many connections have a pending write."""
        self.first_pending = 1
        """The number of the oldest write that is not applied."""
        self.unsent = 0
        """How many of the newest pending writes the present leader has not been given."""

    @property
    def next_number(self) -> int:
        """The number that the next write will get."""
        return self.first_pending + len(self.pending)

    def add(self, operation: bytes, request: InFlightRequest | None) -> None:
        """Take a write; `resolve` returns `request`."""
        self.pending.append((operation, request))
        self.pending_bytes += len(operation)
        self.unsent += 1
        if request is not None:
            if not request.connection.load:
                self.writers += 1
            load = _load_of(request)
            self.load += load
            request.connection.add_load(load)

    def submit(self, opcode: int, request: object) -> int:
        """Take a write of the replica itself, which gets no reply; return its number."""
        self.add(internal_operation(opcode, request), None)
        return self.next_number - 1

    def resolve(self, start: int, number: int) -> InFlightRequest | None:
        """Forget a write that was applied, and return its request; raises OvertakenError."""
        if start != self.start or number != self.first_pending or not self.pending:
            raise OvertakenError(self.replica, start, self.start)
        operation, request = self.pending.popleft()
        self.first_pending += 1
        self.pending_bytes -= len(operation)
        self.unsent = min(self.unsent, len(self.pending))
        if request is not None:
            load = _load_of(request)
            self.load -= load
            request.connection.add_load(-load)
            if not request.connection.load:
                self.writers -= 1
        return request

    def compare(self, start: int, last: int) -> None:
        """Raise OvertakenError if the last applied write of this replica is not of this process.

        An older copy of the data folder reuses a start number. A snapshot then shows writes of that
        start which this process has not numbered yet.
        """
        if (start, last) >= (self.start, self.next_number):
            raise OvertakenError(self.replica, start, self.start)

    def forget(self, start: int, last: int) -> None:
        """Forget the writes that an installed snapshot includes."""
        while start == self.start and self.pending and self.first_pending <= last:
            self.resolve(start, self.first_pending)

    def revise(self, revised: Callable[[bytes, InFlightRequest | None], bytes]) -> None:
        """Replace the pending operations. A copy that was sent before may still be applied."""
        self.pending = deque(
            (revised(operation, request), request) for operation, request in self.pending
        )
        self.pending_bytes = sum([len(operation) for operation, _request in self.pending])

    def send_again(self) -> None:
        """Count all pending writes as unsent."""
        self.unsent = len(self.pending)

    def take_bundle(self) -> bytes | None:
        """Return the next unsent writes as an encoded bundle, if there are any."""
        if not self.unsent:
            return None
        begin = len(self.pending) - self.unsent
        operations: list[bytes] = []
        size = 0
        for operation, _request in islice(self.pending, begin, begin + OPERATIONS_MAX):
            size += len(operation)
            if operations and size > BYTES_MAX:
                break
            operations.append(operation)
        self.unsent -= len(operations)
        return encode_bundle(self.replica, self.start, self.first_pending + begin, operations)


def _load_of(request: InFlightRequest) -> int:
    if request.opcode == _MULTI:
        return 1 + request.size // MULTI_LOAD_BYTES
    return 1 + request.size // LOAD_BYTES


def internal_operation(opcode: int, request: object) -> bytes:
    """Encode a write that belongs to no session."""
    return encode_operation(_NO_SESSION, encode_request(opcode, jute.encode(request)))
