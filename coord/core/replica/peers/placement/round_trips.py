"""Probes the links between all replicas: whether they work, their round trips, and their losses.

1. Of each pair, the replica with the lower id sends the probes, one at a time. It does so in a tick
   that runs anyway: less often while it is idle, and more often after packets were lost.
2. A round trip is the minimum of the samples of the last WINDOW_MS. A single sample does not count,
   because the peer may have been paused.
3. A sample raises the round trip only by the time that the two replicas' busy loops cannot explain.
   If that time is long, the sample says too little and is discarded. A queue in the network that
   never drains does raise the round trip; `quiet_probes` tells that from distance.
4. Each end reads its kernel's count of lost packets with every probe (`packet_loss`). If the system
   has no such count, the prober takes a probe that is suddenly late for a lost packet.
5. Probes and replies carry what their sender has measured, so every replica knows all pairs.
6. A round trip is unknown once its link is lost or unheard, or its samples have left the window.
7. In a survey (`loss_evidence`), a reply is followed by the next probe at once. A lossy link is
   spared that, because each further packet that it loses would hold up the messages behind it.
"""

from collections.abc import Set as AbstractSet
from typing import Final

from coord.core.replica.measurements import Measurements
from coord.core.replica.messages import Probe, ProbeReply, RoundTrip, encode
from coord.core.replica.peers.links import Link, Links
from coord.core.replica.peers.placement.loss_evidence import (
    AFTER_LOAD_MS,
    Finding,
    LinkLoad,
    LossEvidence,
)
from coord.core.replica.peers.placement.packet_loss import Loss

PROBE_MS: Final = 1000
IDLE_PROBE_MS: Final = 5000
"""The probe interval of an idle replica, and also the timeout of a probe."""
LOSS_PROBE_MS: Final = 250
"""The probe interval after a loss: an idle link carries too few packets for a timely verdict."""
SURVEY_PROBE_MS: Final = 40
"""The least mean interval of the further probes of a survey."""
UNHEARD_MS: Final = 12_000
"""A link that has been silent for this long has missed two probes, and counts as missing."""
LINKING_MS: Final = 5000
"""A replica that has started has opened all its links within this time."""
WINDOW_MS: Final = 20_000
SAMPLES_MIN: Final = 2
LOAD_DELAY_MS_MAX: Final = 10
"""While a link's round trip is unknown, a sample is discarded if load may have delayed it by more
than this and by more than 10%."""
CORRECTION_MS_MAX: Final = 50
"""A sample that would need a larger correction for load could hide that the link has slowed."""
RETRANSMISSION_MS: Final = 150
"""TCP waits for 200 ms or more before it sends a single lost packet again."""
LOADED_BYTES_PER_MS: Final = 500
"""A link counts as loaded above 4 Mbit/s: probes may then queue unseen in the kernel or network."""


class ProbedLink:
    """What this replica has learned from the probes on one link."""

    def __init__(self, link: Link, evidence: LossEvidence, now_ms: int) -> None:
        self.link = link
        self.meter = evidence.meter
        self.evidence = evidence
        self.load = LinkLoad(link, now_ms)
        self.since_ms = now_ms
        self.samples: list[tuple[int, int]] = []
        """The time and the round trip of each sample in the window."""
        self.probed_ms = self.survey_due_ms = 0
        self.awaits_reply = False
        self.was_queued = False
        """Whether the last probe had to wait behind unsent frames."""
        self.reported: dict[int, int] = {}
        """The round trips that the peer has measured, by the replica at their other end."""
        self.reported_links: dict[int, int] = {}
        """The replicas that the peer hears, each with its `Loss`."""
        self.reported_findings: dict[int, int] = {}
        self.heard_ms = now_ms
        self._received_bytes = link.received_bytes
        self._sent_packets = self._lost_packets = 0

    def minimum(self, now_ms: int) -> int | None:
        """Return the shortest round trip in the window, or None if there are too few samples."""
        recent = [ms for taken_ms, ms in self.samples if now_ms - taken_ms < WINDOW_MS]
        return min(recent) if len(recent) >= SAMPLES_MIN else None

    def has_lost_packets(self, own_id: int) -> bool:
        """Return whether either direction has lost packets recently."""
        return self.meter.loss != Loss.NONE or self.reported_links.get(own_id, 0) != Loss.NONE

    def is_due(self, now_ms: int, *, is_idle: bool) -> bool:
        """Return whether it is time to send the next probe on a link without losses."""
        if not is_idle or len(self.samples) <= SAMPLES_MIN:
            return now_ms - self.probed_ms >= PROBE_MS
        # Align the probes of all links, so that an idle replica wakes only once for the replies.
        return now_ms // IDLE_PROBE_MS != self.probed_ms // IDLE_PROBE_MS

    def is_loaded(self, now_ms: int) -> bool:
        """Whether the peer has sent enough to fill a queue since its last probe or reply."""
        received = self.link.received_bytes - self._received_bytes
        return received > LOADED_BYTES_PER_MS * max(PROBE_MS, now_ms - self.heard_ms)

    def hear(self, message: Probe | ProbeReply, now_ms: int) -> None:
        """Store what the peer has measured on its links."""
        self.reported = {each.peer: each.ms for each in message.measured}
        pairs = list(zip(message.links[::2], message.links[1::2], strict=False))
        self.reported_links = dict(pairs)
        self.reported_findings = {peer: said for peer, said in pairs if said > Loss.LOSSY}
        self.heard_ms = now_ms
        self._received_bytes = self.link.received_bytes

    def read_packets(self) -> tuple[int, int] | None:
        """Return the packets sent and lost since the last call; None if the kernel counts none."""
        counts = self.link.count_packets()
        if counts is None:
            return None
        sent = counts[0] - self._sent_packets
        lost = counts[1] - self._lost_packets
        self._sent_packets, self._lost_packets = counts
        return (sent, lost) if sent >= 0 else (0, 0)  # the counter may wrap

    def infer_loss(self, now_ms: int, explained_ms: int, *, is_loaded: bool) -> tuple[int, int]:
        """Count the last probe and its reply as two packets, one of them lost if it was late.

        The probe is compared with the last two only, so that a longer route soon counts as normal.
        """
        if not self.samples:
            return 0, 0
        expected_ms = min([ms for _taken_ms, ms in self.samples[-2:]])
        is_late = now_ms - self.probed_ms - explained_ms >= expected_ms + RETRANSMISSION_MS
        return (0, 0) if is_late and is_loaded else (2, int(is_late))

    def add_sample(self, now_ms: int, explained_ms: int) -> None:
        """Record the last probe's round trip, without any increase that busy loops can explain."""
        if self.survey_due_ms and self.samples and now_ms - self.samples[-1][0] < RETRANSMISSION_MS:
            return  # a survey would put hundreds of samples into the window
        self.samples = [each for each in self.samples if now_ms - each[0] < WINDOW_MS]
        known_ms = self.minimum(now_ms)
        elapsed_ms = now_ms - self.probed_ms
        if known_ms is not None:
            corrected_ms = min(elapsed_ms, max(known_ms, elapsed_ms - explained_ms))
            if elapsed_ms - corrected_ms <= CORRECTION_MS_MAX:
                self.samples.append((now_ms, corrected_ms))
        elif min(elapsed_ms, explained_ms) <= max(LOAD_DELAY_MS_MAX, elapsed_ms // 10):
            self.samples.append((now_ms, elapsed_ms))


class RoundTrips:
    """The links between the replicas, and their round trips in ms, as one replica knows them."""

    def __init__(self, own_id: int, links: Links, measurements: Measurements) -> None:
        self._own_id = own_id
        self._links = links
        self._measurements = measurements
        self._peers: dict[int, ProbedLink] = {}
        self._evidence: dict[int, LossEvidence] = {}
        self._surveyed: AbstractSet[int] = frozenset()
        self.may_need_survey = False
        """Whether it is time to call `survey`. It never is while no link loses packets."""
        self.loaded_until_ms = 0
        """Until when writes may be the reason why this replica's links are faulty."""
        self._now_ms = 0
        self._due_ms = 0

    def between(self, a: int, b: int) -> float | None:
        """Return the round trip between two replicas; None if it is unknown."""
        if a == b:
            return 0.0
        prober = min(a, b)
        other = max(a, b)
        peer = self._reporting(other if prober == self._own_id else prober)
        if peer is None:
            return None
        ms = peer.minimum(self._now_ms) if prober == self._own_id else peer.reported.get(other)
        return None if ms is None else float(ms)

    def hears(self, peer: int) -> bool:
        """Return whether the link to a peer works."""
        link = self._links.ready.get(peer)
        return link is not None and self._now_ms - link.heard_ms < UNHEARD_MS

    def is_unlinked(self, a: int, b: int) -> bool:
        """Return whether one of two replicas is known not to hear the other."""
        return self._misses(a, b) or self._misses(b, a)

    def is_lossy(self, a: int, b: int) -> bool:
        """Return whether the link between two replicas is known to be lossy in either direction."""
        return self._loses(a, b) or self._loses(b, a)

    def is_faulty(self, a: int, b: int) -> bool:
        """Return whether a link keeps losing packets, in either direction."""
        return self._finding(a, b) == Finding.FAULTY or self._finding(b, a) == Finding.FAULTY

    def is_clean(self, a: int, b: int) -> bool:
        """Return whether the present survey has shown that a link is clean in both directions."""
        return self._finding(a, b) == Finding.CLEAN and self._finding(b, a) == Finding.CLEAN

    def survey(self, peers: AbstractSet[int]) -> None:
        """Find out whether the links to these peers are clean, and end the survey of all others."""
        self.may_need_survey = False
        self._surveyed = peers
        for peer, evidence in self._evidence.items():
            evidence.survey(is_on=peer in peers)

    def tick(self, now_ms: int, *, is_idle: bool) -> None:
        """Send the probes that are due. In each pair, the replica with the lower id probes."""
        self._now_ms = now_ms
        if now_ms < self._due_ms:
            return
        self._due_ms = now_ms + PROBE_MS
        frame = b""
        for link in list(self._links.ready.values()):
            peer = self._peer(link.peer, now_ms)
            if link.peer < self._own_id:
                continue
            is_in_doubt = peer.has_lost_packets(self._own_id) or link.peer in self._surveyed
            if is_in_doubt:
                self._due_ms = now_ms + LOSS_PROBE_MS
            if peer.awaits_reply:
                is_due = now_ms - peer.probed_ms >= IDLE_PROBE_MS
            else:
                is_due = is_in_doubt or peer.is_due(now_ms, is_idle=is_idle)
            if is_due:
                frame = frame or self._probe(now_ms)
                self._send_probe(peer, frame, now_ms)

    def _probe(self, now_ms: int) -> bytes:
        return encode(Probe(now_ms, self._measured(now_ms), 0, self._described()))

    def _send_probe(self, peer: ProbedLink, frame: bytes, now_ms: int) -> None:
        peer.probed_ms = now_ms
        peer.awaits_reply = True
        peer.was_queued = self._links.is_busy(peer.link.peer)
        peer.link.transport.send(frame)

    def probed(self, sender: int, probe: Probe, now_ms: int) -> None:
        """Answer a probe."""
        peer = self._peer(sender, now_ms)
        is_loaded = peer.is_loaded(now_ms) or self._links.is_busy(sender)
        peer.hear(probe, now_ms)
        reading = peer.read_packets()
        if reading is None:
            reading = 2, 0  # only the prober can tell that a probe or its reply was late
        self._take_reading(peer, reading, now_ms)
        measured = self._measured(now_ms)
        reply = ProbeReply(probe.sent_ms, self.busy_ms(), is_loaded, measured, self._described())
        peer.link.transport.send(encode(reply))

    def answered(self, sender: int, reply: ProbeReply, now_ms: int) -> None:
        """Take a sample from the reply to the newest probe."""
        peer = self._peer(sender, now_ms)
        if peer.awaits_reply and reply.sent_ms == peer.probed_ms:
            peer.awaits_reply = False
            explained_ms = reply.busy_ms + self.busy_ms()
            reading = peer.read_packets()
            if reading is None:
                is_loaded = reply.is_loaded or peer.was_queued or peer.is_loaded(now_ms)
                reading = peer.infer_loss(now_ms, explained_ms, is_loaded=is_loaded)
            self._take_reading(peer, reading, now_ms)
            peer.add_sample(now_ms, explained_ms)
            peer.hear(reply, now_ms)
            self._continue_survey(peer, now_ms)

    def _continue_survey(self, peer: ProbedLink, now_ms: int) -> None:
        """Apply rule 7."""
        number = peer.link.peer
        if number not in self._surveyed or self.is_lossy(self._own_id, number):
            peer.survey_due_ms = 0
        elif now_ms >= peer.survey_due_ms:
            peer.survey_due_ms = max(peer.survey_due_ms, now_ms - PROBE_MS) + SURVEY_PROBE_MS
            self._send_probe(peer, self._probe(now_ms), now_ms)

    def _take_reading(self, peer: ProbedLink, reading: tuple[int, int], now_ms: int) -> None:
        sent, lost = reading
        peer.evidence.add(sent, lost, now_ms)
        if self._surveyed or peer.reported_findings or peer.meter.loss == Loss.LOSSY:
            self.may_need_survey = True
        for each in self._peers.values():
            if each.load.check(now_ms, len(self._peers)):
                self.loaded_until_ms = now_ms + AFTER_LOAD_MS

    def peer_lost(self, peer: int) -> None:
        """Discard a lost link's round trips, because the peer may return at another location."""
        self._peers.pop(peer, None)

    def busy_ms(self) -> int:
        """Estimate the delay that the event loop adds: one round to receive and one to send."""
        return 2 * self._measurements.last_round_ms

    def _peer(self, peer: int, now_ms: int) -> ProbedLink:
        if peer not in self._peers:
            evidence = self._evidence.setdefault(peer, LossEvidence())
            self._peers[peer] = ProbedLink(self._links.ready[peer], evidence, now_ms)
        return self._peers[peer]

    def _reporting(self, number: int) -> ProbedLink | None:
        """Return the link to a peer, unless its last probe or reply is too old to be trusted."""
        peer = self._peers.get(number)
        return peer if peer is not None and self._now_ms - peer.heard_ms < UNHEARD_MS else None

    def _misses(self, listener: int, speaker: int) -> bool:
        if listener == self._own_id:
            return not self.hears(speaker)
        peer = self._reporting(listener)
        if peer is None or not peer.reported_links or speaker in peer.reported_links:
            return False
        # The speaker may be stopped, or may have started after the report.
        running = self._peers.get(speaker) if self.hears(speaker) else None
        return running is not None and peer.heard_ms - running.since_ms >= LINKING_MS

    def _loses(self, sender: int, receiver: int) -> bool:
        if sender == self._own_id:
            return receiver in self._peers and self._peers[receiver].meter.loss == Loss.LOSSY
        peer = self._reporting(sender)
        return peer is not None and peer.reported_links.get(receiver, 0) == Loss.LOSSY

    def _finding(self, sender: int, receiver: int) -> int:
        """Return the `Finding` on one direction of a link; 0 if there is none."""
        if sender == self._own_id:
            evidence = self._evidence.get(receiver)
            finding = None if evidence is None else evidence.finding(self._now_ms)
            return 0 if finding is None else int(finding)
        peer = self._reporting(sender)
        return 0 if peer is None else peer.reported_findings.get(receiver, 0)

    def _measured(self, now_ms: int) -> tuple[RoundTrip, ...]:
        found = [(number, peer.minimum(now_ms)) for number, peer in self._peers.items()]
        return tuple([RoundTrip(number, ms) for number, ms in found if ms is not None])

    def _described(self) -> bytes:
        """Return the field `links` of a probe or a reply."""
        described = b""
        for number in self._links.ready:
            if 0 < number <= 0xFF and self.hears(number):  # a Hello can claim any id
                if finding := self._finding(self._own_id, number):
                    described += bytes([number, finding])
                described += bytes([number, self._peer(number, self._now_ms).meter.loss])
        return described
