"""Ends the session of a dead process at once, if its client has asked for `release_on_crash`.

The kernel of a dead process closes its connections in order (FIN). A client that makes the offer of
`coord.base.wire.crash` promises that nothing else closes this connection so (`client._connection`).
Rules:

1. The replica accepts an offer only if it sees the same ends of the connection as the client. A
   proxy closes in order too, while its client lives.
2. Only the kernel's report of an orderly close counts. A reset, an empty read, the end of TLS and
   silence prove nothing, and leave the session to its timeout (`session_expiry`).
3. The replica waits `GRACE_MS` for the client to come back, then proposes an expiry.
4. That expiry names the attachment of the closed connection. If the session has been resumed
   anywhere, the expiry does nothing, however late it comes and however far this replica lags.
5. A local or read-only session has no attachment and owns no znode, so it is left alone.

The expiry is the write that the leader proposes after a timeout, so older replicas apply it too.
"""

from collections import deque
from typing import Final

from coord.base.wire.crash import OFFER, CrashVerdict
from coord.core.operations.machine import StateMachine
from coord.core.operations.sessions import ExpireRequest, Internal
from coord.core.replica.clients.connections import Connection, host_of
from coord.core.replica.clients.origin import Origin
from coord.core.replica.clients.refusal_log import RefusalLog

GRACE_MS: Final = 100
EXPIRED_IN_A_TICK: Final = 100
"""When a process with thousands of sessions dies, other clients can still write."""


def verdict_on(connection: Connection) -> bytes:
    """Return the answer to a client's offer (rule 1); b"" if it has made none."""
    offer = connection.protocol.appendix
    if not offer.startswith(OFFER):
        return b""
    if not (ends := connection.transport.ends()):
        return CrashVerdict.UNABLE
    return CrashVerdict.ACCEPTED if offer == OFFER + ends else CrashVerdict.INDIRECT


class Crashes:
    """The sessions whose processes have died, until this replica proposes their expiries."""

    def __init__(self, origin: Origin, log: RefusalLog) -> None:
        self._origin = origin
        self._log = log
        self.waiting: Final[deque[tuple[int, ExpireRequest, str]]] = deque()
        """When each expiry is due, and the client's address. A connection adds one at most."""

    def closed_in_order(self, connection: Connection, now_ms: int) -> None:
        """Take the kernel's report (rule 2), before the connection is closed."""
        if connection.releases_on_crash and connection.attachment and not connection.ending:
            request = ExpireRequest(connection.session_id, connection.attachment)
            self.waiting.append((now_ms + GRACE_MS, request, connection.address))

    def tick(self, state: StateMachine, now_ms: int) -> None:
        """Propose the expiries that are due (rules 3 and 4)."""
        for _ in range(min(len(self.waiting), EXPIRED_IN_A_TICK)):
            if self.waiting[0][0] > now_ms:
                return
            _due_ms, request, address = self.waiting.popleft()
            self._origin.submit(Internal.EXPIRE, request)
            session = state.session(request.session_id)
            if session is not None and session.attachment == request.attachment:
                self._log.note(
                    f"the process of the client at {address} has ended: its session"
                    f" {request.session_id:#x} expires at once, because the client asked for"
                    " release_on_crash",
                    key=f"{host_of(address)} crashed",
                )
