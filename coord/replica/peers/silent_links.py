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
5. A replica of an older release knows neither message. It is sent a PreVote instead, which it
   answers and which changes nothing. It sends no Pongs, so it gets more time.
6. On a very slow link, heartbeats are late even between the pieces of a message (`pieces`). So
   consensus is told while a long message keeps arriving (F9 and L9 there).
"""

from typing import Final

from coord.consensus.messages import PreVote
from coord.replica.messages import Ping, Pong, encode
from coord.replica.peers.links import Link, LinkedNode, Links
from coord.state.genesis import PINGS_LEVEL

SLOWEST_BYTES_PER_MS: Final = 16
"""The slowest network allowed for. On a slower one, a snapshot may look like silence (rule 5)."""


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
        """Note that part of a frame has arrived (rules 3 and 6)."""
        self._node.await_message(link.peer)
        link.last_arriving_bytes = link.arriving_bytes
        link.arriving_bytes = 0
        link.arriving_ms = self._now_ms
        link.excuse(self._now_ms)
        is_due = self._now_ms - link.ponged_ms >= self._election_ms // 3
        if is_due and link.level >= PINGS_LEVEL:
            link.ponged_ms = self._now_ms
            link.transport.send(encode(Pong()))

    def _expect(self, link: Link) -> None:
        if not link.is_asked:
            if self._now_ms - link.quiet_since_ms >= self._election_ms // 2:
                link.is_asked, link.quiet_since_ms = True, self._now_ms
                self._links.send(link.peer, encode(self._question(link)))
        elif self._now_ms - link.quiet_since_ms >= self._answer_ms(link):
            link.is_silent = True
            link.on_silence(link)

    def _question(self, link: Link) -> Ping | PreVote:
        if link.level >= PINGS_LEVEL:
            return Ping()
        # No pre-vote has the nonce 0: consensus ignores the reply.
        return PreVote(self._node.ensemble, self._node.disk[1], nonce=0, empty=True, succeeds=0)

    def _answer_ms(self, link: Link) -> int:
        """How long the answer may take (rules 2 and 5)."""
        if link.level >= PINGS_LEVEL:
            return self._election_ms // 2
        # A voter needs no time for the transfer: if heartbeats are late, it sends pre-votes.
        is_voter = self._node.counts(link.peer, link.disk_id)
        transfer_ms = 0 if is_voter else link.unanswered_bytes // SLOWEST_BYTES_PER_MS
        return self._election_ms * 3 // 2 + transfer_ms
