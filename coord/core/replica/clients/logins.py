"""Throttles password guessing, and records each session's logins in the replicated log.

Rules

1. After a wrong password, each login of that name from that host waits before it is verified, right
   or wrong: otherwise the delay itself would reveal a wrong guess. The wait grows up to
   `WAIT_MS_MAX`. Logins wait concurrently, so a guesser cannot queue up in front of the real user.
   A repeated wrong password is no new guess: it waits `WAIT_MS_MAX`, and delays no other login.
2. A password that has not matched before may take a slow hash. A replica verifies one such login in
   `HASH_EVERY_MS`, after a burst of `HASHES_AT_ONCE`; the others wait, those from throttled hosts
   last.
3. A connection's later requests wait behind its login. Its pings do not.
4. A session's verified identities go into the log, so that it can be barred while it has no
   connection: see `revocation`.
"""

import heapq
from collections import deque
from collections.abc import Callable, Iterator
from typing import Final

from coord.base import jute
from coord.base.wire.errors import MarshallingError
from coord.base.wire.numbers import OpCode
from coord.base.wire.records import Id
from coord.base.wire.requests import AuthRequest
from coord.core.operations.batch import encode_operation, encode_request, operation_head
from coord.core.operations.context import Caller
from coord.core.operations.machine import StateMachine
from coord.core.operations.refusals import KINDS_MAX, host_in
from coord.core.operations.request_fields import BODY_AT, decoded
from coord.core.operations.sessions import Internal, SessionRequest, verified_among
from coord.core.replica.clients.connections import Connection
from coord.core.replica.clients.origin import Origin
from coord.core.replica.clients.refusal_log import RefusalLog
from coord.core.state.passwords import proof_of

WAIT_MS_MIN: Final = 125
WAIT_MS_MAX: Final = 1000
RESET_AFTER_MS: Final = 60_000
"""A host's wrong passwords are forgotten after this long without another."""
GUESSERS_MAX: Final = 10_000
"""The most (user, host) pairs tracked for failed logins. When the table is full, logins of existing
users from all other hosts are delayed too. Also the most wrong passwords that are remembered."""
HASH_EVERY_MS: Final = 4
HASHES_AT_ONCE: Final = 10


class Logins:
    """Tracks one replica's delayed logins, and the hosts that have sent wrong passwords."""

    def __init__(
        self, origin: Origin, warn: Callable[[str], None], clock: Callable[[], int]
    ) -> None:
        self._origin = origin
        self._clock = clock
        self._log = RefusalLog(warn, clock, KINDS_MAX)
        self._guessers: dict[tuple[str, str], tuple[int, int]] = {}
        """Maps (user, host) to its login delay and the time of its last failure, oldest first."""
        self._wrong: dict[tuple[bytes, str], int] = {}
        """Maps (secret, host) of a wrong password to the time of its last use, oldest first."""
        self._waiting: list[tuple[int, int, Connection, bool]] = []
        """A heap of delayed logins: (due time, tie-breaker, connection, needs a slow hash)."""
        self._slow: deque[Connection] = deque()
        """The connections whose login waits only for the rate limit on password hashing."""
        self._numbered = 0
        self._hashed_until_ms = 0
        self._released: Connection | None = None

    def must_wait(self, connection: Connection, frame: bytes, machine: StateMachine) -> bool:
        """Tell whether a login must be parked until `due` returns its connection."""
        if connection is self._released:
            self._released = None
            return False
        try:
            credential = decoded(AuthRequest, frame).auth or b""
        except MarshallingError:
            return False
        proof = proof_of(credential)
        host = host_in(connection.caller.identities)
        wait_ms = self.wait_ms(credential, host, machine)
        is_slow = proof.name in machine.access.passwords and not machine.access.recognise(proof)
        if not wait_ms and (not is_slow or (not self._slow and self._may_hash())):
            return False
        if is_slow and (proof.secret, host) not in self._wrong:
            # Count a failure now: a guesser may disconnect before the verification.
            self._note_failure(proof.name, host)
        if wait_ms:
            self._numbered += 1
            due_ms = self._clock() + wait_ms
            heapq.heappush(self._waiting, (due_ms, self._numbered, connection, is_slow))
        else:
            self._slow.appendleft(connection)
        return True

    def wait_ms(self, credential: bytes, host: str, machine: StateMachine) -> int:
        """Note that a login has arrived; return its delay for earlier wrong passwords (rule 1)."""
        guessers, wrong = self._guessers, self._wrong
        proof = proof_of(credential)
        name = proof.name
        while wrong and self._clock() - next(iter(wrong.values())) > RESET_AFTER_MS:
            del wrong[next(iter(wrong))]
        while guessers and self._clock() - next(iter(guessers.values()))[1] > RESET_AFTER_MS:
            del guessers[next(iter(guessers))]
        if (proof.secret, host) in wrong:
            if not machine.access.recognise(proof):  # an operator may have restored the password
                self._note_use(proof.secret, host)
            return WAIT_MS_MAX
        if (name, host) in guessers:
            return guessers[name, host][0]
        return WAIT_MS_MAX if len(guessers) >= GUESSERS_MAX and machine.knows_name(name) else 0

    def _may_hash(self) -> bool:
        least_ms = self._clock() - HASHES_AT_ONCE * HASH_EVERY_MS
        until_ms = max(self._hashed_until_ms, least_ms) + HASH_EVERY_MS
        if until_ms > self._clock():
            return False
        self._hashed_until_ms = until_ms
        return True

    def due(self) -> Iterator[Connection]:
        """Yield the connections whose parked login the caller must handle now."""
        ready: list[Connection] = []
        while self._waiting and self._waiting[0][0] <= self._clock():
            _due_ms, _number, connection, is_slow = heapq.heappop(self._waiting)
            (self._slow if is_slow else ready).append(connection)
        while self._slow and (self._slow[0].ending or self._may_hash()):
            ready.append(self._slow.popleft())
        for connection in ready:
            if not connection.ending:
                self._released = connection
                yield connection
                self._released = None

    def note_result(self, caller: Caller) -> None:
        """If the caller's login was a new wrong guess, increase the delay of its user and host."""
        if (proof := caller.tried) is None:
            return
        host = host_in(caller.identities)
        is_new = self._wrong.pop((proof.secret, host), None) is None
        if caller.is_wrong:
            self._note_use(proof.secret, host)
            if is_new:
                self._note_failure(proof.name, host)
        caller.tried, caller.is_wrong = None, False

    def _note_use(self, secret: bytes, host: str) -> None:
        self._wrong.pop((secret, host), None)
        self._wrong[secret, host] = self._clock()
        if len(self._wrong) > GUESSERS_MAX:
            del self._wrong[next(iter(self._wrong))]

    def _note_failure(self, name: str, host: str) -> None:
        wait_ms = 2 * self._guessers.pop((name, host), (0, 0))[0]
        if len(self._guessers) < GUESSERS_MAX:
            self._guessers[name, host] = min(max(wait_ms, WAIT_MS_MIN), WAIT_MS_MAX), self._clock()

    def identities_of(self, credential: bytes, host: str, machine: StateMachine) -> tuple[Id, ...]:
        """Verify a login at the admin HTTP address, and return its identities or raise AuthFailed.

        The caller must first wait for `wait_ms`.
        """
        caller = Caller(0, (Id("ip", host),), None, lambda _event, _path, _zxid: None)
        frame = bytes(BODY_AT) + jute.encode(AuthRequest(0, "digest", credential))
        try:
            machine.answer(caller, OpCode.AUTH, frame)
        finally:
            self.note_result(caller)
        return caller.identities[1:]

    def record(self, connection: Connection, machine: StateMachine) -> None:
        """Propose a write that records the session's verified logins, unless all are recorded."""
        if not (machine.access.is_used and connection.attachment):
            return
        verified = verified_among(connection.caller.identities)
        if not {*verified} <= {*machine.session_table.logins(connection.session_id)}:
            request = jute.encode(SessionRequest(connection.session_id))
            head = operation_head(0, 0, verified)
            self._origin.add(encode_operation(head, encode_request(Internal.LOG_IN, request)), None)

    def log_refusals(self, machine: StateMachine) -> None:
        """Log the access violations that the state machine has collected since the last call."""
        lines = machine.refusals.lines
        for key, line in lines.items():
            self._log.note(line, key)
        lines.clear()
