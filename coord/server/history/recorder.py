"""Replays the log entries after a backup, and records how the znodes in question change.

The recorder skips writes that cannot affect those znodes; the *scope* (`ReplayScope`) says which.
It gives each other write, and every write on a session, to the state machine as an entry of its
own.

A replica limits the work of one entry by a *budget*. It finishes larger jobs in later writes: SWEEP
deletes more ephemeral znodes of an ended session, and COUNTED completes the usage of a quota.
Skipped writes would have used some budget, so a pass that skips runs without one. If a SWEEP or
COUNTED concerns the scope, the budget did matter, and the log is replayed again without skipping.
The same holds for a reservation in the scope: all reservations share the work of one ELAPSE.
"""

from typing import Final

from coord.base.wire.numbers import EventType, OpCode
from coord.core.consensus.log import EntryKind, LogEntry
from coord.core.operations import batch
from coord.core.operations.context import Audience
from coord.core.operations.machine import StateMachine
from coord.core.operations.sessions import Internal
from coord.core.operations.slices import BUDGET, UNBOUNDED, descend
from coord.core.operations.table import APPLIES
from coord.core.state.genesis import QUOTA_PATH
from coord.core.state.paths import ROOT, parent_of
from coord.core.state.record import OPEN_ACL, NodeKind, data_of, next_version
from coord.core.state.sessions import reserved_owners
from coord.core.state.store import Store
from coord.server.history.changes import Action, Author, ZnodeChange, ZnodeVersion
from coord.server.history.scope import CREATES, Part, ReplayScope

_ON_ONE_PATH: Final = frozenset(
    map(int, (*CREATES, OpCode.DELETE, OpCode.SET_DATA, OpCode.SET_ACL, Internal.REAP))
)
_ACTIONS: Final[dict[int, Action]] = {
    EventType.NODE_CREATED: Action.CREATED,
    EventType.NODE_DATA_CHANGED: Action.SET,
    EventType.NODE_DELETED: Action.DELETED,
}
_SESSION_ENDS: Final[dict[int, Action]] = {
    OpCode.CLOSE_SESSION: Action.SESSION_CLOSED,
    Internal.EXPIRE: Action.SESSION_EXPIRED,
    Internal.SWEEP: Action.SESSION_ENDED,
}
_NO_REPLICA: Final = 0
"""The replica id under which the recorder resubmits writes; no real replica has it."""
Znodes = dict[bytes, ZnodeVersion]


class WriteOutcome(Audience):
    """Collects the events and the error of one write from the state machine."""

    def __init__(self) -> None:
        self.events: list[tuple[Action, bytes, bytes]] = []
        """Action, path and ACL; a multi has one event for each part except its checks."""
        self.swept_sessions: list[tuple[int, list[tuple[Action, bytes, bytes]]]] = []
        """For each ended session whose remaining ephemeral znodes were deleted just before this
        write: its id and the delete events."""
        self.error = 0

    def changed(self, event: int, path: bytes, zxid: int, acl: bytes) -> None:  # noqa: ARG002
        """Keep the event, unless it is about children."""
        if event in _ACTIONS:
            self.events.append((_ACTIONS[event], path, acl))

    def swept(self, session_id: int) -> None:
        """Attribute the events so far to the ended session, not to the author of the write."""
        self.swept_sessions.append((session_id, self.events))
        self.events = []

    def write_applied(
        self, replica: int, start: int, n: int, zxid: int, error: int, body: bytes  # noqa: ARG002
    ) -> None:  # fmt: skip
        """Keep the error."""
        self.error = error


class ChangeRecorder:
    """Replays log entries on a backup, and records the changes of the requested znodes."""

    def __init__(self, store: Store, scope: ReplayScope) -> None:
        scope.rewind()
        self._store = store
        self._scope = scope
        self._skips = not scope.is_whole
        self._machine = machine = StateMachine(store, budget=UNBOUNDED if self._skips else BUDGET)
        self._origins = [machine.origin(replica) for replica in range(256)]
        self._ended = set(machine.ending)  # the sessions whose end may concern the scope
        rows = map(machine.reservations.get, reserved_owners(store))
        # The lock paths that are reserved in the backup. The first ELAPSE entry checks whether they
        # affect the requested znodes.
        self._reserved = {row.path for row in rows if row}
        self._identities = b""  # the identities behind the write that is being recorded
        if machine.partly_deleted:
            scope.take_all()  # any write may finish deleting an ended session's ephemeral znodes
        self.zxid = machine.zxid
        self.time_ms = machine.time_ms
        self.changes: list[ZnodeChange] = []
        self.marks = {each.zxid: each for each in machine.forget_marks.all}
        """The orders to forget, of the backup and of the entries, by zxid."""
        self.states: Znodes = {}
        """The recorded znodes that exist now."""
        if record := store.get(scope.path):
            found = descend(store, scope.path) if scope.is_recursive else [(scope.path, record)]
            self.states = {each: ZnodeVersion.of(its) for each, its in found}
        for each, its in descend(store, QUOTA_PATH):
            scope.note_quota(each, data_of(its))

    def take(self, entry: LogEntry) -> None:
        """Apply or skip the next entry."""
        if entry.kind == EntryKind.OPERATIONS:
            payload = entry.payload
            self.time_ms = batch.time_of(payload)
            for bundle in batch.bundles_of(payload):
                self._take_bundle(payload, bundle)
        elif entry.kind == EntryKind.CONFIGURATION:
            outcome = self._apply([], goes_on=False)
            self._machine.configure(entry.payload, 0, outcome)
            self.zxid = self._machine.zxid
            for action, path, _acl in outcome.events:
                self._record(path, action, self._stored(path), None)
        if not self._skips:
            self._apply([], goes_on=False)  # renews the budget for the next entry

    def _take_bundle(self, payload: bytes, bundle: batch.Bundle) -> None:
        """Replay one replica's writes, except repeats and those after a gap in their numbers."""
        replica = bundle.replica
        start = bundle.start
        first = bundle.first
        size = bundle.size
        at = bundle.at
        last_start, last = self._origins[replica]
        due = last + 1 if start == last_start else 1
        if start < last_start or not first <= due < first + size:
            return
        self._origins[replica] = start, first + size - 1
        for number in range(first, first + size):
            session, _attachment, identities, opcode, body, end = batch.operation_at(payload, at)
            if number >= due:
                if self._skips and self._is_skipped(opcode, payload, body):
                    self.zxid += 1
                else:
                    outcome = self._apply([payload[at:end]], goes_on=True)
                    fields = APPLIES[opcode][2].fields(payload, body)
                    self._note(outcome, (opcode, fields), session, identities)
                    if opcode == OpCode.FORGET:
                        self.marks |= {e.zxid: e for e in self._machine.forget_marks.all[-1:]}
            at = end

    def _is_skipped(self, opcode: int, payload: bytes, at: int) -> bool:
        """Whether a write can be skipped; if not, extend the scope by what it depends on."""
        scope = self._scope
        if opcode in _ON_ONE_PATH:
            length = int.from_bytes(payload[at : at + 4])
            if scope.skips(payload[at + 4 : at + 4 + length]):
                return True
        fields = APPLIES[opcode][2].fields(payload, at)
        if opcode in (OpCode.RESERVE, OpCode.CHANGE_RESERVATION):
            return self._skips_locks({fields[0]})
        if opcode == Internal.ELAPSE:
            reserved = self._reserved
            self._reserved = set()
            return self._skips_locks(reserved)
        if opcode in _ON_ONE_PATH:
            scope.cover([(opcode, fields)])
        elif opcode == OpCode.MULTI:
            paths = [its[0] for part, its in fields if part != OpCode.CHECK]
            if not any(map(scope.has, paths)):
                return all(map(scope.skips, paths))
            scope.cover(fields)
        elif (
            opcode == OpCode.PLACE  # a migration's copy of a znode, which can raise the zxid
            or opcode == OpCode.CHANGE_USER  # granting access to a path can create znodes
            or (opcode == Internal.SWEEP and fields[0] in self._ended)
            or (opcode == Internal.COUNTED and not scope.skips(fields[0] + b"/"))
        ):
            scope.take_all()
        return False

    def _skips_locks(self, paths: set[bytes]) -> bool:
        """Return whether the replay may skip the reservations at these lock paths.

        If any of them affects the scope, switch to replaying every write.
        """
        if all(self._scope.skips(path) and self._scope.skips(path + b"/") for path in paths):
            return True
        self._scope.take_all()
        return False

    def _apply(self, operations: list[bytes], *, goes_on: bool) -> WriteOutcome:
        machine = self._machine
        outcome = WriteOutcome()
        start = machine.origin(_NO_REPLICA)[0] + 1
        bundles = [batch.encode_bundle(_NO_REPLICA, start, 1, operations)] if operations else []
        machine.skip_to(self.zxid)
        machine.apply(batch.encode_entry(self.time_ms, bundles), outcome, goes_on=goes_on)
        self.zxid = machine.zxid
        return outcome

    def _note(self, outcome: WriteOutcome, write: Part, session: int, identities: bytes) -> None:
        opcode, fields = write
        for ended, deletions in outcome.swept_sessions:
            for _action, path, _acl in deletions:
                self._record(path, Action.SESSION_ENDED, None, Author(ended))
        events = outcome.events
        if opcode == OpCode.SET_ACL and not outcome.error:
            events = [(Action.ACL_SET, fields[0], b"")]
        if not events:
            return
        if opcode in (Internal.EXPIRE, Internal.SWEEP):
            session = fields[0]
        self._identities = identities
        author = (
            None if opcode in (Internal.REAP, Internal.ELAPSE) else Author.of(session, identities)
        )
        if opcode == OpCode.MULTI:
            self._note_multi(events, fields, author)
            return
        for action, path, _acl in events[-1:] if opcode == OpCode.PLACE else events:
            if opcode in _SESSION_ENDS and not self._scope.skips(path):
                self._ended.add(session)
            if self._scope.is_asked(path):
                told = self._action_of(opcode, action, self.states.get(path))
                self._record(path, told, self._stored(path), author)

    def _action_of(self, opcode: int, heard: Action, before: ZnodeVersion | None) -> Action:
        if before is None:
            return Action.CREATED
        if opcode == Internal.ELAPSE:
            return Action.TTL_OVER
        if opcode == Internal.REAP:
            return Action.TTL_OVER if before.kind == NodeKind.TTL else Action.EMPTIED
        return _SESSION_ENDS.get(opcode, heard)

    def _note_multi(
        self, events: list[tuple[Action, bytes, bytes]], parts: list[Part], author: Author | None
    ) -> None:
        """Record each step of a multi.

        A multi may write one znode several times and the store keeps only the last version, so the
        earlier versions are rebuilt from the request.
        """
        writes = [fields for opcode, fields in parts if opcode != OpCode.CHECK]
        last = {path: number for number, (_action, path, _acl) in enumerate(events)}
        for number, (action, path, acl) in enumerate(events):
            if not self._scope.is_asked(path):
                continue
            before = self.states.get(path)
            after = None
            if number == last[path]:
                after = self._stored(path)
            elif action != Action.DELETED:
                version = 0 if before is None else next_version(before.version)
                czxid, kind = (before.czxid, before.kind) if before else (self.zxid, 0)
                data = writes[number][1][4:]
                after = ZnodeVersion(data, version, czxid, self.zxid, self.time_ms, kind, acl)
            self._record(path, action, after, author)

    def _stored(self, path: bytes) -> ZnodeVersion | None:
        record = self._store.get(path)
        return None if record is None else ZnodeVersion.of(record)

    def _acl_before(self, path: bytes, version: ZnodeVersion | None) -> bytes:
        """Return the ACL that protected a path before this write: its own, or an ancestor's."""
        while path != ROOT and (version is None or version.czxid == self.zxid):
            path = parent_of(path)
            version = self._stored(path)
        return OPEN_ACL if version is None else version.encoded_acl

    def _record(
        self, path: bytes, action: Action, after: ZnodeVersion | None, author: Author | None
    ) -> None:
        if not self._scope.is_asked(path):
            return
        before = self.states.pop(path, None)
        if author is not None and author.claimed:
            author = Author.of(author.session, self._identities, self._acl_before(path, before))
        if after is not None:
            self.states[path] = after
        self.changes.append(
            ZnodeChange(path.decode(), action, self.time_ms, self.zxid, before, after, author)
        )
