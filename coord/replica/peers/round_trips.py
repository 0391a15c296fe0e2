"""Measures the round trips between all replicas: their distance, without the delays of load.

1. Of each pair, the replica with the lower id sends the probes, one at a time. It does so in a tick
   that runs anyway, and less often while it is idle.
2. A round trip is the minimum of the samples of the last WINDOW_MS. A single sample does not count,
   because the peer may have been paused.
3. Under lasting load every sample is late. So a sample raises the round trip only by the time that
   the two replicas' busy loops cannot explain. If the link carries so much that the probe may have
   waited in a queue, the sample does not raise it at all.
4. Probes and replies carry what their sender has measured, so every replica knows all pairs.
5. A round trip is unknown once its link is lost, or its samples have left the window.
"""

from typing import Final

from coord.replica.measurements import Measurements
from coord.replica.messages import Probe, ProbeReply, RoundTrip, encode
from coord.replica.peers.links import Link, Links
from coord.state.genesis import SITES_LEVEL

PROBE_MS: Final = 1000
IDLE_PROBE_MS: Final = 5000
"""The probe interval of an idle replica, and also the timeout of a probe."""
WINDOW_MS: Final = 20_000
SAMPLES_MIN: Final = 2
LOAD_DELAY_MS_MAX: Final = 10
"""While a link's round trip is unknown, a sample is discarded if load may have delayed it by more
than this and by more than 10%."""
LOADED_BYTES_PER_MS: Final = 500
"""A link counts as loaded above 4 Mbit/s: probes may then queue unseen in the kernel or network."""


class ProbedLink:
    """What this replica has learned from the probes on one link."""

    def __init__(self, link: Link, now_ms: int) -> None:
        self.link = link
        self.samples: list[tuple[int, int]] = []
        """The time and the round trip of each sample in the window."""
        self.probed_ms = 0
        self.awaits_reply = False
        self.was_queued = False
        """Whether the last probe had to wait behind unsent frames."""
        self.reported: dict[int, int] = {}
        """The round trips that the peer has measured, by the replica at their other end."""
        self.heard_ms = now_ms
        self._received_bytes = link.received_bytes

    def minimum(self, now_ms: int) -> int | None:
        """Return the shortest round trip in the window, or None if there are too few samples."""
        recent = [ms for taken_ms, ms in self.samples if now_ms - taken_ms < WINDOW_MS]
        return min(recent) if len(recent) >= SAMPLES_MIN else None

    def is_due(self, now_ms: int, *, is_idle: bool) -> bool:
        """Return whether it is time to send the next probe on this link."""
        if self.awaits_reply:
            return now_ms - self.probed_ms >= IDLE_PROBE_MS
        if not is_idle or len(self.samples) <= SAMPLES_MIN:
            return True
        # Align the probes of all links, so that an idle replica wakes only once for the replies.
        return now_ms // IDLE_PROBE_MS != self.probed_ms // IDLE_PROBE_MS

    def is_loaded(self, now_ms: int) -> bool:
        """Whether the peer has sent enough to fill a queue since its last probe or reply."""
        received = self.link.received_bytes - self._received_bytes
        return received > LOADED_BYTES_PER_MS * max(PROBE_MS, now_ms - self.heard_ms)

    def hear(self, message: Probe | ProbeReply, now_ms: int) -> None:
        """Store the round trips that the peer has measured to other replicas."""
        self.reported = {each.peer: each.ms for each in message.measured}
        self.heard_ms = now_ms
        self._received_bytes = self.link.received_bytes

    def add_sample(self, now_ms: int, busy_ms: int, *, is_loaded: bool) -> None:
        """Record the last probe's round trip, without any increase that load can explain."""
        self.samples = [each for each in self.samples if now_ms - each[0] < WINDOW_MS]
        known_ms = self.minimum(now_ms)
        elapsed_ms = now_ms - self.probed_ms
        explained_ms = elapsed_ms if is_loaded else min(elapsed_ms, busy_ms)
        if known_ms is not None:
            self.samples.append((now_ms, min(elapsed_ms, max(known_ms, elapsed_ms - explained_ms))))
        elif explained_ms <= max(LOAD_DELAY_MS_MAX, elapsed_ms // 10):
            self.samples.append((now_ms, elapsed_ms))


class RoundTrips:
    """The round trips between the replicas, in ms, as far as one replica knows them."""

    def __init__(self, own_id: int, links: Links, measurements: Measurements) -> None:
        self._own_id = own_id
        self._links = links
        self._measurements = measurements
        self._peers: dict[int, ProbedLink] = {}
        self._now_ms = 0
        self._due_ms = 0

    def between(self, a: int, b: int) -> float | None:
        """Return the round trip between two replicas; None if it is unknown."""
        if a == b:
            return 0.0
        prober = min(a, b)
        other = max(a, b)
        peer = self._peers.get(other if prober == self._own_id else prober)
        if peer is None or self._now_ms - peer.heard_ms >= WINDOW_MS:
            return None
        ms = peer.minimum(self._now_ms) if prober == self._own_id else peer.reported.get(other)
        return None if ms is None else float(ms)

    def tick(self, now_ms: int, *, is_idle: bool) -> None:
        """Send the probes that are due. In each pair, the replica with the lower id probes."""
        self._now_ms = now_ms
        if now_ms < self._due_ms:
            return
        self._due_ms = now_ms + PROBE_MS
        frame = b""
        for link in list(self._links.ready.values()):
            if link.peer < self._own_id or link.level < SITES_LEVEL:
                continue
            peer = self._peer(link.peer, now_ms)
            if not peer.is_due(now_ms, is_idle=is_idle):
                continue
            peer.probed_ms = now_ms
            peer.awaits_reply = True
            peer.was_queued = self._links.is_busy(link.peer)
            frame = frame or encode(Probe(now_ms, self._measured(now_ms)))
            link.transport.send(frame)

    def probed(self, sender: int, probe: Probe, now_ms: int) -> None:
        """Answer a probe."""
        peer = self._peer(sender, now_ms)
        is_loaded = peer.is_loaded(now_ms) or self._links.is_busy(sender)
        peer.hear(probe, now_ms)
        reply = ProbeReply(probe.sent_ms, self._busy_ms(), is_loaded, self._measured(now_ms))
        peer.link.transport.send(encode(reply))

    def answered(self, sender: int, reply: ProbeReply, now_ms: int) -> None:
        """Take a sample from the reply to the newest probe."""
        peer = self._peer(sender, now_ms)
        if peer.awaits_reply and reply.sent_ms == peer.probed_ms:
            peer.awaits_reply = False
            is_loaded = reply.is_loaded or peer.was_queued or peer.is_loaded(now_ms)
            peer.add_sample(now_ms, reply.busy_ms + self._busy_ms(), is_loaded=is_loaded)
            peer.hear(reply, now_ms)

    def peer_lost(self, peer: int) -> None:
        """Discard a lost link's measurements, because the peer may return at another location."""
        self._peers.pop(peer, None)

    def _peer(self, peer: int, now_ms: int) -> ProbedLink:
        if peer not in self._peers:
            self._peers[peer] = ProbedLink(self._links.ready[peer], now_ms)
        return self._peers[peer]

    def _busy_ms(self) -> int:
        """Estimate the delay that the event loop adds: one round to receive and one to send."""
        return 2 * self._measurements.last_round_ms

    def _measured(self, now_ms: int) -> tuple[RoundTrip, ...]:
        found = [(number, peer.minimum(now_ms)) for number, peer in self._peers.items()]
        return tuple([RoundTrip(number, ms) for number, ms in found if ms is not None])
