"""Collects the labels of all holders and waiters, for the searches of Locks and Sessions.

A *label* is the data with which a client has joined a queue, as in `zk.lock(path, b"blue")`.
"""

from collections.abc import Generator, Sequence
from typing import Final, NamedTuple

from coord.base.wire.locks.leases import alive_beside
from coord.base.wire.locks.stored_names import contender, is_kazoos_permit
from coord.core.console.clients import Roster
from coord.core.console.contenders import may_be_semaphore, semaphore_of
from coord.core.console.lock_counts import QueueReader
from coord.core.console.lock_folders import DATA_BYTES_MAX
from coord.core.console.scans import scan
from coord.core.console.tree import VisibleTree, text_of
from coord.core.replica.replica import Replica
from coord.core.state import record as znode
from coord.core.state.paths import ROOT, child_of
from coord.core.state.store import Store

LABELS_AT_ONCE: Final = 200
_ALIVE: Final = alive_beside("term-").encode()


class Label(NamedTuple):
    """The label of one holder or waiter."""

    queue: bytes
    """The path of its lock, election, semaphore or lease."""
    session: int
    text: str
    """As `searchable` returns it."""
    znodes: tuple[bytes, ...]
    """The znodes that give the text and the session."""

    def is_visible(self, tree: VisibleTree) -> bool:
        """Whether a visitor may read it."""
        return all(map(tree.readable, self.znodes))


class SearchIndex(NamedTuple):
    """What the searches look through, apart from paths. Nothing here is filtered by access."""

    roster: Roster
    labels: list[Label]


def searchable(text: str) -> str:
    """Return a text in lower case, and with plain single spaces, as a browser shows it."""
    return " ".join(text.lower().split())


def find_labels(replica: Replica, reader: QueueReader) -> Generator[None, None, list[Label]]:
    """Read the labels in all ephemeral znodes of queues, and in the terms of leases."""
    store = reader.store
    labels = []
    leases = set(reader.dates.leases.paths)

    def visit(owner: int, paths: Sequence[bytes]) -> None:
        for path in paths:
            parent, _, name = path.rpartition(b"/")
            parent = parent or ROOT
            is_queued = is_kazoos_permit(name) or (name[-10:].isdigit() and contender(name))
            if name.startswith(_ALIVE):
                leases.add(parent)
            elif is_queued and (record := store.get(path)):
                queue = (may_be_semaphore(parent) and semaphore_of(store, parent)) or parent
                text = searchable(text_of(znode.data_of(record, DATA_BYTES_MAX)))
                labels.append(Label(queue, owner, text, (path,)))

    yield from scan(replica, visit)
    for path in leases:
        queue = yield from reader.read(path)
        for name, term in queue.terms.items():
            labels.append(_of_term(store, queue.path, name, term.holder))
        yield
    return labels


def _of_term(store: Store, lease: bytes, name: str, holder: bytes) -> Label:
    text = searchable(text_of(holder[:DATA_BYTES_MAX]))
    term, alive = (child_of(lease, each.encode()) for each in (name, alive_beside(name)))
    if (record := store.get(alive)) is None:
        return Label(lease, 0, text, (term,))
    return Label(lease, znode.owner_of(record), text, (term, alive))
