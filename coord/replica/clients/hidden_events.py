"""Disconnects a client from which an ACL has hidden a watch event, so that it catches up.

A holder that reconnects loses its lock unless it may read its znode. So the replica waits until:

1. another session has deleted an ephemeral znode of the client, which may have lost a hold; or
2. the client may read where its one-shot watch was used up, and also its own children there.
   If the znode that it knew is gone, the nearest ancestor decides, which a waiter lists next.
"""

from collections.abc import Iterator
from itertools import chain, islice
from typing import Final

from coord.operations.machine import StateMachine
from coord.replica.clients.connections import Connection
from coord.state.paths import parent_of
from coord.state.permissions import may_read
from coord.state.record import acl_of
from coord.state.sessions import path_in

SCAN_EVERY_MS: Final = 250
LOOKUPS_PER_TICK: Final = 200
GRACE_MS: Final = 3000
"""The delay of rule 2, because an operator reopens a subtree one znode at a time."""
MISSED: Final = "an ACL has hidden a watch event from it; it catches up when it reconnects"


class HiddenEvents:
    """Finds the clients of one replica that must catch up."""

    def __init__(self) -> None:
        self.due_ms: dict[Connection, int] = {}
        self._scan: Iterator[bytes] = iter(())
        self._now_ms = self._next_scan_ms = 0

    def tick(self, connections: set[Connection], machine: StateMachine, now_ms: int) -> None:
        """Disconnect the clients that are due, and go on with the scan for rule 2."""
        self._now_ms = now_ms
        for connection in [each for each, due_ms in self.due_ms.items() if due_ms <= now_ms]:
            del self.due_ms[connection]
            connection.catch_up()
            if connection.has_missed and not connection.ending:
                connection.finish(MISSED)
        if now_ms >= self._next_scan_ms and next(self._scan, None) is None:
            self._next_scan_ms = now_ms + SCAN_EVERY_MS
            checks = [self._check(each, machine) for each in connections if each.lost_watches]
            self._scan = chain(*checks)
        list(islice(self._scan, LOOKUPS_PER_TICK))

    def _check(self, connection: Connection, machine: StateMachine) -> Iterator[bytes]:
        """Apply rule 2, and yield for each look-up."""
        if connection.ending:  # a snapshot may have replaced the machine, too
            return
        who, lookup = connection.identities, machine.store.get
        rows = machine.session_table.ephemerals_left(connection.session_id)
        own = [path_in(row) for _, row in islice(rows, LOOKUPS_PER_TICK)]
        closed = {parent_of(p) for p in own if (it := lookup(p)) and not may_read(acl_of(it), who)}
        yield from own
        for watched, has_existed in list(connection.lost_watches.items()):
            path = watched
            while not (connection.ending or connection in self.due_ms):
                record = lookup(path)
                if record and may_read(acl_of(record), who) and watched not in closed:
                    self.due_ms[connection] = self._now_ms + GRACE_MS
                yield path
                if record or not has_existed:
                    break
                path = parent_of(path)
