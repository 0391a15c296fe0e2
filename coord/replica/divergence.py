"""A replica whose state is not what the others have: how it is found out, and how it comes back.

Every report tells the leader the digest of its sender's state; the leader knows its own after each
of the last entries. A state that went wrong stays wrong, so the newest comparison counts.

Rules of the comparison:

D1. The leader is outvoted, and reloads its own state, when more replicas differ from it than agree
    with it (itself included). One replica alone cannot tell the leader that it is wrong.
D2. Otherwise those who differ are told so, and reload.
D3. Nobody is judged before all who are in contact were compared after the entry at which somebody
    differed first, or a while has passed: a wrong leader would hand out its state to the first one,
    and be confirmed by it.

A replica that reloads, for this or because its tree is damaged, has a log that is whole, so it goes
on to vote, to store and to acknowledge. But it serves nobody, applies nothing, flushes nothing and
stands in no election; it asks the leader for a tree, again and again. Rules of that:

D4. Trusted again is only a tree that came whole, of which the log holds the entry it stands at and
    all after it, that entry committed and durable: then the log names the new tree, and what
    follows that entry is applied to it. The log itself is not touched, nor what was promised.
D5. A log that does not reach up to the tree may take it as any replica does that is far behind:
    `Node.snapshot_received` decides.
"""

from collections.abc import Set as AbstractSet
from typing import Final

from coord.consensus.effects import InstalledSnapshot
from coord.consensus.node import Node
from coord.replica.links import Links
from coord.replica.messages import TreeRequest, encode
from coord.replica.transfers import SnapshotStore

WAIT_MS: Final = 2000
"""So long at the most; reports come every 100 ms."""


class StateDiffersError(Exception):
    """This replica's state differs from the ensemble's, and must not be served."""


class DivergenceCheck:
    """What a leader has compared in its term."""

    def __init__(self) -> None:
        self._agreed: dict[int, int] = {}
        """Replica -> the newest entry after which its state was the leader's."""
        self._differs: dict[int, int] = {}
        """Replica -> the entry after which it was first seen not to be."""
        self._since_ms = -1
        """Since when somebody differs; -1: nobody does."""
        self.wrong: dict[int, int] = {}
        """Those of `_differs` who were found to be wrong, the leader being right."""

    def compared(self, replica: int, index: int, *, agrees: bool) -> None:
        """The states of a replica and of the leader after an entry were compared."""
        if agrees:
            self._agreed[replica] = index
            self._differs.pop(replica, None)
        else:
            self._differs.setdefault(replica, index)

    def forget(self, replica: int) -> None:
        """A replica has another state now, or none."""
        for known in (self._agreed, self._differs, self.wrong):
            known.pop(replica, None)

    def judge(self, in_contact: AbstractSet[int], now_ms: int) -> int:
        """Find out who is wrong, of the other replicas that have a state, and the leader.

        Returns the entry after which it is the leader, 0 when it is not.
        """
        differ = {replica: at for replica, at in self._differs.items() if replica in in_contact}
        if not differ:
            self._since_ms = -1
            self.wrong.clear()
            return 0
        if self._since_ms < 0:
            self._since_ms = now_ms
        first = min(differ.values())
        others = in_contact - differ.keys()
        agree = {replica for replica in others if self._agreed.get(replica, 0) >= first}
        if others - agree and now_ms - self._since_ms < WAIT_MS:
            return 0
        if len(differ) > len(agree) + 1:
            return first
        self.wrong = differ
        return 0


ASK_EVERY_MS: Final = 500
"""Between two requests; the leader may have to flush first."""


class Reload:
    """One replica's reload, needed or not."""

    def __init__(self, node: Node, links: Links, trees: SnapshotStore, *, is_needed: bool) -> None:
        self._node = node
        self._links = links
        self._trees = trees
        self.is_needed = is_needed
        self._received: InstalledSnapshot | None = None
        self._asked_ms = -ASK_EVERY_MS
        if is_needed:
            node.abstain(abstains=True)

    def end(self) -> None:
        """A trusted state is in place."""
        self.is_needed = False
        self._received = None
        self._node.abstain(abstains=False)

    def tick(self, now_ms: int, leader: int, *, is_receiving: bool) -> InstalledSnapshot | None:
        """Ask the leader (0: there is none); the tree that is to be trusted now, or None."""
        received = self._received
        if received is not None:
            if self._node.has_stored(received):
                return received
            if not self._node.holds(received):
                self._discard(received)  # the log has changed
            return None
        is_due = now_ms - self._asked_ms >= ASK_EVERY_MS
        if leader and is_due and not is_receiving:
            self._asked_ms = now_ms
            self._links.send(leader, encode(TreeRequest(self._node.base_index)))
        return None

    def snapshot_received(self, snapshot: InstalledSnapshot) -> None:
        """Keep a complete snapshot for the reload (D4), or leave it to consensus (D5)."""
        if not (self.is_needed and self._node.holds(snapshot)):
            self._node.snapshot_received(snapshot)
            return
        if self._received is not None:
            self._discard(self._received)
        self._received = snapshot

    def _discard(self, snapshot: InstalledSnapshot) -> None:
        self._received = None
        self._trees.discard(snapshot.name)
