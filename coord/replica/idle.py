"""An idle replica: its clients only ping, and nothing is written. It wakes as seldom as it may.

Rules:

1. A replica is idle when it has had no work for `election_ms`. Any work ends that at once.
2. An idle replica has no timer of its own in the ordinary course. It ticks, and reports, when the
   leader's heartbeat is sent or comes.
3. The report of an idle replica says how long it can go without a heartbeat: two fifths of
   `election_ms` and of its lease at most, so both outlast a heartbeat that is late.
4. The leader stretches the interval of its heartbeats to what it and every linked replica allow.
   A replica that has not said so allows nothing: it catches up, or runs an older release.

Followers wait no longer for a silent leader than ever, so fail-over takes no longer.
"""

from coord.consensus.node import Node
from coord.consensus.settings import IDLE_HEARTBEATS, NodeSettings
from coord.replica.clients import Clients
from coord.replica.links import Links


class Idleness:
    """Whether one replica is idle, and how often the ensemble's heartbeats come then."""

    def __init__(self, settings: NodeSettings, node: Node, clients: Clients, links: Links) -> None:
        self._settings = settings
        self._node = node
        self._clients = clients
        self._links = links
        longest_ms = min(settings.election_ms, clients.lease.window_ms) * 2 // 5
        heartbeat_ms = settings.heartbeat_ms
        self.interval_ms = max(heartbeat_ms, min(IDLE_HEARTBEATS * heartbeat_ms, longest_ms))
        """So long this replica can go without a heartbeat while it is idle (rule 3)."""
        self.is_idle = False
        self._worked_ms = 0
        self._index = 0
        """Where the log ended at the last look."""
        self._deadline_ms = 0
        """The node's deadline at the last look: each heartbeat moves it."""
        self._allowed_ms: dict[int, int] = {}
        """Leader: what the newest report of each replica allows."""

    @property
    def had_heartbeat(self) -> bool:
        """Whether a heartbeat was sent, or has come, since the last look (rule 2)."""
        return self._node.deadline_ms != self._deadline_ms

    @property
    def allowed_ms(self) -> int:
        """What this replica's report allows (rule 3)."""
        return self.interval_ms if self.is_idle else 0

    def reported(self, peer: int, allowed_ms: int) -> None:
        """A report has come."""
        self._allowed_ms[peer] = allowed_ms

    def link_changed(self, peer: int) -> None:
        """A link has come or gone: that is work, and the peer may be another process now."""
        self._allowed_ms.pop(peer, None)
        self._worked_ms = self._clients.now_ms

    def look(self, now_ms: int) -> None:
        """Judge at the end of a round (rule 1), and set the pace of the heartbeats (rule 4)."""
        node, was_idle = self._node, self.is_idle
        if self._has_work(now_ms):
            self._worked_ms, self._index = now_ms, node.last_index
        self.is_idle = now_ms - self._worked_ms >= self._settings.election_ms
        if self.is_idle or was_idle:
            interval_ms = self.allowed_ms
            for peer in self._links.ready:
                interval_ms = min(interval_ms, self._allowed_ms.get(peer, 0))
            node.pace(max(interval_ms, self._settings.heartbeat_ms))
            self._deadline_ms = node.deadline_ms

    def _has_work(self, now_ms: int) -> bool:
        node, clients = self._node, self._clients
        if clients.asked_ms == now_ms or node.last_index != self._index or not node.is_idle:
            return True
        waits = clients.origin.pending or clients.admission.waiting or clients.back_pressure.waiting
        return bool(waits) or not clients.lease.holds(now_ms)
