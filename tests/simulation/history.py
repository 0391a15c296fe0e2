"""Checks what clients see against a model, which applies each entry when the first replica does.

An *attachment* is the number of a session's current connection, which rises with each reconnect.
A session that has lost its password or grant is *barred*: it can neither write nor be resumed, but
keeps its ephemeral nodes until it expires.

20. The writes of one attachment are applied as its connection sent them: each once, in order, none
    left out, and none that was not sent. None takes effect after a newer attachment.
21. The reply to a write reports what the write did: its zxid, its error, its result.
22. Real time: a write sent after any client saw zxid Z gets a greater zxid. A sync sent then
    answers with Z or more, and so does every later reply of that session.
23. A reply with zxid Z shows the state right after operation Z, and no other state.
24. No session sees zxids go back, whichever replica serves it.
25. Watches, ordered: an event comes before any reply that shows its change, or a later state.
26. Watches, reliable: each change of a watched znode sends an event of the right type.
27. Watches, unique: a one-shot watch fires once, and only for the client that set it. If an ACL hid
    its event, the watch may fire late with the event that setWatches would send, provided that the
    client may read the znode by then.
28. Watches, resumable: setWatches reports what has changed since the zxid that it names.
29. If a handshake, ping, sync or write that was sent at t succeeds, the session does not time out
    before t + T, less 1% for the drift of clocks. T is the timeout that the client was last
    granted. A local session is exempt once a handshake at another replica has ended it: it owns
    nothing. Every kind of run checks this: see `session_promises`.
30. Replies come in the order of requests.
31. At no time do two clients have reason to believe that they hold the lock.
32. In the end every replica holds the model's tree, and no session of a client that is gone.
33. After a pause, a leader expires no session that was not due before the pause, until the client
    has had time to reconnect: one session timeout, or the length of the pause if that is shorter.
34. An acknowledged change of the ensemble is in force: its reply lists the members that joined, and
    not those that left.
35. No member believes that it was removed.
36. The reply to closeSession shows a state without the session's ephemeral nodes.
37. A replica's recent changes are the model's, restricted to those that the reader was allowed to
    read at the time of the change, and may still read.
38. To clients, the ephemeral nodes of an ended session vanish together, even if the replicas delete
    them in several steps. Once the first is deleted, no reply shows, lists or counts another, and
    writes act as if all were gone. A client learns that its session has expired only after all are
    deleted, unless the session is barred.

Users and grants have the numbers 42 to 45: see `access`.
"""

from typing import Any

import attrs

from coord.base import jute
from coord.base.wire.numbers import OpCode
from coord.base.wire.records import Id
from coord.core.consensus.configuration import Configuration
from coord.core.consensus.log import EntryKind, LogEntry
from coord.core.operations import batch, sessions
from coord.core.operations.sessions import AttachRequest, ExpireRequest, Internal, UpgradeRequest
from coord.core.state.genesis import Settings
from coord.core.state.permissions import identities_of
from coord.core.state.rows import listed_key
from coord.core.state.sessions import BARRED, LOCAL_IDS
from tests.simulation.access import NOBODY, STEADY, WRITE, AccessHistory, Login, logins_among
from tests.simulation.clock import DRIFT_PPM_MAX, MS
from tests.simulation.invariant_table import exercised
from tests.simulation.invariants import SLACK_US, Violation, require
from tests.simulation.model import Model, ModelError
from tests.simulation.voter_disks import differences

WRITES = {
    OpCode.CREATE, OpCode.CREATE2, OpCode.CREATE_CONTAINER, OpCode.DELETE,
    OpCode.SET_DATA, OpCode.SET_ACL, OpCode.MULTI, OpCode.CLOSE_SESSION, OpCode.CHANGE_USER,
}  # fmt: skip
SESSION_EXPIRED = -112
SESSION_MOVED = -118


def promised_until_us(sent_us: int, timeout_ms: int) -> int:
    """Return until when a session must last if its request, sent at `sent_us`, succeeds."""
    return sent_us + timeout_ms * MS - timeout_ms * DRIFT_PPM_MAX // 1000 - SLACK_US


@attrs.define(eq=False)
class Request:
    """One request of a simulated client, with its outcome according to the model."""

    xid: int
    opcode: OpCode
    record: Any
    """The body, as a record; None when there is none."""
    body: bytes
    sent_us: int
    floor: int
    """The greatest zxid that any client had seen when the request was sent."""
    tag: str = ""
    """The request's purpose for its client, such as "lock"."""
    zxid: int = 0
    """For a write: the zxid at which it was applied; 0 until then."""
    error: int = 0
    """For a write: the error code that the model expects, or 0."""
    result: bytes = b""
    """For a write: the body of the reply that the model expects."""
    closes: int = 0
    """For closeSession: the id of the session that it closed."""

    @property
    def is_write(self) -> bool:
        return self.opcode in WRITES


@attrs.define(eq=False)
class Sent:
    """The writes that one connection has sent, in order, and how many of them were applied."""

    client: int
    who: frozenset[Id]
    """The identities with which the client has authenticated."""
    writes: list[Request] = attrs.field(factory=list)
    applied: int = 0
    caller: Any = None
    """The replica's own object for this connection, with its authenticated identities."""

    @property
    def login(self) -> Login:
        """Return the user and password that the replica has accepted for this connection.

        Only the replica knows whether authentication came before the password's removal.
        `AccessHistory.check_login` checks that it has accepted the password that was sent.
        """
        return (logins_among(self.caller.identities) or [NOBODY])[0]


class ObservedHistory:
    """Applies each log entry to the model, tracks the sessions, and checks replies against both."""

    def __init__(self, world) -> None:
        self.model = Model()
        self.access = AccessHistory(self.model, world.counts)
        self.bars: dict[int, tuple[int, int]] = {}
        """For each session barred (evicted) after losing access: the zxid and time of the bar."""
        self._banned: set[int] = set()
        """Local sessions (known to only one replica) that a handshake elsewhere has ended."""
        self._given_up: set[int] = set()
        self._logins: dict[int, Login] = {}
        """The user and password with which each session has logged in, according to the log."""
        self.configuration: Configuration | None = None
        """The newest configuration that any replica has applied; in a joint phase, the new one."""
        self.configuration_zxid = 0
        self.seen_zxid = 0
        """The greatest zxid that any client has seen."""
        self.sessions: dict[int, tuple[int, int]] = {}
        """Maps each live session to (attachment, timeout in ms).

        The attachment is the number of the session's current connection, or `BARRED` if evicted.
        """
        self.ended_us: dict[int, int] = {}
        """Maps each expired session to the time at which a replica first applied its expiry."""
        self.held_until_us: dict[int, int] = {}
        """For each session, the time before which it must not expire, given its renewals."""
        self.ending: dict[int, bool] = {}
        """Maps each ended session that still has ephemeral nodes to whether some were deleted."""
        self._announced: set[int] = set()
        """The ended sessions that have too many ephemeral nodes to delete in one operation."""
        self._begun_zxids: dict[int, int] = {}
        """For each session that ends in several steps: the zxid that deleted its first nodes."""
        self._swept_zxids: dict[int, int] = {}
        """For each session whose ephemeral nodes outlasted its end: the zxid of the last delete."""
        self._deleted = 0
        """The number of ephemeral nodes that the current entry has deleted."""
        self._world = world
        self._origins: dict[int, tuple[int, int]] = {}
        self._last_session = 0
        self._writers: dict[tuple[int, int], Sent] = {}

    def _met(self, number: int) -> None:
        self._world.counts[exercised(number)] += 1

    def attached(self, session: int, attachment: int, sent: Sent) -> None:
        self._writers[session, attachment] = sent

    # --------------------------------------------------------------------------- the log

    def apply(self, entry: LogEntry) -> None:
        """Apply an entry to the model. Called when the first replica has applied it."""
        if entry.kind == EntryKind.CONFIGURATION:
            self._configure(Configuration.decode(entry.payload).alone)
            return
        if entry.kind != EntryKind.OPERATIONS:
            return
        payload = entry.payload
        model = self.model
        model.time_ms = batch.time_of(payload)
        self._deleted = 0
        for bundle in batch.bundles_of(payload):
            n = bundle.first
            end = bundle.at
            while end < bundle.end:
                operation = batch.operation_at(payload, end)
                end = operation[-1]
                if self._is_next(bundle.replica, bundle.start, n):
                    model.zxid += 1
                    self._apply(payload, operation)
                else:
                    self._world.counts["write seen again"] += 1
                n += 1

    def _configure(self, configuration: Configuration) -> None:
        """Apply a configuration entry to the model.

        The first one creates the initial znodes. A later one uses up a zxid if it changes anything.
        """
        if self.configuration is None:
            self.model.found()
        elif configuration != self.configuration:
            self.model.zxid += 1
            self.configuration_zxid = self.model.zxid
            self._world.counts.update(differences(self.configuration, configuration))
        self.configuration = configuration
        self.access.set_mode(jute.decode_all(Settings, configuration.settings).access)

    def _is_next(self, replica: int, start: int, n: int) -> bool:
        known_start, last = self._origins.get(replica, (0, 0))
        if start < known_start or n != (last + 1 if start == known_start else 1):
            return False
        self._origins[replica] = start, n
        return True

    def _apply(self, payload: bytes, operation: batch.Operation) -> None:
        session, attachment, identities, opcode, at, _end = operation
        if opcode in Internal.__members__.values():
            self._apply_internal(payload, opcode, at, identities)
            return
        sent = self._writers.get((session, 0 if attachment == batch.OVERTAKEN else attachment))
        require(sent is not None, "20: a write of nobody is applied")
        require(sent.applied < len(sent.writes), "20: a write is applied that was not sent")
        write = sent.writes[sent.applied]
        sent.applied += 1
        if write.opcode != opcode or not payload.startswith(write.body, at):
            raise Violation(f"20: not the next write of client {sent.client}: {write}")
        write.zxid = self.model.zxid
        self._met(20)
        known = self.sessions.get(session)
        if opcode == OpCode.CLOSE_SESSION:
            write.closes = session
        if known is None and attachment:
            write.error = SESSION_EXPIRED
        elif known is not None and known[0] != attachment:
            write.error = SESSION_MOVED
            self._world.counts["write refused under an old attachment"] += 1
            self._world.counts["access: write of a barred session"] += session in self.bars
        else:
            self._write(write, session, sent)

    def _write(self, write: Request, session: int, sent: Sent) -> None:
        guard = self.access.guard(sent.login)
        try:
            guard(write.opcode, write.record)
        except ModelError as refusal:
            write.error = refusal.code
            write.closes = 0
            return
        if write.opcode == OpCode.CLOSE_SESSION:
            del self.sessions[session]
            self._sweep(session)
        elif write.opcode == OpCode.CHANGE_USER:
            write.result = b"accepted" if self.access.change(write.record) else b"refused"
        else:
            for ended in [each for each in self.ending if self.ending[each]]:
                if self.model.touches(ended, write.opcode, write.record):
                    self._world.counts["sweep finished by a write"] += 1
                    self._delete(ended, self.model.ephemerals(ended))
            outcome = self.model.apply(write.opcode, write.record, session, sent.who, guard)
            write.error, write.result = outcome

    def _apply_internal(self, payload: bytes, opcode: int, at: int, identities: bytes) -> None:
        if opcode == Internal.ATTACH:
            self._attach(jute.decode(AttachRequest, payload, at)[0])
        elif opcode == Internal.EXPIRE:
            self._expire(jute.decode(ExpireRequest, payload, at)[0])
        elif opcode == Internal.UPGRADE:
            self._upgrade(jute.decode(UpgradeRequest, payload, at)[0])
        elif opcode in (Internal.LOG_IN, Internal.BAR):
            session = jute.decode(sessions.SessionRequest, payload, at)[0].session_id
            for login in logins_among(identities_of(identities)):
                self._logins[session] = login
            if opcode == Internal.BAR or self._is_stale(session):
                self._bar(session)
        elif opcode == Internal.SWEEP:
            session = jute.decode(sessions.SessionRequest, payload, at)[0].session_id
            if session in self.ending and self._deleted < self._world.plan.budget.entry:
                self._world.counts["sweep"] += 1
                self._sweep(session)
        else:
            reap = jute.decode(sessions.ReapRequest, payload, at)[0]
            self._world.counts["reap"] += 1
            self.model.reap(reap.path.decode(), reap.mzxid, reap.pzxid)

    def _attach(self, request: AttachRequest) -> None:
        session = request.session_id
        if session == 0:
            self._last_session += 1
            self.sessions[self._last_session] = (1, request.timeout_ms)
        elif session in self.sessions:
            if self._is_stale(session):
                self._bar(session)
            self._world.counts["access: handshake of a barred session"] += session in self.bars
            attachment = self.sessions[session][0]
            if attachment != BARRED:
                self.sessions[session] = (attachment + 1, request.timeout_ms)
                self._world.counts["session resumed"] += 1
        elif session in LOCAL_IDS:
            self.sessions[session] = (BARRED, request.timeout_ms)
            self._banned.add(session)
            self._world.counts["session barred"] += 1

    def _upgrade(self, request: UpgradeRequest) -> None:
        """Make a local session, which only its replica knew, a session of the whole ensemble.

        Its current connection counts as that session's first (attachment 1).
        """
        session = request.session_id
        self.sessions.setdefault(session, (1, request.timeout_ms))  # a barred session stays barred
        if self.lives(session):
            self._banned.discard(session)
        self._writers[session, 1] = self._writers[session, 0]
        self._world.counts["session upgraded"] += 1

    def _is_stale(self, session: int) -> bool:
        return self.access.now.is_stale(self._logins.get(session, NOBODY))

    def _bar(self, session: int) -> None:
        if not self.lives(session):
            return
        world = self._world
        timeout_ms = self.sessions[session][1]
        world.trace("barred", session)
        name = self._logins.get(session, NOBODY)[0]
        require(name != STEADY, f"45: {session} has lost no right")
        lost = "password" if self._is_stale(session) else "grant"
        world.counts[f"access: barred for a {lost}"] += 1
        self.sessions[session] = BARRED, timeout_ms
        self.bars[session] = self.model.zxid, world.timeline.now
        self.answered(session, world.timeline.now, timeout_ms)

    def unbarred(self) -> list[int]:
        """Return live sessions that the servers must still evict, for either of two reasons.

        Their password was removed, or they own an ephemeral node that their user may no longer
        write.
        """
        return [
            session
            for session in filter(self.lives, self.sessions)
            if self._is_stale(session)
            or not all(
                self.access.now.serves(self._logins.get(session, NOBODY), path, WRITE)
                for path in self.model.ephemerals(session)
            )
        ]

    def lives(self, session: int) -> bool:
        return self.sessions.get(session, (BARRED, 0))[0] != BARRED

    def _expire(self, request: ExpireRequest) -> None:
        session = request.session_id
        known = self.sessions.get(session)
        if known is None or known[0] != request.attachment:
            self._world.counts["expiry refused"] += 1
            return
        self.ended(session)
        del self.sessions[session]
        self._sweep(session)

    def give_up(self, session: int) -> None:
        """Allow a session to end before its timeout, as an exception to invariant 29.

        Its real client has sent closeSession, or has died with `release_on_crash` in force.
        """
        self._given_up.add(session)
        self.held_until_us.pop(session, None)

    def ended(self, session: int) -> None:
        """Record a session's end.

        Unless its client gave it up, check that it did not expire early.
        """
        if session not in self._given_up:
            self._world.counts["session expired"] += 1
            self._world.trace("expired", session)
            self.ended_us[session] = self._world.timeline.now
            self._check_expiry(session)

    def _sweep(self, session: int) -> None:
        """Delete as many of an ended session's ephemeral nodes as one operation's limit allows."""
        budget = self._world.plan.budget
        paths = self.model.ephemerals(session)
        room = budget.entry if session in self._announced else budget.session
        if paths and self._deleted >= budget.entry:
            self.ending.setdefault(session, False)
        elif len(paths) > room and session not in self._announced:
            self._announced.add(session)
            self.ending[session] = False
            self._deleted += room
        else:
            paths.sort(key=lambda path: listed_key(session, path.encode()))
            self._delete(session, paths[:room])

    def _delete(self, session: int, paths: list[str]) -> None:
        self.model.end_session(session, paths)
        self._deleted += len(paths)
        if self.model.ephemerals(session):
            self.ending[session] = True
            self._begun_zxids.setdefault(session, self.model.zxid)
        elif self.ending.pop(session, None) is not None:
            self._swept_zxids[session] = self.model.zxid

    def _check_expiry(self, session: int) -> None:
        held_until_us = self.held_until_us.get(session)
        if held_until_us is None:
            return
        ended_us = self.ended_us[session]
        if session in self._banned:
            self._world.excuses["29, a local session has moved"] += ended_us < held_until_us
            return
        require(
            ended_us >= held_until_us,
            f"29: session {session} expired {held_until_us - ended_us} us too early",
        )
        self._met(29)
        if session in self.bars:
            self._met(44)

    def expiring(self, session: int, timeout_ms: int, *, back_for_ms: int, away_ms: int) -> None:
        """Check that a leader expires no session because of its own pause (invariant 33).

        The leader's last pause took `away_ms`, and ended `back_for_ms` ago.
        """
        paused_us = self._world.timeline.now - (back_for_ms + away_ms) * MS
        # A session whose id no client has received may expire at any time.
        was_due = self.held_until_us.get(session, 0) < paused_us
        is_fair = was_due or back_for_ms >= min(timeout_ms, away_ms)
        require(is_fair, "33: a session's client could not be back")
        self._met(33)

    # ----------------------------------------------------------------------- checks of replies

    def seen(self, zxid: int) -> None:
        self.seen_zxid = max(self.seen_zxid, zxid)

    def answered(self, session: int, sent_us: int, timeout_ms: int) -> None:
        """Record a renewal: the session must last almost a full timeout from `sent_us`."""
        until_us = promised_until_us(sent_us, timeout_ms)
        if until_us > self.held_until_us.get(session, 0) and session not in self._given_up:
            self.held_until_us[session] = until_us
            if session in self.ended_us:
                self._check_expiry(session)

    def check_greeted(self, session: int, sent_us: int) -> None:
        """Check that a successful handshake was not sent after the session's eviction."""
        is_late = session in self.bars and self.bars[session][1] < sent_us
        require(not is_late, f"44: session {session} is resumed after its bar")

    def check_pinged(self, session: int, sent_us: int, zxid: int) -> None:
        """Check that a replica that answered a ping at `zxid` had not yet evicted the session."""
        if session in self.bars:
            barred_zxid, barred_us = self.bars[session]
            require(zxid < barred_zxid, f"44: session {session} has a ping answered after its bar")
            self._world.counts["access: ping at a replica without the bar"] += barred_us < sent_us

    def check_expired(self, session: int) -> None:
        """Check that a session reported as expired has no ephemeral nodes left, or was evicted."""
        is_gone = not self.model.ephemerals(session) or session in self.bars
        require(is_gone, f"38: session {session} is said to have expired, and has znodes")

    def check_shown(self, path: str, zxid: int) -> None:
        """Check that a read of `path` at `zxid` shows no partly deleted session (invariant 38).

        Neither the znode nor a child may belong to a session whose first ephemeral node is gone.
        """
        state = self.model.at(path, zxid)
        children = [self.model.at(f"{path.rstrip('/')}/{name}", zxid) for name in state.children]
        for owner in {each.owner for each in (state, *children)}:
            is_ended = self._begun_zxids.get(owner, zxid + 1) <= zxid
            require(not is_ended, f"38: {path} shows a znode of session {owner} after its end")
        if self._begun_zxids:
            self._met(38)

    def check_write(self, request: Request, zxid: int, error: int, body: bytes) -> None:
        if request.opcode == OpCode.CLOSE_SESSION and self._world.plan.has_local_sessions:
            return  # a local session may have ended without a write
        require(request.zxid > 0, "21: a write is answered that was never applied")
        if request.opcode == OpCode.CHANGE_USER and not error:
            body = b"refused" if body != bytes(4) else b"accepted"
        told = (zxid, error, body)
        require(request.closes not in self.ending, "36: a session is closed, and has znodes")
        swept_zxid = self._swept_zxids.get(request.closes, 0)
        if swept_zxid > request.zxid:
            self._world.counts["close answered after a sweep"] += 1
        expected = (max(request.zxid, swept_zxid), request.error, request.result)
        if told != expected:
            raise Violation(f"21: {request} was answered with {told}, not {expected}")
        if request.opcode in (OpCode.SET_DATA, OpCode.SET_ACL) and not error:
            self.check_shown(request.record.path, zxid)
        require(zxid > request.floor, "22: a write is older than what was seen before it")
        self._met(21)
        self._met(22)
