"""What clients saw, checked against the log as it was applied first anywhere.

20. The writes of one attachment are applied as its connection sent them: each once, in order, none
    left out, none that nobody sent; and none under an attachment that was overtaken.
21. The reply to a write tells what it did: its zxid, its error, its result.
22. Real time: a write sent after anybody saw zxid Z gets one above it; a sync answers with Z or
    more, and so does every later reply of that session.
23. A reply with zxid Z tells the state right after operation Z, no other one.
24. No session sees zxids go back, whichever replica serves it.
25. Watches, ordered: an event comes before any reply that shows its change, or a later state.
26. Watches, reliable: what is watched and changes is told, and told as what it was.
27. Watches, unique: a one-shot watch tells once, and only who watches is told. If an ACL hid its
    event, it may tell late what setWatches would, to a client that may read there by then.
28. Watches, resumable: setWatches tells what has changed since the zxid that it names.
29. If a handshake, ping, sync or write that was sent at t succeeds, the session does not time out
    before t + T, less 1% for the drift of clocks. T is the timeout that the client was last told.
    A local session is exempt once a handshake at another replica has ended it: it owns nothing.
    Every kind of run checks this: see `session_promises`.
30. Replies come in the order of requests.
31. At no time do two clients have reason to believe that they hold the lock.
32. In the end every replica holds the model's tree, and no session of a client that is gone.
33. A leader that stood still ends no session that was not due before, until its client had a
    timeout to come back, or as long as the pause was, if that was shorter.
34. A change of the ensemble that was answered is in force: who joined is told of, who left is not.
35. No member takes itself for one that was removed.
36. The reply to closeSession shows a state without the session's ephemeral nodes.
37. A replica's recent changes are the model's, as far as the reader may read them then and last.
38. The end of a session is one moment. Once it has lost one ephemeral node by its end, no reply
    shows, lists or counts another, and no write meets one. Nobody hears "expired" before that,
    but the client of a barred session.

Users and grants have the numbers 42 to 45: see `access`.
"""

from typing import Any

import attrs

from coord import jute
from coord.consensus.configuration import Configuration
from coord.consensus.log import EntryKind, LogEntry
from coord.operations import batch, sessions
from coord.operations.sessions import AttachRequest, ExpireRequest, Internal, UpgradeRequest
from coord.state.genesis import Settings
from coord.state.permissions import identities_of
from coord.state.rows import listed_key
from coord.state.sessions import BARRED, LOCAL_IDS
from coord.wire.numbers import OpCode
from coord.wire.records import Id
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
    """Return the time before which a session must not time out, if this request succeeds."""
    return sent_us + timeout_ms * MS - timeout_ms * DRIFT_PPM_MAX // 1000 - SLACK_US


@attrs.define(eq=False)
class Request:
    """One request of a client, and what became of it."""

    xid: int
    opcode: OpCode
    record: Any
    """The body, as a record; None when there is none."""
    body: bytes
    sent_us: int
    floor: int
    """The greatest zxid that any client had seen when it was sent."""
    tag: str = ""
    """What it is for its client: "lock", "unlock", ..."""
    zxid: int = 0
    """Writes: the zxid under which it was applied; 0 while it was not."""
    error: int = 0
    """Writes: the outcome, as the model has it."""
    result: bytes = b""
    """Writes: the body of the reply, as the model has it."""
    closes: int = 0
    """closeSession: the session that it was applied for."""

    @property
    def is_write(self) -> bool:
        return self.opcode in WRITES


@attrs.define(eq=False)
class Sent:
    """The writes of one connection, in order; so many of them were applied."""

    client: int
    who: frozenset[Id]
    """Who the client has shown to be."""
    writes: list[Request] = attrs.field(factory=list)
    applied: int = 0
    caller: Any = None
    """The replica's own object for this connection, with its authenticated identities."""

    @property
    def login(self) -> Login:
        """Return the login that the replica has accepted for this connection.

        Only the replica knows whether authentication came before the password's removal. Invariant
        43 in access.py checks its decision.
        """
        return (logins_among(self.caller.identities) or [NOBODY])[0]


class ObservedHistory:
    """The log as operations, the model that follows it, and the sessions."""

    def __init__(self, world) -> None:
        self.model = Model()
        self.access = AccessHistory(self.model, world.counts)
        self.bars: dict[int, tuple[int, int]] = {}
        """For each session barred (evicted) after losing access: the zxid and time of the bar."""
        self._banned: set[int] = set()
        """Local sessions that a handshake at another replica has ended before any upgrade."""
        self._given_up: set[int] = set()
        self._logins: dict[int, Login] = {}
        """The login of each session, as recorded in the log."""
        self.configuration: Configuration | None = None
        """The newest one that was applied anywhere, wherever it stands."""
        self.configuration_zxid = 0
        self.seen_zxid = 0
        """The greatest zxid that any client has seen."""
        self.sessions: dict[int, tuple[int, int]] = {}
        """Those that live: (attachment, timeout in ms)."""
        self.ended_us: dict[int, int] = {}
        """Those that expired: when that was applied first anywhere."""
        self.held_until_us: dict[int, int] = {}
        """By session: until when it may not expire, by what its client was told."""
        self.ending: dict[int, bool] = {}
        """Those that are over and have ephemeral nodes left: whether some were deleted."""
        self._announced: set[int] = set()
        """Those among them that were found too large for one step."""
        self._begun_zxids: dict[int, int] = {}
        """When a large one lost its first ephemeral node."""
        self._swept_zxids: dict[int, int] = {}
        """When the last one was deleted, for those that were among them."""
        self._deleted = 0
        """Ephemeral nodes that this entry has deleted."""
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
        """An entry was applied for the first time."""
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
        """The first one founds the tree; others change a znode, unless they say nothing new."""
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
        """The connection of a session that one replica knew goes on as its first attachment."""
        session = request.session_id
        self.sessions.setdefault(session, (1, request.timeout_ms))  # unless it is barred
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
        """Return live sessions due for eviction: they lost a password or an ephemeral's grant."""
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
        """A real client closes its session, or dies with `release_on_crash`: no promise is left."""
        self._given_up.add(session)
        self.held_until_us.pop(session, None)

    def ended(self, session: int) -> None:
        """A session has ended. Unless its client has given it up, it has timed out."""
        if session not in self._given_up:
            self._world.counts["session expired"] += 1
            self._world.trace("expired", session)
            self.ended_us[session] = self._world.timeline.now
            self._check_expiry(session)

    def _sweep(self, session: int) -> None:
        """Delete as many ephemeral nodes of a session that is over as the budget allows."""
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
        """A leader, back for so long after its last pause, is about to end a session."""
        paused_us = self._world.timeline.now - (back_for_ms + away_ms) * MS
        # A session that no client was ever told of is nobody's.
        was_due = self.held_until_us.get(session, 0) < paused_us
        is_fair = was_due or back_for_ms >= min(timeout_ms, away_ms)
        require(is_fair, "33: a session's client could not be back")
        self._met(33)

    # ------------------------------------------------------------------- what clients are told

    def seen(self, zxid: int) -> None:
        self.seen_zxid = max(self.seen_zxid, zxid)

    def answered(self, session: int, sent_us: int, timeout_ms: int) -> None:
        """What holds a session was answered: it does so from its sending on."""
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
        """A client has heard that its session has expired."""
        is_gone = not self.model.ephemerals(session) or session in self.bars
        require(is_gone, f"38: session {session} is said to have expired, and has znodes")

    def check_shown(self, path: str, zxid: int) -> None:
        """A reply has shown a znode's Stat in the state `zxid`."""
        state = self.model.at(path, zxid)
        children = [self.model.at(f"{path.rstrip('/')}/{name}", zxid) for name in state.children]
        for owner in {each.owner for each in (state, *children)}:
            is_ended = self._begun_zxids.get(owner, zxid + 1) <= zxid
            require(not is_ended, f"38: {path} shows a znode of session {owner} after its end")
        if self._begun_zxids:
            self._met(38)

    def check_write(self, request: Request, zxid: int, error: int, body: bytes) -> None:
        if request.opcode == OpCode.CLOSE_SESSION and self._world.plan.has_local_sessions:
            return  # it may have ended without a write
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
