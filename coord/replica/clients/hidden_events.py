"""Disconnects a client from which an ACL has hidden a watch event, so that it catches up.

Doing so at once would cost a healthy holder its lock, because it could not read its znode again.
So the replica waits until one of these is true:

1. Another session has deleted an ephemeral znode of the client, which may have lost a hold.
2. The client may read where a hidden event has used up its one-shot watch. If that znode is gone,
   the nearest ancestor decides, because a waiter will list it next.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Final

from coord.replica.clients.connections import Connection
from coord.state.paths import parent_of
from coord.state.permissions import may_read
from coord.state.record import acl_of
from coord.state.store import Store

SCAN_EVERY_MS: Final = 250
LOOKUPS_PER_TICK: Final = 200
MISSED: Final = "an ACL has hidden a watch event from it; it catches up when it reconnects"


class HiddenEvents:
    """Finds the clients of one replica that must catch up."""

    def __init__(self) -> None:
        self.unlocked: set[Connection] = set()
        """The clients of which another session has deleted a znode since the last tick."""
        self._scan: Iterator[bytes] = iter(())
        self._next_scan_ms = 0

    def tick(self, connections: set[Connection], store: Store, now_ms: int) -> None:
        """Apply rule 1, and go on with the scan for rule 2."""
        while self.unlocked:
            connection = self.unlocked.pop()
            connection.catch_up()
            if connection.has_missed and not connection.ending:
                connection.finish(MISSED)
        if now_ms >= self._next_scan_ms and next(self._scan, None) is None:
            self._next_scan_ms = now_ms + SCAN_EVERY_MS
            self._scan = _scan([each for each in connections if each.lost_watches], store)
        list(islice(self._scan, LOOKUPS_PER_TICK))


def _scan(connections: list[Connection], store: Store) -> Iterator[bytes]:
    """Apply rule 2, and yield after each look-up."""
    for connection in connections:
        for watched, identities in list(connection.lost_watches.items()):
            path, record = watched, None
            while record is None and not connection.ending:
                if (record := store.get(path)) is None:
                    path = parent_of(path)
                elif may_read(acl_of(record), identities or connection.identities):
                    connection.finish(MISSED)
                yield path
