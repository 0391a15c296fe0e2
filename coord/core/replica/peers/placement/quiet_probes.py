"""Measures the leader's round trips while no writes travel, to tell slow links from full ones.

A probe that waits in a router's queue behind the ensemble's own writes looks like a probe on a long
route. Only an empty queue shows the difference, so the leader lets the queues drain, as TCP BBR
does in its ProbeRTT phase.

1. The leader holds back its writes, and its probes ask the peers to hold back theirs.
2. It probes all peers in rounds. A round is *quiet* if hardly any bulk data (`pieces`) have arrived
   on any link, in either direction, since the previous round. All links count, because they may
   share one line. Session reports do not count: they never pause, and any leader would get them.
3. The result is each peer's shortest round trip in QUIET_ROUNDS quiet rounds, less the time that
   busy loops can explain.
4. Every replica ends its pause by its own clock, even if the leader is gone. If no round was quiet
   by then, there is no result.
5. Each pause after which the leader stays doubles its wait before the next, up to WAIT_S_MAX. The
   wait is WAIT_S again once the leader has needed no pause for WAIT_S_MAX beyond its end.
6. A leader whose links lose packets goes on for up to LOSS_ROUNDS quiet rounds. If LOSSY_ROUNDS of
   them lose a packet, the writes are not the cause. If the first TRIAL_ROUNDS lose none, the pause
   ends there, with the result of rule 3. Other traffic that fills this host's line, such as reads,
   counts as loss: unlike the writes, it would not follow the lead to another replica.
7. A round has lost a packet if the kernel has counted one, or a reply is late by TCP's timeout.
   Each sign misses some losses. The kernel counts only what this end sends. A reply is rarely that
   late on a short route, because the next heartbeat makes TCP retransmit before its timeout.
"""

import math
from collections.abc import Callable, Iterable
from typing import Final

from coord.core.replica.messages import Probe, ProbeReply, encode
from coord.core.replica.peers.links import Links
from coord.core.replica.peers.placement.round_trips import RETRANSMISSION_MS

QUIET_ROUNDS: Final = 2
"""A single round may be late by chance."""
LOSS_ROUNDS: Final = 20
TRIAL_ROUNDS: Final = 6
LOSSY_ROUNDS: Final = 2
LOSS_SHOWN_MS: Final = 30_000
"""For this long, a hand-over that the losses have delayed needs no further pause."""
QUIET_BYTES: Final = 2048
QUIET_BYTES_PER_MS: Final = 64
"""Writes below this rate fill no queue. They may come from a replica that does not pause."""
WAIT_S: Final = 20
WAIT_S_MAX: Final = 320
"""If load has caused the earlier pauses, a leader whose links then turn slow stays this long."""


class QuietProbes:
    """Both sides of the measurement. Its probes carry a negative `sent_ms`, unlike regular ones."""

    def __init__(
        self, links: Links, busy_ms: Callable[[], int], pause_ms: int, second_ms: int
    ) -> None:
        """`busy_ms` estimates the delay that this replica's event loop adds to a round trip."""
        self._links = links
        self._busy_ms = busy_ms
        self._pause_ms = pause_ms
        self._second_ms = second_ms
        self.wait_s = 0
        """The wait that follows this leader's last pause; 0: it has made none."""
        self.wait_until_ms = 0
        self._marks: dict[int, tuple[int, int]] = {}
        """By peer: the time of its last probe or reply, and its link's `bulk_bytes` then."""
        self._peers: tuple[int, ...] = ()
        """The peers that this replica is measuring."""
        self._probed_ms = 0
        self._round: dict[int, int] = {}
        """The round trips of the present round, as far as the replies are in."""
        self._is_quiet = False
        self._quiet_rounds: list[dict[int, int]] = []
        self._prompt_ms: dict[int, float] = {}
        """By peer: the round trip without a loss, or infinity. Empty unless rule 6 applies."""
        self._lost_before: dict[int, int] = {}
        """By peer: the packets that its link had lost before the present round."""
        self._lossy_rounds = 0
        self.lossy_until_ms = 0
        """Until when the links count as losing packets without writes (rule 6)."""

    def start(self, peers: Iterable[int], now_ms: int) -> None:
        """Pause the writes, and begin to measure the round trips to these peers."""
        if now_ms - self.wait_until_ms > WAIT_S_MAX * self._second_ms:
            self.wait_s = 0
        self.wait_s = min(2 * self.wait_s or WAIT_S, WAIT_S_MAX)
        self.wait_until_ms = now_ms + self._pause_ms + self.wait_s * self._second_ms
        self._peers = tuple(peers)
        self._prompt_ms = {}
        self._quiet_rounds = []
        self._lossy_rounds = 0
        self._links.paused_until_ms = now_ms + self._pause_ms
        self._begin_round(now_ms)
        self._is_quiet = False  # the first probes travel behind the last writes

    def seek_loss(self, peer: int, round_trip_ms: float | None) -> None:
        """Apply rule 6 to one link, in the pause that has just started.

        A new link has no round trip yet, so only the kernel's count can show a loss there.
        """
        if peer in self._peers:
            self._prompt_ms[peer] = math.inf if round_trip_ms is None else round_trip_ms

    def take_result(self, now_ms: int) -> dict[int, int] | None:
        """Return the round trips by peer, once, after the measurement has ended with a result."""
        if now_ms < self._links.paused_until_ms:
            return None
        rounds = self._quiet_rounds
        self._end()
        return {peer: min(each[peer] for each in rounds) for peer in rounds[0]} if rounds else None

    def led_by(self) -> None:
        """Forget the last leadership."""
        self._end()
        self.wait_s = self.wait_until_ms = self.lossy_until_ms = 0

    def _end(self) -> None:
        """Resume the writes, and forget the measurement."""
        self._links.paused_until_ms = 0
        self._peers = ()
        self._quiet_rounds = []

    def probed(self, leader: int, probe: Probe, now_ms: int) -> None:
        """Pause for as long as the leader asks, and answer its probe."""
        self._links.paused_until_ms = now_ms + min(probe.pause_ms, self._pause_ms)
        is_loaded = self._was_loaded(leader, now_ms)
        reply = ProbeReply(probe.sent_ms, self._busy_ms(), is_loaded, ())
        self._links.send(leader, encode(reply))

    def answered(self, peer: int, reply: ProbeReply, now_ms: int) -> None:
        """Take a reply. After the last reply of a round, begin the next round or end the pause."""
        is_awaited = peer in self._peers and reply.sent_ms == -self._probed_ms
        if not is_awaited or now_ms >= self._links.paused_until_ms:
            return
        explained_ms = reply.busy_ms + self._busy_ms()
        self._round[peer] = max(0, now_ms - self._probed_ms - explained_ms)
        if self._was_loaded(peer, now_ms) or reply.is_loaded:
            self._is_quiet = False
        if len(self._round) < len(self._peers):
            return
        if self._is_quiet:
            self._quiet_rounds.append(self._round)
            self._lossy_rounds += self._has_lost_packet()
        shows_loss = self._lossy_rounds >= LOSSY_ROUNDS
        if shows_loss:
            self.lossy_until_ms = now_ms + LOSS_SHOWN_MS
        loss_rounds = LOSS_ROUNDS if self._lossy_rounds else TRIAL_ROUNDS
        rounds_max = loss_rounds if self._prompt_ms else QUIET_ROUNDS
        if len(self._quiet_rounds) < rounds_max and not shows_loss:
            self._begin_round(now_ms)
        else:
            self._links.paused_until_ms = now_ms
            self._probe(now_ms, pause_ms=1)  # ends the peers' pauses

    def _has_lost_packet(self) -> bool:
        """Apply rule 7 to the round that has just ended."""
        return any(
            self._lost_packets(peer) > self._lost_before[peer]
            or self._round[peer] >= prompt_ms + RETRANSMISSION_MS
            for peer, prompt_ms in self._prompt_ms.items()
        )

    def _lost_packets(self, peer: int) -> int:
        link = self._links.ready.get(peer)
        counts = None if link is None else link.count_packets()
        return 0 if counts is None else counts[1]

    def _begin_round(self, now_ms: int) -> None:
        self._probed_ms = now_ms
        self._round = {}
        self._lost_before = {peer: self._lost_packets(peer) for peer in self._peers}
        self._is_quiet = not any(map(self._has_backlog, self._peers))
        self._probe(now_ms, self._links.paused_until_ms - now_ms)

    def _probe(self, now_ms: int, pause_ms: int) -> None:
        frame = encode(Probe(-now_ms, (), pause_ms))
        for peer in self._peers:
            self._links.send(peer, frame)

    def _was_loaded(self, peer: int, now_ms: int) -> bool:
        """Return whether bulk data have arrived from a peer since the last call, or wait for it."""
        total = self._links.ready[peer].bulk_bytes
        since_ms, before = self._marks.get(peer, (now_ms, total))
        self._marks[peer] = now_ms, total
        allowed = QUIET_BYTES + QUIET_BYTES_PER_MS * (now_ms - since_ms)
        return not 0 <= total - before <= allowed or self._has_backlog(peer)

    def _has_backlog(self, peer: int) -> bool:
        # Bulk data that have left the backlog travel ahead of a probe, so the peer counts them.
        link = self._links.ready.get(peer)
        return link is not None and link.backlog.size > 0
