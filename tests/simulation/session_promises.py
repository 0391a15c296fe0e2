"""Checks that the real client's sessions last as long as promised (invariant 29 of `history`).

The check uses neither the client's nor the server's timers. It reads the successful renewals from
the bytes of each connection, and the ends of sessions from the state after each entry.
"""

from collections import defaultdict, deque
from collections.abc import Iterator
from struct import unpack_from

from coord.base.wire.numbers import OpCode
from coord.core.operations.machine import StateMachine
from coord.core.replica.bans import is_banned
from tests.simulation.history import WRITES

PROMISING = {*WRITES, OpCode.PING, OpCode.SYNC}


class SessionEnds:
    """Reports each ended session to `ObservedHistory`, which checks that none expired early.

    It leaves out *banned* sessions: those that only one replica knew, and whose client tried to
    resume them at another.
    """

    def __init__(self, world) -> None:
        self._history = world.history
        self._living: set[int] = set()

    def observe(self, machine: StateMachine) -> None:
        """Record the sessions that have ended.

        `machine` is the state machine of the first replica that has applied the newest entry.
        """
        for session in sorted(self._living.difference(machine.expirable)):
            self._history.ended(session)
        self._living = {each for each in machine.expirable if not is_banned(each, machine)}


class ConnectionTap:
    """Reads a real client's connection, and records the renewals of its session.

    A successful handshake, ping, sync or write counts as a renewal.
    """

    def __init__(self, world) -> None:
        self._world = world
        self._up = bytearray()
        self._down = bytearray()
        self._greeted_us: int | None = None
        self._timeout_ms = 0
        self.session = 0
        self._sent_us: dict[int, deque[int]] = defaultdict(deque)
        """By xid: when the unanswered requests were sent. All pings have the same xid."""

    def sent(self, data: bytes) -> None:
        now_us = self._world.timeline.now
        for frame in _frames(self._up, data):
            if self._greeted_us is None:
                self._greeted_us = now_us
                continue
            xid, opcode = unpack_from(">ii", frame)
            if opcode == OpCode.CLOSE_SESSION:
                self._world.history.give_up(self.session)
            elif opcode in PROMISING:
                self._sent_us[xid].append(now_us)

    def received(self, data: bytes) -> None:
        history = self._world.history
        for frame in _frames(self._down, data):
            if not self.session:
                self._timeout_ms, self.session = unpack_from(">4xiq", frame)
                if self._timeout_ms > 0:
                    history.answered(self.session, self._greeted_us, self._timeout_ms)
                continue
            xid, error = unpack_from(">i8xi", frame)
            if self._sent_us.get(xid):
                sent_us = self._sent_us[xid].popleft()
                if not error:
                    history.answered(self.session, sent_us, self._timeout_ms)


def _frames(buffer: bytearray, data: bytes) -> Iterator[bytes]:
    """Yield the frames that `data` completes. A four-letter word yields none."""
    buffer += data
    while len(buffer) >= (end := 4 + int.from_bytes(buffer[:4])):
        yield bytes(buffer[4:end])
        del buffer[:end]
