"""Samples the requests of one replica's clients while `coord top` runs.

At first every request is recorded. Then the *gap*, the number of requests per sample, grows, and
each sample is weighted by its gap. So time and memory grow only with the square root of the load.
"""

import heapq
from binascii import crc32
from collections import defaultdict
from collections.abc import Generator, Iterable, Mapping
from typing import Final

import attrs

from coord.base.wire.errors import MarshallingError
from coord.base.wire.numbers import ABILITIES_PATH, OpCode
from coord.base.wire.records import Id
from coord.core.operations.grant_checks import Grant
from coord.core.operations.machine import StateMachine
from coord.core.operations.request_fields import BODY_AT, first_path
from coord.core.operations.slices import Slices
from coord.core.operations.table import GRANTS, LAYOUTS
from coord.core.replica.clients.connections import Connection, host_of
from coord.core.replica.messages import LoadReport, LoadRow
from coord.core.state.access import PATH_BYTES_MAX, AccessTable, grantee_of
from coord.core.state.passwords import proven_in
from coord.core.state.paths import ROOT
from coord.core.state.permissions import SUPER

RECORDS_PER_GAP: Final = 64
"""The mean sampling interval grows by one request after this many samples. So 100,000 requests
yield about 3,600 samples."""
REPORTED_ROWS_MAX: Final = 500
"""The most rows that a replica reports per table (users, hosts, subtrees, sessions)."""
WATCHES_READ_MAX: Final = 20
"""The most watches sampled per connection, to estimate how its watches spread over subtrees."""
STEP_WORK: Final = 1000
"""While building a report, the replica yields to clients after this many connections and paths."""
NO_LOGIN: Final = "(no login)"
_NAME_LENGTH_MAX: Final = 128
_MULTI_HEADER_BYTES: Final = 9
_ON_A_PATH: Final = (Grant.EXIST, Grant.READ, Grant.WRITE)


@attrs.define
class Load:
    """The load counters of one user, host, subtree or session."""

    reads: int = 0
    writes: int = 0
    bytes: int = 0
    sessions: int = 0
    watches: int = 0

    def add(self, other: Load | LoadRow) -> None:
        """Add the figures of another row."""
        self.reads += other.reads
        self.writes += other.writes
        self.bytes += other.bytes
        self.sessions += other.sessions
        self.watches += other.watches

    def rank(self) -> tuple[int, ...]:
        """Return the key for sorting. A write counts as ten reads: every replica stores it."""
        return self.reads + 10 * self.writes, self.bytes, self.sessions, self.watches


_Table = defaultdict[tuple[str, str], Load]
"""Maps (user, row name) to its load. The row name is a user, host, subtree or session id."""


def user_of(identities: Iterable[Id]) -> str:
    """Return the user name to show. A password beats a certificate, which teams may share."""
    logins = list(identities)
    if SUPER in logins:
        return "super"
    proven = [proven_in(each)[0] for each in logins]
    # The prefix keeps a client with a wrong password out of that user's figures.
    claimed = [
        "digest:" + (each.id or "").partition(":")[0][:_NAME_LENGTH_MAX]
        for each in logins
        if each.scheme == "digest"
    ]
    return next(filter(None, [*proven, *map(grantee_of, logins), *claimed]), NO_LOGIN)


class LoadSample:
    """The requests sampled at one replica during one measurement period."""

    def __init__(self, began_ms: int) -> None:
        self.began_ms = began_ms
        self._records = 0
        self._by_connection: dict[Connection, defaultdict[bytes, Load]] = {}
        self.gap = 1
        """The number of requests until the next sample, which is also that sample's weight."""

    def record(self, connection: Connection, opcode: int, frame: bytes, reply_bytes: int) -> None:
        """Record a request, which may be malformed."""
        if _path_in(opcode, frame) == ABILITIES_PATH.encode():
            return  # do not count the polling of `coord top` itself
        load = self._load_of(connection, opcode, frame)
        if opcode in LAYOUTS:
            load.writes += self.gap
        else:
            load.reads += self.gap
        load.bytes += self.gap * (len(frame) + reply_bytes)
        self._records += 1
        # Vary the interval. With a fixed one, we might sample only one of two alternating requests.
        spread = 1 + 2 * (self._records // RECORDS_PER_GAP)
        self.gap = 1 + crc32(b"%d" % self._records) % spread

    def measured(self, connection: Connection, opcode: int, frame: bytes, reply: Slices) -> Slices:
        """Wrap a reply that is built in slices, and record its size when it is complete."""
        parts = yield from reply
        self._load_of(connection, opcode, frame).bytes += sum(map(len, parts))
        return parts

    def _load_of(self, connection: Connection, opcode: int, frame: bytes) -> Load:
        by_path = self._by_connection.setdefault(connection, defaultdict(Load))
        return by_path[_path_in(opcode, frame)[:PATH_BYTES_MAX]]

    def report(
        self, connections: Iterable[Connection], machine: StateMachine, now_ms: int
    ) -> Generator[None, None, LoadReport]:
        """Build the report from the samples, sessions and watches, yielding between short steps."""
        tables = [_Table(Load) for _ in range(4)]
        users, hosts, subtrees, sessions = tables
        work = 0
        for connection in dict.fromkeys([*connections, *self._by_connection]):
            if not (connection.session_id or connection.is_read_only):
                continue
            user = user_of(connection.identities)
            requests: Mapping[bytes, Load] = self._by_connection.get(connection) or {}
            watched = machine.watches.paths_of(connection)
            whole = Load()
            for subtree, load in _by_subtree(requests, watched, machine.access).items():
                load.sessions = 1
                whole.add(load)
                if subtree:
                    subtrees[user, subtree.decode(errors="replace")].add(load)
            whole.sessions = 1
            users[user, user].add(whole)
            hosts[user, host_of(connection.address)].add(whole)
            if requests:
                sessions[user, str(connection.session_id)].add(whole)
            work += 1 + len(requests) + min(len(watched), WATCHES_READ_MAX) + len(watched) // 500
            if work >= STEP_WORK:
                work = 0
                yield
        rows = []
        for table in tables:
            rows.append(_busiest(table, now_ms - self.began_ms))
            yield
        return LoadReport(*rows)


def _path_in(opcode: int, frame: bytes) -> bytes:
    """Return the first path of a request; b"" if it has none."""
    try:
        if opcode in (OpCode.MULTI, OpCode.MULTI_READ):
            return first_path(frame, BODY_AT + _MULTI_HEADER_BYTES)
        return (first_path(frame, BODY_AT) or ROOT) if GRANTS.get(opcode) in _ON_A_PATH else b""
    except MarshallingError:
        return b""


def _by_subtree(
    requests: Mapping[bytes, Load], watched: tuple[bytes, ...], access: AccessTable
) -> dict[bytes, Load]:
    loads = defaultdict[bytes, Load](Load)
    for path, load in requests.items():
        loads[path and access.subtree_of(path)].add(load)
    gap = 1 + len(watched) // WATCHES_READ_MAX
    for place in range(0, len(watched), gap):
        loads[access.subtree_of(watched[place])].watches += min(gap, len(watched) - place)
    return loads


def _busiest(table: _Table, took_ms: int) -> tuple[LoadRow, ...]:
    def rate(count: int) -> int:
        return -(-count * 1000 // took_ms)  # rounded up, so that a rare request shows

    busiest = heapq.nlargest(REPORTED_ROWS_MAX, table.items(), key=lambda item: item[1].rank())
    return tuple(
        LoadRow(*key, rate(it.reads), rate(it.writes), rate(it.bytes), it.sessions, it.watches)
        for key, it in busiest
    )
