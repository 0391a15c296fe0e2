"""The leader-transfer state that outlives a leader: the back-off, and an operator's choice.

The leader sends this record to all replicas whenever it changes, and each replica sends its copy to
a new leader. Nothing is stored on disk, so the record lasts as long as any replica runs.

1. A *failure* doubles the wait before the next automatic hand-over. It is an attempt after which
   the successor does not lead, or the end of that successor's term within SHORT_TERM_S.
2. A term that ends as planned is no failure: by a stop, a removal, an operator's move, or a move
   to a more preferred site.
3. The failures are forgotten when one leader has lasted LONG_TERM_S beyond the end of the wait.
   The wait itself proves nothing, because no hand-over is tried during it.

Each election restarts the timeouts of all sessions. By rule 1, hand-overs that keep recurring soon
leave a term in which the sessions of dead clients expire.
"""

from typing import Any, Final

import attrs

from coord.core.consensus.epochs import owner_of
from coord.core.consensus.node import Node
from coord.core.replica.messages import PlacementRecord, encode
from coord.core.replica.peers.links import Links

STEADY_S: Final = 15
"""How long a voter must be the better leader before a transfer. The first back-off is twice
this."""
WAIT_S_MAX: Final = 900
SHORT_TERM_S: Final = 300
LONG_TERM_S: Final = 600


class PlacementMemory:
    """One replica's copy of the `PlacementRecord`. Only the leader changes it."""

    def __init__(self, node: Node, links: Links, second_ms: int) -> None:
        self._node = node
        self._links = links
        self._second_ms = second_ms
        self.record = PlacementRecord(0, 0, 0, 0, 0, is_manual=False, is_on_trial=False, usual=())
        self.wait_until_ms = 0
        self._term_since_ms = 0
        self._is_suspended = False

    @property
    def is_suspended(self) -> bool:
        """Whether an operator has chosen this replica as the leader."""
        return self._is_suspended or (self.record.is_manual and self._is_successor)

    @property
    def _is_successor(self) -> bool:
        was_asked = self._node.handed_over == self.record.epoch
        return was_asked and self.record.successor == self._node.disk[0]

    def received(self, record: PlacementRecord, now_ms: int) -> None:
        """Keep a peer's copy if it is newer."""
        if (record.epoch, record.version) > (self.record.epoch, self.record.version):
            self.record = record
            self.wait_until_ms = now_ms + record.wait_ms

    def send(self, peer: int, now_ms: int) -> None:
        """Send the record to a peer, unless it is empty."""
        if self.record.epoch and peer in self._links.ready:
            wait_ms = max(0, self.wait_until_ms - now_ms)
            self._links.send(peer, encode(attrs.evolve(self.record, wait_ms=wait_ms)))

    def follow(self, leader: int, now_ms: int) -> None:
        """Send the record to a new leader, which may have lost its own copy in a restart."""
        self._is_suspended = False
        self.send(leader, now_ms)

    def change(self, now_ms: int, **fields: Any) -> None:
        """Change fields of the record, and send it to all peers."""
        version = self.record.version + 1
        self.record = attrs.evolve(self.record, epoch=self._node.epoch, version=version, **fields)
        for peer in list(self._links.ready):
            self.send(peer, now_ms)

    def begin_term(self, now_ms: int) -> None:
        """As a new leader, decide whether the last transfer failed, and update the back-off."""
        record = self.record
        if not 0 < record.epoch < self._node.epoch:
            return
        self._term_since_ms = now_ms
        self._is_suspended = self.is_suspended
        was_automatic = record.successor != 0 and not record.is_manual
        has_succeeded = was_automatic and self._is_successor
        was_short = record.is_on_trial and owner_of(record.epoch) in self._node.membership.voters
        self._conclude(
            now_ms,
            has_failed=was_short or (was_automatic and not has_succeeded),
            is_on_trial=has_succeeded,
        )

    def end_attempt(self, now_ms: int) -> None:
        """Note that the successor has not taken over, and that this replica still leads."""
        record = self.record
        self._conclude(now_ms, has_failed=not record.is_manual, is_on_trial=record.is_on_trial)

    def _conclude(self, now_ms: int, *, has_failed: bool, is_on_trial: bool) -> None:
        back_off_s = self.record.back_off_s
        if has_failed:
            back_off_s = min(2 * (back_off_s or STEADY_S), WAIT_S_MAX)
            self.wait_until_ms = now_ms + back_off_s * self._second_ms
        self.change(
            now_ms, back_off_s=back_off_s, successor=0, is_manual=False, is_on_trial=is_on_trial
        )

    def note_manual_move(self, successor: int, now_ms: int) -> None:
        """Note that an operator has chosen a leader, which may be this one."""
        self.begin_term(now_ms)
        if successor == self._node.disk[0]:
            self._is_suspended = True
        else:
            self.change(now_ms, successor=successor, is_manual=True, is_on_trial=False)

    def note_stop(self, now_ms: int) -> None:
        """Record a planned shutdown, so that it does not count as a failed leader transfer."""
        self.begin_term(now_ms)
        if self.record.is_on_trial or self.record.successor:
            self.change(now_ms, successor=0, is_on_trial=False)

    def age(self, now_ms: int) -> None:
        """End this leader's trial period, and later reset the back-off, as its term goes on."""
        term_s = (now_ms - self._term_since_ms) // self._second_ms
        if self.record.is_on_trial and term_s >= SHORT_TERM_S:
            self.change(now_ms, is_on_trial=False)
        since_wait_s = (now_ms - self.wait_until_ms) // self._second_ms
        if self.record.back_off_s and min(term_s, since_wait_s) >= LONG_TERM_S:
            self.change(now_ms, back_off_s=0)
