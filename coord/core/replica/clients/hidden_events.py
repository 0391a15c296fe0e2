"""Lets a client catch up after an ACL has hidden a watch event from it.

A hidden event uses up a one-shot watch, for which the client still waits: the watch is *lost*.

1. If another session deletes an ephemeral znode of the client, and an ACL silences, or has used up,
   the client's watch on that znode or on its parent, the replica disconnects the client. A holder
   would otherwise go on beside its successor.
2. A lost watch fires late, with the event that setWatches would send now. It fires once ACLs and
   grants have let the client read there, and its own children there, for `GRACE_MS`: a holder that
   wakes loses its lock unless it may read its znode. If the znode that the client knew is gone, the
   ACL of the nearest ancestor decides, because a waiter lists that next.
3. A lost watch ends when the client removes it, or gets another event that fires it. A new watch on
   the same path does not end it, because another part of the program may have set that one.
4. If a client has lost more watches than the replica remembers, the replica disconnects the client
   where rule 2 would fire, and at each deletion of rule 1. None of its lost watches ends before.
"""

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final, Protocol

from coord.base.wire.frames import encode_notification
from coord.base.wire.numbers import EventType, WatcherType
from coord.core.operations.context import Caller, ForeignDelete
from coord.core.operations.grant_checks import right_to_watch, rights_of
from coord.core.operations.machine import StateMachine
from coord.core.state.paths import parent_of
from coord.core.state.permissions import may_read
from coord.core.state.record import acl_of
from coord.core.state.watches import NAMED_BY, TRIGGERED_BY, WATCH_BYTES, WatchKind, WatchTable

SCAN_EVERY_MS: Final = 250
LOOKUPS_PER_TICK: Final = 200
GRACE_MS: Final = 3000
"""The delay of rule 2, because an operator reopens a subtree one znode at a time."""
LOST_WATCHES_BYTES_MAX: Final = 256 << 10
"""The limit of rule 4: about 1,000 watches of one connection."""
MISSED: Final = "an ACL has hidden a watch event from it; it catches up when it reconnects"
_NO_ZXID: Final = -1

# Plain numbers: compiled code compares them without a look-up.
_CREATED: Final = int(EventType.NODE_CREATED)
_DELETED: Final = int(EventType.NODE_DELETED)
_DATA: Final = int(WatchKind.DATA)
_CHILDREN: Final = int(WatchKind.CHILDREN)


class LostWatch:
    """A data or child watch that a hidden event has used up."""

    def __init__(self, path: bytes, kind: int) -> None:
        self.path = path
        self.kind = kind
        self.awaits_creation = True
        """Whether the client believes that the znode does not exist."""
        self.readable_since_ms: int | None = None

    def late_event(self, *, exists: bool) -> EventType:
        """Return the event that setWatches would send."""
        if not exists:
            return EventType.NODE_DELETED
        if self.kind == _CHILDREN:
            return EventType.NODE_CHILDREN_CHANGED
        return EventType.NODE_CREATED if self.awaits_creation else EventType.NODE_DATA_CHANGED

    def is_due(self, now_ms: int, *, is_readable: bool) -> bool:
        """Note whether the client may read; return whether it could do so for `GRACE_MS`."""
        if not is_readable:
            self.readable_since_ms = None
            return False
        if self.readable_since_ms is None:
            self.readable_since_ms = now_ms
        return now_ms - self.readable_since_ms >= GRACE_MS


class MissedEvents:
    """What ACLs have hidden from one connection."""

    def __init__(self) -> None:
        self.creates_and_deletes = 0
        self.lost_watches: dict[tuple[bytes, int], LostWatch] = {}
        """By path and `WatchKind`."""
        self.has_overflowed = False
        """Whether a lost watch has found no room (rule 4)."""
        self._spent_bytes = 0

    def note_hidden(self, path: bytes, event: int, used_up: int) -> None:
        """Note a hidden event, and the bits of `WatchKind` that it has used up."""
        if event in (_CREATED, _DELETED):
            self.creates_and_deletes += 1
        if used_up & _DATA:
            self._lose(path, event, _DATA)
        if used_up & _CHILDREN:
            self._lose(path, event, _CHILDREN)

    def note_withheld(self, path: bytes, event: int, kind: int) -> None:
        """Note an event that an ACL has kept a setWatches from sending."""
        # A client that logs in last misses a creation at each reconnect: rule 4 would never rest.
        if event != _CREATED or self._spent_bytes < LOST_WATCHES_BYTES_MAX:
            self._lose(path, event, kind)

    def note_sent(self, path: bytes, event: int) -> None:
        """End the lost watches that an event fires at the client (rule 3)."""
        if self.lost_watches:
            self._end(path, TRIGGERED_BY[event])

    def note_removed(self, path: bytes, which: WatcherType) -> None:
        """End the lost watches that a removeWatches names (rule 3)."""
        self._end(path, NAMED_BY[which])

    def has_lost(self, path: bytes, kind: int) -> bool:
        """Return whether the client has lost such a watch on a znode that it knew."""
        watch = self.lost_watches.get((path, kind))
        return watch is not None and not watch.awaits_creation

    def _lose(self, path: bytes, event: int, kind: int) -> None:
        watch = self.lost_watches.get((path, kind))
        if watch is None:
            if self._spent_bytes >= LOST_WATCHES_BYTES_MAX:
                self.has_overflowed = True
                return
            watch = self.lost_watches[path, kind] = LostWatch(path, kind)
            self._spent_bytes += len(path) + WATCH_BYTES
        watch.readable_since_ms = None
        if event != _CREATED:
            watch.awaits_creation = False

    def _end(self, path: bytes, kinds: int) -> None:
        if self.has_overflowed:
            return
        for kind in (_DATA, _CHILDREN):
            if kinds & kind and self.lost_watches.pop((path, kind), None) is not None:
                self._spent_bytes -= len(path) + WATCH_BYTES


class Watcher(Protocol):
    """What the rules need of a `Connection`, whose module imports this one."""

    caller: Caller
    missed: MissedEvents
    session_id: int
    ending: bool

    def catch_up(self) -> int:
        """Take the events that wait in feeds. They may use up or end watches."""

    def write(self, data: bytes, replies: int = 0) -> None:
        """Append bytes to the output."""

    def finish(self, fault: str = "") -> None:
        """Close once everything is sent."""


def disconnect_if_unaware(owner: Watcher, delete: ForeignDelete, watches: WatchTable) -> None:
    """Apply rule 1, after the deletion has triggered its watches."""
    owner.catch_up()
    missed, parent = owner.missed, parent_of(delete.path)
    is_unaware = (
        missed.has_overflowed
        or missed.has_lost(delete.path, _DATA)
        or missed.has_lost(delete.path, _CHILDREN)
        or missed.has_lost(parent, _CHILDREN)
        or _is_silenced(owner, delete.path, delete.acl, watches)
        or _is_silenced(owner, parent, delete.parent_acl, watches)
    )
    if is_unaware and not owner.ending:
        owner.finish(MISSED)


def _is_silenced(client: Watcher, path: bytes, acl: bytes, watches: WatchTable) -> bool:
    caller = client.caller
    return path in watches.kinds_of(caller.watcher) and not may_read(acl, caller.identities)


class HiddenEvents:
    """Fires the lost watches of one replica's clients (rule 2)."""

    def __init__(self) -> None:
        self._scan: Iterator[bytes] = iter(())
        """Yields for each look-up, and so spreads over several ticks."""
        self._now_ms = self._next_scan_ms = 0

    def tick(self, clients: Iterable[Watcher], machine: StateMachine, now_ms: int) -> None:
        """Go on with the scan, or begin the next one."""
        self._now_ms = now_ms
        if now_ms >= self._next_scan_ms and next(self._scan, None) is None:
            self._next_scan_ms = now_ms + SCAN_EVERY_MS
            waiting = [each for each in clients if each.missed.lost_watches]
            self._scan = self._check_all(waiting, machine)
        list(islice(self._scan, LOOKUPS_PER_TICK))

    def _check_all(self, clients: list[Watcher], machine: StateMachine) -> Iterator[bytes]:
        for client in clients:
            for watch in list(client.missed.lost_watches.values()):
                steps = self._check(client, watch, machine)
                # A snapshot that replaces the machine ends the connections too.
                while not client.ending and (path := next(steps, None)) is not None:
                    yield path
                if client.ending:
                    break

    def _check(self, client: Watcher, watch: LostWatch, machine: StateMachine) -> Iterator[bytes]:
        deciding = watch.path
        yield deciding
        while not watch.awaits_creation and machine.store.get(deciding) is None:
            deciding = parent_of(deciding)
            yield deciding
        is_readable = _may_hear(client, watch, deciding, machine)
        if is_readable:
            for own in machine.session_table.ephemerals_near(client.session_id, watch.path):
                yield own
                if parent_of(own) == watch.path and _is_closed(client, own, machine):
                    is_readable = False
                    break
        client.catch_up()
        if watch.is_due(self._now_ms, is_readable=is_readable):
            _fire(client, watch, deciding, machine)


def _may_hear(client: Watcher, watch: LostWatch, deciding: bytes, machine: StateMachine) -> bool:
    """Return whether ACLs and grants allow a late event; `deciding` stands for a deleted znode."""
    record = machine.store.get(watch.path) or machine.store.get(deciding)
    if record is None or not may_read(acl_of(record), client.caller.identities):
        return False
    path, right = right_to_watch(watch.path, watch.kind)
    return machine.access.serves(rights_of(machine.access, client.caller), path, right)


def _is_closed(client: Watcher, path: bytes, machine: StateMachine) -> bool:
    record = machine.store.get(path)
    return record is not None and not may_read(acl_of(record), client.caller.identities)


def _fire(client: Watcher, watch: LostWatch, deciding: bytes, machine: StateMachine) -> None:
    """Send the late event, unless the watch or the right has ended since the check began."""
    is_lost = client.missed.lost_watches.get((watch.path, watch.kind)) is watch
    if not (is_lost and _may_hear(client, watch, deciding, machine)):
        return
    if client.missed.has_overflowed:
        client.finish(MISSED)
        return
    event = watch.late_event(exists=machine.store.get(watch.path) is not None)
    client.write(encode_notification(event, watch.path, _NO_ZXID))
    client.missed.note_sent(watch.path, event)
