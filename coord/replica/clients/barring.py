"""Bars the sessions that lose a right, so that their holders give up before their locks pass on.

Closing a connection is not enough: the handshake comes before the login, and renews the session.
Ending the session at once would pass its locks on while their holders still work. A *barred*
session can neither write nor be resumed, and expires after its full timeout.

Rules

1. After each change of users, grants or access, every replica looks at its connections. It bars a
   session whose login is stale, or whose watch has no grant. A login that matches a new password is
   proven now, so a program whose password was adopted need not connect again.
2. After a right was taken away, and after each election, the leader looks at all sessions, with
   the logins that the log has recorded. It bars a session whose login is stale, or whose ephemeral
   znode has no grant. It begins `RECORDED_MS` late, so that the logins of rule 1 have arrived.
3. Both look at a little in each tick. Meanwhile no request and no event passes without its grant.
4. While access is `warn`, a watch or a znode without a grant is only counted.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Final

from coord.operations.acls import prove_again
from coord.operations.grant_checks import right_to_own, right_to_watch, rights_of
from coord.operations.machine import StateMachine
from coord.operations.refusals import described
from coord.operations.sessions import Internal, SessionRequest, in_force
from coord.replica.clients.connections import Connection
from coord.replica.clients.local_sessions import LocalSessions
from coord.replica.clients.logins import Logins
from coord.replica.clients.origin import Origin
from coord.replica.clients.refusal_log import RefusalLog
from coord.state.access import Rights
from coord.state.rows import number_in
from coord.state.sessions import path_in
from coord.state.store import Table

RECORDED_MS: Final = 500
WORK_IN_A_TICK: Final = 4000
"""Counted in paths: about 10 ms."""
CLIENT_WORK: Final = 5
HASH_WORK: Final = 200
STALE: Final = "its user or its password was removed"

_Steps = Iterator[int]
"""Yields the work of each step."""


class Barring:
    """The looks that one replica has begun."""

    def __init__(
        self,
        connections: set[Connection],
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
        self._at_connections: _Steps | None = None
        self._at_sessions: _Steps | None = None
        self._connections_version = self._sessions_version = -1
        """The versions of the `AccessTable` at which the last looks began."""
        self._sessions_due_ms = 0

    def has_work(self, machine: StateMachine) -> bool:
        """Tell whether the next tick should come soon."""
        if self._connections_version != machine.access.version:
            return True
        return bool(self._at_connections or self._at_sessions or self._sessions_due_ms)

    def begin_again(self) -> None:
        """Look at everything anew: a snapshot has replaced the state."""
        self._at_connections, self._connections_version = None, -1
        self.led_by_another()

    def led_by_another(self) -> None:
        """Forget the look at the sessions: a new leader begins it again."""
        self._at_sessions, self._sessions_version = None, -1

    def closed(self, connection: Connection) -> None:
        """Bar the session of a connection that was closed for a lost right."""
        if connection.is_barred and connection.is_local:
            self._local.end(connection.session_id)
        elif connection.is_barred and connection.attachment:
            self._origin.submit(Internal.BAR, SessionRequest(connection.session_id))

    def tick(self, machine: StateMachine, now_ms: int, *, leads: bool) -> None:
        """Begin the looks that are due, and go on with them."""
        access = machine.access
        if self._at_connections is None and self._connections_version != access.version:
            has_narrowed = access.narrowed > self._connections_version
            self._at_connections = self._look_at_connections(machine, has_narrowed=has_narrowed)
            self._connections_version = access.version
        if not leads:
            self._sessions_due_ms = 0
        elif self._at_sessions is None and access.narrowed > self._sessions_version:
            self._sessions_due_ms = self._sessions_due_ms or now_ms + RECORDED_MS
            if now_ms >= self._sessions_due_ms:
                self._at_sessions, self._sessions_due_ms = self._look_at_sessions(machine), 0
                self._sessions_version = access.version
        self._at_connections = _go_on(self._at_connections)
        self._at_sessions = _go_on(self._at_sessions)

    def _look_at_connections(self, machine: StateMachine, *, has_narrowed: bool) -> _Steps:
        access, connections = machine.access, list(self._connections)
        for connection in connections:
            caller = connection.caller
            if connection.ending:
                continue
            named = [each for each in caller.unproven if each.name in access.passwords]
            hashes = sum(access.recognise(each) is None for each in named)
            if named and prove_again(access, caller):
                connection.identify()
            if rights_of(access, caller).is_stale:
                connection.bar(f"its session is barred, because {STALE}")
            else:
                self._logins.record(connection, machine)
            yield CLIENT_WORK + hashes * HASH_WORK
        for connection in connections if has_narrowed and not access.is_open else ():
            for watch in list(machine.watches.kinds_of(connection).items()):
                rights, (path, right) = rights_of(access, connection.caller), right_to_watch(*watch)
                if connection.ending or access.is_open:
                    break
                if not rights.allow(path, right):
                    machine.refusals.lacks_grant(access, rights, path, right)
                    if access.is_closed:
                        connection.bar()
                yield 1

    def _look_at_sessions(self, machine: StateMachine) -> _Steps:
        access, sessions = machine.access, machine.session_table
        living = list(sessions.living())
        for session_id in living:
            if (rights := access.rights_of(in_force(sessions.logins(session_id)))).is_stale:
                self._bar(session_id, rights, STALE)
            yield CLIENT_WORK
        least = b""
        while not access.is_open and (
            rows := list(
                islice(machine.store.rows(Table.EPHEMERALS, b"", least), WORK_IN_A_TICK // 4)
            )
        ):
            least = self._look_at_ephemerals(machine, rows)
            yield WORK_IN_A_TICK // 2

    def _look_at_ephemerals(self, machine: StateMachine, rows: list[tuple[bytes, bytes]]) -> bytes:
        """Judge rows of EPHEMERALS, which begin with their session; return where to go on."""
        access, sessions = machine.access, machine.session_table
        owner, rights = 0, None
        for key, row in rows:
            if (session_id := number_in(key)) != owner:
                owner, is_living = session_id, sessions.is_living(session_id)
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


def _go_on(steps: _Steps | None) -> _Steps | None:
    """Do the work of one tick; return None once the steps are over."""
    work = 0
    for more in steps or ():
        work += more
        if work >= WORK_IN_A_TICK:
            return steps
    return None
