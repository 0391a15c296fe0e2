"""Lets an idle replica wake as rarely as possible: its clients only ping, and nothing is written.

Rules:

1. A replica is idle when it has had no work for `election_ms`. Any work ends that at once.
2. An idle replica normally needs no timer of its own. It does its periodic work, and reports to the
   leader, whenever it sends or receives the leader's heartbeat.
3. An idle replica reports how long it can go without a heartbeat: at most two fifths of
   `election_ms` and of its lease (`leases`). So one late heartbeat causes no election and no lost
   lease.
4. The leader stretches its heartbeat interval to what it and every linked replica allow. A replica
   that has not reported this allows no stretching: it is catching up.

Followers wait as long for a silent leader as they always do, so fail-over takes no longer.
"""

from coord.core.consensus.node import Node
from coord.core.consensus.settings import IDLE_HEARTBEATS, NodeSettings
from coord.core.replica.clients.leases import ReplicaLease
from coord.core.replica.peers.links import Links


class Idleness:
    """Whether one replica is idle, and which heartbeat interval the ensemble allows."""

    def __init__(
        self, settings: NodeSettings, node: Node, lease: ReplicaLease, links: Links
    ) -> None:
        self._settings = settings
        self._election_ms = settings.election_ms
        self._node = node
        self._lease = lease
        self._links = links
        longest_ms = min(settings.election_ms, lease.duration_ms) * 2 // 5
        heartbeat_ms = settings.heartbeat_ms
        self.interval_ms = max(heartbeat_ms, min(IDLE_HEARTBEATS * heartbeat_ms, longest_ms))
        """How long this replica can go without a heartbeat while it is idle (rule 3)."""
        self.is_idle = False
        self._worked_ms = 0
        self._index = self._deadline_ms = 0
        """The log's end and the node's deadline after the last round."""
        self._allowed_ms: dict[int, int] = {}
        """At the leader: the interval that each replica's newest report allows."""

    @property
    def had_heartbeat(self) -> bool:
        """Whether a heartbeat, sent or received, has moved the node's deadline (rule 2)."""
        return self._node.deadline_ms != self._deadline_ms

    @property
    def allowed_ms(self) -> int:
        """The interval for this replica's report (rule 3)."""
        return self.interval_ms if self.is_idle else 0

    def reported(self, peer: int, allowed_ms: int) -> None:
        """Take the interval from a peer's report."""
        self._allowed_ms[peer] = allowed_ms

    def link_changed(self, peer: int, now_ms: int) -> None:
        """Count a new or lost link as work; the peer may be another process now."""
        self._allowed_ms.pop(peer, None)
        self._worked_ms = now_ms

    def end_round(self, now_ms: int, *, has_requests: bool) -> None:
        """Decide whether the replica is idle (rule 1), and set the heartbeat interval (rule 4)."""
        node, was_idle = self._node, self.is_idle
        has_work = has_requests or node.last_index != self._index or not node.is_idle
        if has_work or not self._lease.holds(now_ms):
            self._worked_ms, self._index = now_ms, node.last_index
        self.is_idle = now_ms - self._worked_ms >= self._election_ms
        if self.is_idle or was_idle:
            interval_ms = self.allowed_ms
            for peer in self._links.ready:
                interval_ms = min(interval_ms, self._allowed_ms.get(peer, 0))
            node.pace(max(interval_ms, self._settings.heartbeat_ms))
            self._deadline_ms = node.deadline_ms
