"""Tells clients what the applied writes did: sends their watch events, and their replies.

The rule numbers are those of `requests`. A connection's queue holds its unanswered requests in
their order. A reply leaves when it is first there, and `Clients` then answers the reads behind it.
"""

from collections import deque
from typing import Final

from coord.base.wire.frames import encode_notification, encode_reply
from coord.base.wire.numbers import EventType, OpCode, WatcherType
from coord.base.wire.requests import BELL
from coord.core.operations.context import Audience, ForeignDelete
from coord.core.replica.clients.admission import ATTACH
from coord.core.replica.clients.connections import Connection, InFlightRequest
from coord.core.replica.clients.hidden_events import disconnect_if_unaware
from coord.core.replica.clients.outbox import NeededGrant, Outbox
from coord.core.replica.clients.requests import Clients
from coord.core.state.access import TO_EXIST, TO_READ

# Plain numbers: compiled code compares them without a look-up.
SESSION_MOVED: Final = -118
NODE_DELETED: Final = int(EventType.NODE_DELETED)
NODE_DATA_CHANGED: Final = int(EventType.NODE_DATA_CHANGED)
NODE_CHILDREN_CHANGED: Final = int(EventType.NODE_CHILDREN_CHANGED)
CLOSE_SESSION: Final = int(OpCode.CLOSE_SESSION)
BELL_PREFIX: Final = BELL.encode()


class Replies(Audience):
    """Hears from the state machine what each write did, and tells the clients of one replica."""

    def __init__(self, clients: Clients, deletions_kept: int) -> None:
        self._clients = clients
        self._origin = clients.origin
        self._watches = clients.watches
        self._activity = clients.activity
        self._admission = clients.admission
        self.deletions: deque[tuple[bytes, int, int]] = deque(maxlen=deletions_kept)
        """Path, zxid and time of the newest deletes, which tell when a lock changed hands."""
        self._keeps_deletions = deletions_kept > 0
        self._readers: list[Connection] = []
        """The connections whose queued reads wait for the end of the entry (rule 2)."""

    def changed(self, event: int, path: bytes, zxid: int, acl: bytes) -> None:
        """Notify the clients that watch a znode and may read it."""
        if event == NODE_DELETED and self._keeps_deletions:
            self.deletions.append((path, zxid, self._clients.machine.time_ms))
        if not self._watches.count:
            return
        if groups := self._watches.trigger(event, path):
            access = self._clients.machine.access
            grant = None
            if access.is_used:
                right = TO_READ if event == NODE_CHILDREN_CHANGED else TO_EXIST
                grant = NeededGrant(access, path, right)
            self._clients.back_pressure.fan_out.tell(groups, event, path, zxid, acl, grant)
        if self._clients.machine.recent.has_readers and event != NODE_CHILDREN_CHANGED:
            self._ring(BELL_PREFIX + path, zxid)

    def _ring(self, bell: bytes, zxid: int) -> None:
        """Tell the readers of changes to ask again, once: see `operations.recent_changes`."""
        for group in self._watches.trigger(NODE_DATA_CHANGED, bell):
            frame = encode_notification(NODE_DATA_CHANGED, group.path, zxid)
            for watcher in group.watchers:
                assert isinstance(watcher, Outbox)
                self._watches.remove(watcher, group.path, WatcherType.ANY)
                watcher.write(frame)

    def deleted_by_other(self, delete: ForeignDelete) -> None:
        """Make the owner notice: rule 5 of `wire.pings`, and rule 1 of `hidden_events`."""
        owner = delete.owner
        if self._clients.machine.session(owner) is not None:
            self._activity.unlocked_ms[owner] = self._clients.now_ms
        if (connection := self._activity.connections.get(owner)) is not None:
            disconnect_if_unaware(connection, delete, self._watches)

    def over_quota(self, path: bytes, what: str, limit: int, *, is_refused: bool) -> None:
        """Log that a path is over its quota, or that a write was refused for it."""
        shown = path.decode(errors="replace")
        line = (
            f"{shown} is over its quota of {limit} {what}. The quota is soft, so writes go on:"
            " raise it, or delete znodes there"
        )
        if is_refused:
            line = (
                f"{shown} has its quota of {limit} {what}: more are refused. Raise the quota, or"
                " delete znodes there"
            )
        self._clients.refusal_log.note(line)

    def ended(self, session_id: int) -> None:
        """Cut the connection of a session that has expired, or was closed elsewhere."""
        self._activity.ended.add(session_id)
        self._activity.unlocked_ms.pop(session_id, None)
        connection = self._activity.connections.pop(session_id, None)
        if connection is not None and not connection.ending:
            connection.abort()

    def swept(self, session_id: int) -> None:
        """Go on with what has waited for a session's last ephemeral znode (`session_endings`)."""
        clients = self._clients
        clients.back_pressure.swept()
        for request, error in clients.endings.swept(session_id):
            if request.opcode == ATTACH:
                self._admission.attach_applied(request, 0, error, b"", clients.now_ms)
            else:
                clients.answer(request, error)

    def session_attached(self, session_id: int, attachment: int) -> None:
        """Cut the older connection of a session that has a new attachment."""
        self._admission.local.end(session_id)
        self._activity.attach(session_id, attachment)

    def write_applied(
        self, replica: int, start: int, number: int, zxid: int, error: int, body: bytes
    ) -> None:
        """Reply to an applied write, if a client of this replica sent it (rule 2)."""
        origin = self._origin
        if replica != origin.replica or start < origin.start:
            return
        request = origin.resolve(start, number)
        if request is None:
            return
        clients = self._clients
        connection = request.connection
        if request.audited is not None:
            clients.log_audit(request, zxid, error, body)
        if connection.close_when_sent:
            self._admission.applied_too_late(request, error, body, clients.machine)
        elif (error or request.opcode == CLOSE_SESSION) and self._holds_back(request, error):
            return
        elif request.opcode == ATTACH:
            if self._admission.attach_applied(request, zxid, error, body, clients.now_ms):
                clients.begin(connection)
        elif error == SESSION_MOVED:
            connection.abort()
        else:
            request.reply = encode_reply(request.xid, zxid, error, body)
            clients.latency.add(clients.now_ms - request.since_ms)
            if connection.queue[0] is request and connection.send_replies(zxid):
                self._answer_reads(connection, zxid)

    def _answer_reads(self, connection: Connection, zxid: int) -> None:
        if connection.has_only_reads:
            self._readers.append(connection)
        else:
            self._clients.drain(connection, zxid)

    def entry_applied(self) -> None:
        """Answer the reads that have waited for the end of the entry (rule 2)."""
        if self._readers:
            readers = self._readers
            self._readers = []
            for connection in readers:
                self._clients.drain(connection, self._clients.machine.zxid)

    def _holds_back(self, request: InFlightRequest, error: int) -> bool:
        """Keep news of a session's end from its client while the session has znodes."""
        connection = request.connection
        session_id = connection.session_id or connection.resumed_id
        if session_id not in self._clients.machine.ending:
            return False
        if request.opcode in (ATTACH, CLOSE_SESSION):
            self._clients.endings.hold(session_id, request, error)
        else:
            connection.abort()  # the client hears of the end when it connects again
        return True
