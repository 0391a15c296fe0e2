"""Finds and bars the sessions whose password or grant was revoked.

Closing a connection is not enough: the handshake comes before the login, and renews the session.
Ending the session at once would pass its locks on while their holders still work. A *barred*
session can neither write nor be resumed, and expires after its full timeout.

Rules

1. After each change of users, grants or access, every replica scans its connections. It bars a
   session whose login was removed, or whose watch has no grant. A login that matches a new password
   is verified now, so a client that sent it before the user was added need not reconnect.
2. After a right was taken away, and after each election, the leader scans all sessions, with the
   logins that the log has recorded. It bars a session whose login was removed, or whose ephemeral
   znode has no grant. It begins `RECORDED_MS` late, so that the logins of rule 1 have arrived.
3. Both scans do a bounded amount of work per tick. Meanwhile no request and no event passes without
   its grant.
4. While access is `warn`, a watch or a znode without a grant is only counted.
5. When the super password changes, each replica at once closes the connections that have logged in
   with the old one, except the one that has set the new one. Their sessions are not barred: the
   same login may still be valid, as with another hash algorithm.
"""

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

from coord.base.wire.numbers import OpCode
from coord.base.wire.records import Id
from coord.base.wire.requests import AlterRequest, ReconfigRequest
from coord.core.operations.acls import verify_again
from coord.core.operations.grant_checks import right_to_own, right_to_watch, rights_of
from coord.core.operations.machine import StateMachine
from coord.core.operations.reconfiguration import wanted_settings
from coord.core.operations.refusals import described
from coord.core.operations.request_fields import decoded
from coord.core.operations.sessions import Internal, SessionRequest, in_force
from coord.core.replica.clients.connections import Connection
from coord.core.replica.clients.local_sessions import LocalSessions
from coord.core.replica.clients.logins import Logins
from coord.core.replica.clients.origin import Origin
from coord.core.replica.clients.refusal_log import RefusalLog
from coord.core.state.access import Rights
from coord.core.state.permissions import SUPER
from coord.core.state.rows import number_in
from coord.core.state.sessions import path_in
from coord.core.state.store import Table

RECORDED_MS: Final = 500
WORK_PER_TICK: Final = 4000
"""The work budget of a scan per tick, about 10 ms. Checking one path costs 1."""
CLIENT_WORK: Final = 5
HASH_WORK: Final = 200
STALE: Final = "its user or its password was removed"

_Scan = Iterator[int]
"""An incremental scan, which yields the cost of each step."""


class RevocationScanner:
    """Scans connections and sessions for revoked passwords and grants, a little in each tick."""

    def __init__(
        self,
        connections: Iterable[Connection],
        origin: Origin,
        local: LocalSessions,
        logins: Logins,
        log: RefusalLog,
    ) -> None:
        self._connections = connections
        self._origin = origin
        self._local = local
        self._logins = logins
        self._log = log
        self._connection_scan: _Scan | None = None
        self._session_scan: _Scan | None = None
        self._connections_version = self._sessions_version = -1
        """The version of the `AccessTable` at the start of the latest scan of each kind."""
        self._sessions_due_ms = 0

    def has_work(self, machine: StateMachine) -> bool:
        """Return whether a scan is running or due, so that the next tick should come soon."""
        if self._connections_version != machine.access.version:
            return True
        return bool(self._connection_scan or self._session_scan or self._sessions_due_ms)

    def restart(self) -> None:
        """Restart both scans, because a snapshot has replaced the state."""
        self._connection_scan = None
        self._connections_version = -1
        self.leader_changed()

    def leader_changed(self) -> None:
        """Abandon the scan of sessions. The new leader starts its own from the beginning."""
        self._session_scan = None
        self._sessions_version = -1

    def closed(self, connection: Connection) -> None:
        """If a connection was closed for a revoked right, keep its session from being resumed."""
        if connection.is_revoked and connection.is_local:
            self._local.end(connection.session_id)
        elif connection.is_revoked and connection.attachment:
            self._origin.submit(Internal.BAR, SessionRequest(connection.session_id))

    def end_super_logins(self, new_digest: str, super_users: frozenset[Id]) -> None:
        """Apply rule 5. The `super_users` of the replica's file do not depend on that password."""
        for connection in list(self._connections):
            identities = connection.caller.identities
            is_old = SUPER in identities and super_users.isdisjoint(identities)
            if is_old and not connection.ending and _super_digest_asked(connection) != new_digest:
                connection.drop_parked()
                connection.finish("the super password has changed, so it must log in again")

    def tick(self, machine: StateMachine, now_ms: int, *, leads: bool) -> None:
        """Start the scans that are due, and advance the running ones by one tick's budget."""
        access = machine.access
        if self._connection_scan is None and self._connections_version != access.version:
            has_narrowed = access.narrowed > self._connections_version
            self._connection_scan = self._scan_connections(machine, has_narrowed=has_narrowed)
            self._connections_version = access.version
        if not leads:
            self._sessions_due_ms = 0
        elif self._session_scan is None and access.narrowed > self._sessions_version:
            self._sessions_due_ms = self._sessions_due_ms or now_ms + RECORDED_MS
            if now_ms >= self._sessions_due_ms:
                self._session_scan = self._scan_sessions(machine)
                self._sessions_due_ms = 0
                self._sessions_version = access.version
        self._connection_scan = _advance(self._connection_scan)
        self._session_scan = _advance(self._session_scan)

    def _scan_connections(self, machine: StateMachine, *, has_narrowed: bool) -> _Scan:
        access = machine.access
        connections = list(self._connections)
        for connection in connections:
            caller = connection.caller
            if connection.ending:
                continue
            named = [each for each in caller.unproven if each.name in access.passwords]
            hashes = sum(access.recognise(each) is None for each in named)
            if named and verify_again(access, caller):
                connection.identify()
            if rights_of(access, caller).is_stale:
                connection.close_as_revoked(f"its session is barred, because {STALE}")
            else:
                self._logins.record(connection, machine)
            yield CLIENT_WORK + hashes * HASH_WORK
        for connection in connections if has_narrowed and not access.is_open else ():
            for watch in list(machine.watches.kinds_of(connection).items()):
                rights = rights_of(access, connection.caller)
                (path, right) = right_to_watch(*watch)
                if connection.ending or access.is_open:
                    break
                if not rights.allow(path, right):
                    machine.refusals.lacks_grant(access, rights, path, right)
                    if access.is_closed:
                        connection.close_as_revoked()
                yield 1

    def _scan_sessions(self, machine: StateMachine) -> _Scan:
        access = machine.access
        sessions = machine.session_table
        living = list(sessions.living())
        for session_id in living:
            if (rights := access.rights_of(in_force(sessions.logins(session_id)))).is_stale:
                self._bar(session_id, rights, STALE)
            yield CLIENT_WORK
        start_key = b""
        while not access.is_open and (
            rows := list(
                islice(machine.store.rows(Table.EPHEMERALS, b"", start_key), WORK_PER_TICK // 4)
            )
        ):
            start_key = self._check_ephemerals(machine, rows)
            yield WORK_PER_TICK // 2

    def _check_ephemerals(self, machine: StateMachine, rows: list[tuple[bytes, bytes]]) -> bytes:
        """Check ephemeral znodes against their owners' grants; return the next key to scan."""
        access = machine.access
        sessions = machine.session_table
        owner = 0
        rights = None
        for key, row in rows:
            if (session_id := number_in(key)) != owner:
                owner = session_id
                is_living = sessions.is_living(session_id)
                rights = access.rights_of(in_force(sessions.logins(owner))) if is_living else None
            path = path_in(row)
            if rights is None or rights.is_stale or rights.allow(path, right_to_own(path)):
                continue
            machine.refusals.lacks_grant(access, rights, path, right_to_own(path))
            if access.is_closed:
                self._bar(owner, rights, "no grant allows one of its ephemeral znodes")
                rights = None
        return rows[-1][0] + b"\0"

    def _bar(self, session_id: int, rights: Rights, reason: str) -> None:
        self._origin.submit(Internal.BAR, SessionRequest(session_id))
        self._log.note(
            f"barred the session {session_id:#x} of {described(rights)}, because {reason}. It"
            " expires after its timeout; if that is not wanted, check `coord user list`",
            key=f"{described(rights)} {reason}",
        )


def _super_digest_asked(connection: Connection) -> str | None:
    """Return the super user's digest that a connection is asking to set, if any."""
    asked = None if connection.sync is None else connection.sync.audited
    if asked is None or asked.opcode not in (OpCode.ALTER, OpCode.RECONFIG):
        return None
    if asked.opcode == OpCode.ALTER:
        return wanted_settings(decoded(AlterRequest, asked.frame).wanted).get("super_digest")
    return wanted_settings(decoded(ReconfigRequest, asked.frame)).get("super_digest")


def _advance(scan: _Scan | None) -> _Scan | None:
    """Advance a scan by one tick's budget. Return the scan, or None if it has finished."""
    work = 0
    for more in scan or ():
        work += more
        if work >= WORK_PER_TICK:
            return scan
    return None
