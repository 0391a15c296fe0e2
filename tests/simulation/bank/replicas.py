"""Known bugs of the replica: in sessions, watches, ACLs, links and exactly-once writes.

Many bugs patch the replica's own code, which therefore must not run compiled. The others change the
replica's input, its output, or the effects of consensus to what the bug would have produced.
"""

from collections.abc import Callable, Iterator
from struct import Struct, unpack_from

import attrs
import pytest

from coord.base.wire.numbers import EventType, OpCode, Permission
from coord.core.consensus.effects import Effects
from coord.core.consensus.log import EntryKind
from coord.core.consensus.node import Node
from coord.core.operations import batch, sessions
from coord.core.operations.machine import StateMachine
from coord.core.operations.sessions import Internal
from coord.core.operations.table import APPLIES
from coord.core.replica.clients import outbox as outbox_module
from coord.core.replica.clients.admission import _refuse_as_expired
from coord.core.replica.clients.connections import InFlightRequest
from coord.core.replica.clients.replies import Replies
from coord.core.replica.clients.session_endings import Endings
from coord.core.replica.peers.links import RollbackDetector
from coord.core.replica.session_expiry import SessionExpiry
from tests.simulation.pipe import ClientPipe
from tests.simulation.replica_process import ReplicaProcess

_BUNDLE = Struct(">BIQII")
_ATTACHMENT = Struct(">I")


def _change_effects(
    patch: pytest.MonkeyPatch, change: Callable[[ReplicaProcess, Effects], Effects]
) -> None:
    """Pass all effects of consensus through `change` before the replica carries them out."""
    kept = ReplicaProcess.__init__

    def initialise(life: ReplicaProcess, host: object) -> None:
        kept(life, host)
        take_effects = life.node.take_effects
        life.node.take_effects = lambda: change(life, take_effects())  # type: ignore[method-assign]

    patch.setattr(ReplicaProcess, "__init__", initialise)


def _rewrite_entries(patch: pytest.MonkeyPatch, rewrite) -> None:  # type: ignore[no-untyped-def]
    """Make every replica apply `rewrite(machine, payload)` for each entry of operations."""

    def change(life: ReplicaProcess, effects: Effects) -> Effects:
        # Each entry's rewrite depends on the state of the machine before it.
        entries = tuple(
            attrs.evolve(entry, payload=rewrite(life.clients.machine, entry.payload))
            if entry.kind == EntryKind.OPERATIONS
            else entry
            for entry in effects.apply
        )
        if entries:
            effects.apply = entries
        return effects

    _change_effects(patch, change)


def a_batch_is_applied_twice(patch: pytest.MonkeyPatch) -> None:
    """Bug: writes that a replica resends are not recognized as duplicates, and apply again."""

    def rewrite(machine: StateMachine, payload: bytes) -> bytes:
        changed = bytearray(payload)
        for bundle in batch.bundles_of(payload):
            start, last = machine.origin(bundle.replica)
            if bundle.start == start and bundle.first <= last:
                _BUNDLE.pack_into(
                    changed, bundle.at - _BUNDLE.size,
                    bundle.replica, start, last + 1, bundle.size, bundle.end - bundle.at,
                )  # fmt: skip
        return bytes(changed)

    _rewrite_entries(patch, rewrite)


def _operations(payload: bytes, bundle: batch.Bundle) -> Iterator[batch.Operation]:
    end = bundle.at
    while end < bundle.end:
        operation = batch.operation_at(payload, end)
        end = operation[-1]
        yield operation


def a_write_under_an_old_attachment_is_applied(patch: pytest.MonkeyPatch) -> None:
    def rewrite(machine: StateMachine, payload: bytes) -> bytes:
        changed = bytearray(payload)
        for bundle in batch.bundles_of(payload):
            for session, _attachment, identities, opcode, at, _ in _operations(payload, bundle):
                known = machine.session(session)
                if known is not None and opcode not in Internal.__members__.values():
                    head_at = at - 4 - len(identities) - 2 - _ATTACHMENT.size
                    _ATTACHMENT.pack_into(changed, head_at, known.attachment)
        return bytes(changed)

    _rewrite_entries(patch, rewrite)


def an_expiry_ends_whatever_attachment_there_is(patch: pytest.MonkeyPatch) -> None:
    def rewrite(machine: StateMachine, payload: bytes) -> bytes:
        changed = bytearray(payload)
        for bundle in batch.bundles_of(payload):
            for *_, opcode, at, _ in _operations(payload, bundle):
                if opcode == Internal.EXPIRE:
                    known = machine.session(unpack_from(">q", payload, at)[0])
                    if known is not None:
                        _ATTACHMENT.pack_into(changed, at + 8, known.attachment)
        return bytes(changed)

    _rewrite_entries(patch, rewrite)


def who_comes_back_gets_no_new_time(patch: pytest.MonkeyPatch) -> None:
    """Bug: resuming a session does not restart its timeout. Only later activity does."""
    kept = SessionExpiry.attached

    def attached(
        expiry: SessionExpiry, session: int, timeout_ms: int, now_ms: int, index: int
    ) -> None:
        if session not in expiry:
            kept(expiry, session, timeout_ms, now_ms, index)

    patch.setattr(SessionExpiry, "attached", attached)


def a_leader_takes_its_own_pause_for_silence(patch: pytest.MonkeyPatch) -> None:
    """Bug: after its own pause, a leader expires the sessions that it could not renew meanwhile."""
    patch.setattr(SessionExpiry, "was_away", lambda *_arguments, **_named: None)


def a_deposed_leader_gives_leases(patch: pytest.MonkeyPatch) -> None:
    """Bug: a deposed leader keeps renewing leases.

    A lease allows a replica to answer pings. So the followers answer pings for sessions that the
    new leader has expired.
    """
    patch.setattr(Node, "contact_ms", property(lambda node: node._state.now_ms))


def a_watch_event_after_the_reply(patch: pytest.MonkeyPatch) -> None:
    def replies(_pipe: ClientPipe, frames: list[bytes]) -> list[bytes]:
        events = [frame for frame in frames if unpack_from(">i", frame, 4)[0] == -1]
        return [frame for frame in frames if frame not in events] + events

    patch.setattr(ClientPipe, "replies", replies)


def a_watch_event_is_dropped(patch: pytest.MonkeyPatch) -> None:
    def replies(pipe: ClientPipe, frames: list[bytes]) -> list[bytes]:
        is_event = [unpack_from(">i", frame, 4)[0] == -1 for frame in frames]
        if len(frames) < 8:
            return frames
        return [frame for frame, drop in zip(frames, is_event, strict=True) if not drop]

    patch.setattr(ClientPipe, "replies", replies)


def watches_set_again_from_now_on(patch: pytest.MonkeyPatch) -> None:
    """Bug: setWatches compares with the replica's own zxid, not with the one in the request."""

    kept = ClientPipe.receive

    def receive(pipe: ClientPipe, data: bytes) -> None:
        if len(data) > 20 and unpack_from(">i", data, 8)[0] == OpCode.SET_WATCHES:
            data = data[:12] + pipe.process.clients.machine.zxid.to_bytes(8) + data[20:]
        kept(pipe, data)

    patch.setattr(ClientPipe, "receive", receive)


def a_snapshot_installed_under_live_watches(patch: pytest.MonkeyPatch) -> None:
    """Bug: a replica keeps its clients' connections and watches when it installs a snapshot."""
    install = ReplicaProcess.install

    def hide(life: ReplicaProcess, effects: Effects) -> Effects:
        if effects.install is not None:
            life.hidden = life.clients.connections
            life.clients.connections = {}
        return effects

    def install_blind(life: ReplicaProcess) -> StateMachine:
        # A replica that only reloads its own state has hidden no connections.
        life.clients.connections = life.__dict__.pop("hidden", life.clients.connections)
        return install(life)

    _change_effects(patch, hide)
    patch.setattr(ReplicaProcess, "install", install_blind)


def watch_events_for_who_may_not_read(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(outbox_module, "may_read", lambda acl, identities: True)


def a_childs_acl_says_who_hears_of_its_parent(patch: pytest.MonkeyPatch) -> None:
    """Bug: the child's ACL, not the parent's, decides who gets the parent's "children changed"."""
    kept = Replies.changed
    acls: dict[Replies, bytes] = {}

    def changed(replies: Replies, event: int, path: bytes, zxid: int, acl: bytes) -> None:
        if event != EventType.NODE_CHILDREN_CHANGED:
            acls[replies] = acl
        kept(replies, event, path, zxid, acls[replies])

    patch.setattr(Replies, "changed", changed)


def who_may_write_may_change_the_acl(patch: pytest.MonkeyPatch) -> None:
    apply, _needs, layout = APPLIES[OpCode.SET_ACL]
    patch.setitem(APPLIES, OpCode.SET_ACL, (apply, int(Permission.WRITE), layout))


def a_hello_counts_that_was_overtaken(patch: pytest.MonkeyPatch) -> None:
    """Bug: a healthy replica is refused as if its disk had been rolled back.

    Its Hello, the first message of a new link, reports the state of its disk. That state looks too
    old if newer messages on another link have overtaken the Hello.
    """
    patch.setattr(RollbackDetector, "doubt", lambda *_args: False)


def the_end_of_a_session_is_seen_in_slices(patch: pytest.MonkeyPatch) -> None:
    """Bug of release 0.3: reads see an ended session's ephemeral znodes partly deleted."""
    patch.setattr(Endings, "touches", lambda *_args: False)
    patch.setattr(Endings, "is_watching", lambda *_args: False)


def expired_is_said_before_the_sweep(patch: pytest.MonkeyPatch) -> None:
    """Bug of release 0.3: a client gets "expired" before its ephemeral znodes are deleted."""
    hold = Endings.hold

    def answer(endings: Endings, session: int, request: InFlightRequest, error: int) -> None:
        if request.opcode == Internal.ATTACH:
            _refuse_as_expired(request.connection)
        else:
            hold(endings, session, request, error)

    patch.setattr(Endings, "hold", answer)


def a_write_meets_what_a_sweep_has_left(patch: pytest.MonkeyPatch) -> None:
    """Bug of release 0.3: a write sees the remaining ephemeral znodes of an ended session."""
    patch.setattr(Endings, "must_wait", lambda *_args: False)
    patch.setattr(sessions, "write_touches", lambda *_args: False)
