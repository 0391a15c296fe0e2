"""Checks that one client's one-shot watches fire in order, for the right change, and only once.

That includes the events of setWatches after a reconnect (invariants 25 to 28 of `history`).
"""

from collections import Counter

from coord.base.wire.connection import Notification
from coord.base.wire.numbers import EventType, Permission
from coord.base.wire.records import Acl, Id
from tests.simulation.invariant_table import exercised
from tests.simulation.invariants import Violation, require
from tests.simulation.model import Model, ZnodeState, parent_of, permits

CREATED = int(EventType.NODE_CREATED)
DELETED = int(EventType.NODE_DELETED)
CHANGED = int(EventType.NODE_DATA_CHANGED)
CHILDREN = int(EventType.NODE_CHILDREN_CHANGED)
HEARD = {
    "data": frozenset({CREATED, DELETED, CHANGED}),
    "exist": frozenset({CREATED, DELETED, CHANGED}),
    "child": frozenset({DELETED, CHILDREN}),
}
"""The events that fire each kind of watch. "exist" is a data watch on a znode that was missing."""
CAUGHT_UP = -1


class ClientWatches:
    """Tracks the watches that one client has set, and checks its events against the model."""

    def __init__(self, model: Model, who: frozenset[Id], counts: Counter[str]) -> None:
        self._model = model
        self._who = who
        self._counts = counts
        self.set: dict[tuple[str, str], int] = {}
        """Maps each watch, as (kind, path), to the zxid after which a change must fire it."""
        self._caught_up: list[tuple[str, int]] = []
        self._is_restoring = False
        self._used_up: set[tuple[str, str]] = set()
        """The watches whose events an ACL has hidden on this connection.

        Each may still fire late.
        """
        self.may_be_silent = False
        """True while the session closes: a watch that has lost its grant may then drop events."""

    def add(self, kind: str, path: str, zxid: int) -> None:
        """Record a watch that a read has set. It must fire for the first change after `zxid`."""
        if kind == "exist" and ("data", path) in self.set:
            kind = "data"  # one table entry at the replica: both are data watches
        if kind == "data":
            self.set.pop(("exist", path), None)
        self.set.setdefault((kind, path), zxid)

    def told(self, event: Notification, seen_zxid: int) -> None:
        path = event.event.path or ""
        its_type = event.event.event_type
        if event.zxid == CAUGHT_UP:
            if self._is_restoring:
                self._caught_up.append((path, its_type))
            else:
                self._told_late(path, its_type, seen_zxid)
            return
        self.check_told(event.zxid - 1)
        self._end_used_up(path, its_type)
        heard = [
            (kind, self._model.first_trigger(path, since, HEARD[kind]))
            for (kind, where), since in self.set.items()
            if where == path and its_type in HEARD[kind]
        ]
        readable = [(kind, due) for kind, due in heard if due is None or self._may_know(due.acl)]
        require(bool(readable), f"27: {path} was told ({its_type}), but is not watched or readable")
        for kind, due in readable:
            same = due is not None and (due.zxid, due.event) == (event.zxid, its_type)
            require(same, f"26: {path} was told as {event}, not {due}")
            del self.set[kind, path]
            self._counts[exercised(26)] += 1
            self._counts[exercised(27)] += 1

    def _told_late(self, path: str, event: int, seen_zxid: int) -> None:
        """Check the late event of a watch whose original event an ACL hid (invariant 27).

        The client must have been allowed to read the znode (if missing, its nearest ancestor) at
        some zxid from `seen_zxid` on.
        """
        zxids = range(seen_zxid, self._model.zxid + 1)
        states = [self._model.at(path, zxid) for zxid in zxids if self._may_look(path, zxid)]
        kinds = [kind for kind in HEARD if any(_missed(kind, each, -1) == event for each in states)]
        require(bool(kinds), f"27: {path} was told late ({event}), but is unreadable or otherwise")
        if not any((kind, path) in self._used_up for kind in kinds):
            # The hidden event is not in `_used_up` yet if no reply has come since.
            hidden = [kind for kind in kinds if self._is_hidden(kind, path)]
            require(bool(hidden), f"27: {path} was told late ({event}), but no watch was used up")
            del self.set[hidden[0], path]
        self._end_used_up(path, event)
        self._counts["watch fired late"] += 1

    def _may_look(self, path: str, zxid: int) -> bool:
        """Whether the client may read `path` at `zxid`, or, if missing, its nearest ancestor."""
        while not self._model.at(path, zxid).exists and path != "/":
            path = parent_of(path)
        return self._may_know(self._model.at(path, zxid).acl)

    def _is_hidden(self, kind: str, path: str) -> bool:
        since = self.set.get((kind, path))
        due = None if since is None else self._model.first_trigger(path, since, HEARD[kind])
        return due is not None and not self._may_know(due.acl)

    def _end_used_up(self, path: str, event: int) -> None:
        self._used_up -= {(kind, path) for kind in HEARD if event in HEARD[kind]}

    def check_told(self, zxid: int) -> None:
        """Check that the client got the event of each watched change up to `zxid` (invariant 25).

        A watch may end without an event if the client may not read the znode, or while
        `may_be_silent` is set.
        """
        for (kind, path), since in list(self.set.items()):
            due = self._model.first_trigger(path, since, HEARD[kind])
            if due is None:
                continue
            self._counts[exercised(25)] += 1
            if due.zxid > zxid:
                continue
            if self._may_know(due.acl) and not self.may_be_silent:
                raise Violation(f"25: a client knows of {zxid}, but {path} {due} was not told")
            del self.set[kind, path]
            self._used_up.add((kind, path))
            self._counts["watch ended in silence"] += 1

    def _may_know(self, acl: tuple[Acl, ...]) -> bool:
        return permits(acl, self._who, Permission.READ)

    # --------------------------------------------------------------------------- reconnects

    def to_set_again(self) -> dict[str, tuple[str, ...]]:
        """The watched paths, by kind of watch, for setWatches on a new connection."""
        self._is_restoring = bool(self.set)
        return {kind: tuple(path for each, path in self.set if each == kind) for kind in HEARD}

    def lost(self) -> None:
        """After a connection ends, forget its setWatches events, and those that an ACL hid."""
        self._caught_up.clear()
        self._used_up.clear()
        self.may_be_silent = False

    def set_again(self, since: int, zxid: int) -> None:
        """Check that a setWatches has sent the events that the client missed while disconnected.

        The request gave `since` as the client's last zxid, and was answered at `zxid`. No event is
        due for a znode that the client may not read.
        """
        told = self._caught_up
        self._caught_up = []
        self._is_restoring = False
        due: list[tuple[str, int]] = []
        for kind, path in list(self.set):
            state = self._model.at(path, zxid)
            event = _missed(kind, state, since)
            if event:
                if self._may_know(state.acl):
                    due.append((path, event))
                else:
                    self._used_up.add((kind, path))
                del self.set[kind, path]
                self._counts[exercised(28)] += 1
            else:
                self.set[kind, path] = zxid
        require(sorted(told) == sorted(due), f"28: setWatches told {told}, not {due}")

    def check_nothing_caught_up(self) -> None:
        """Check that no other reply comes between the events of a setWatches and its own reply."""
        require(not self._caught_up, f"27: nobody asked for {self._caught_up}")


def _missed(kind: str, state: ZnodeState, since: int) -> int:
    """Return the event that setWatches must send for a watch, by ZooKeeper's rules; 0 for none."""
    if kind == "exist":
        return CREATED if state.exists else 0
    if not state.exists:
        return DELETED
    if kind == "data":
        return CHANGED if state.mzxid > since else 0
    return CHILDREN if state.pzxid > since else 0
