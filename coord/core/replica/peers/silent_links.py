"""Finds links that may be dead although their sockets are open.

A proxy or a firewall between two replicas can keep answering TCP after it has lost its far side,
and only silence shows that. The driver replaces a silent link if the peer is running.

1. A replica expects to hear from a peer after sending it something, and from all peers while there
   is no leader. An idle link between two followers costs nothing.
2. After half an election timeout without a byte, the replica sends a Ping. After the other half,
   the link is silent. If a link works in one direction only, the replica that hears nothing
   notices.
3. On a slow network a Ping waits behind long messages (*frames*). So a replica sends Pongs unasked
   while it receives a long frame.
4. A replica that was paused restarts its timers.
5. On a very slow link, heartbeats are late even between the pieces of a message (`pieces`). So
   consensus is told while a long message keeps arriving (F9 and L9 there).
"""

from coord.core.replica.messages import Ping, Pong, encode
from coord.core.replica.peers.links import Link, LinkedNode, Links


class SilenceWatch:
    """Watches the ready links of one replica."""

    def __init__(self, node: LinkedNode, links: Links, election_ms: int) -> None:
        self._node = node
        self._links = links
        self._election_ms = election_ms
        self._now_ms = 0

    def tick(self, now_ms: int) -> None:
        """Ping the peers that are quiet, and report the links on which a ping went unanswered."""
        was_paused = now_ms - self._now_ms > self._election_ms
        self._now_ms = now_ms
        is_led = self._node.serves
        for link in self._links.ready.values():
            if link.arriving_bytes:
                self._acknowledge(link)
            if was_paused or (is_led and not link.unanswered_bytes):
                link.excuse(now_ms)
            elif not link.is_silent:
                self._expect(link)

    def pinged(self, peer: int, _ping: Ping) -> None:
        """Answer a Ping; the Pong expects no answer."""
        self._links.ready[peer].transport.send(encode(Pong()))

    def _acknowledge(self, link: Link) -> None:
        """Note that part of a frame has arrived (rules 3 and 5)."""
        self._node.await_message(link.peer)
        link.arriving_bytes = 0
        link.arriving_ms = self._now_ms
        link.excuse(self._now_ms)
        if self._now_ms - link.ponged_ms >= self._election_ms // 3:
            link.ponged_ms = self._now_ms
            link.transport.send(encode(Pong()))

    def _expect(self, link: Link) -> None:
        if not link.is_asked:
            if self._now_ms - link.quiet_since_ms >= self._election_ms // 2:
                link.is_asked, link.quiet_since_ms = True, self._now_ms
                self._links.send(link.peer, encode(Ping()))
        elif self._now_ms - link.quiet_since_ms >= self._election_ms // 2:
            link.is_silent = True
            link.on_silence(link)
