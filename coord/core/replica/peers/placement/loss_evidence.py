"""Decides whether a link's losses, or their absence, are certain enough to move the leader.

The verdict of `packet_loss` only keeps the lead away from a voter, so it may err. It also counts
what a full queue drops, and it finds no loss on a link that carries hardly any packets. Both errors
would make every follower look better than its leader.

1. A link is *faulty* if it is lossy and has lost a packet within RECENT_MS.
2. A replica is under load while writes wait for one of its links, or one carries more than its
   share of a narrow line. A leader under load must also see losses in a pause (`quiet_probes`).
3. A link is *clean* once it has delivered CLEAN_CREDIT packets in the present *survey*, and
   LOST_CREDIT more for each lost one. That takes less than 2% loss, far from the 5% of a faulty
   link. So chance does not make one of two equal links faulty and the other clean.
"""

from enum import IntEnum
from typing import Final

from coord.core.replica.peers.links import Link
from coord.core.replica.peers.pieces import DIRECT_BYTES
from coord.core.replica.peers.placement.packet_loss import Loss, LossMeter

RECENT_MS: Final = 10_000
"""Shorter than the wait before a hand-over, so that loss which has ended everywhere causes none."""
NARROW_BYTES_PER_MS: Final = 96
"""Just under 1 Mbit/s. A line's real width is unknown, so any more traffic may fill it."""
DRAIN_MS: Final = 2000
"""For this long after load, the kernel may still be sending its packets again."""
AFTER_LOAD_MS: Final = 2 * RECENT_MS
"""For this long after load, its losses may still make a link faulty."""
CLEAN_CREDIT: Final = 150
LOST_CREDIT: Final = 50
CREDIT_MAX: Final = 400


class Finding(IntEnum):
    """What is certain about one direction of a link. Probes carry these beside those of `Loss`."""

    FAULTY = 3
    CLEAN = 4


class LinkLoad:
    """Tells when writes may have filled one link (rule 2)."""

    def __init__(self, link: Link, now_ms: int) -> None:
        self._link = link
        self._checked_ms = now_ms
        self._sent_bytes = link.carried_bytes
        self._received_bytes = link.bulk_bytes
        self._queued_bytes = 0
        """What would be waiting if the link had only its share of a narrow line."""

    def check(self, now_ms: int, links: int) -> bool:
        """Return whether there was load since the last check. The replica has `links` links."""
        link = self._link
        carried = max(link.carried_bytes - self._sent_bytes, link.bulk_bytes - self._received_bytes)
        drained = (now_ms - self._checked_ms) * NARROW_BYTES_PER_MS // links
        self._checked_ms = now_ms
        self._sent_bytes = link.carried_bytes
        self._received_bytes = link.bulk_bytes
        self._queued_bytes = min(DIRECT_BYTES, max(0, self._queued_bytes + carried - drained))
        # The sender may have discarded the rest of an unfinished message.
        is_receiving = link.reassembly.size > 0 and now_ms - link.arriving_ms < DRAIN_MS
        is_sending = link.backlog.size > 0 or link.unsent_bytes > DIRECT_BYTES
        return is_receiving or is_sending or self._queued_bytes == DIRECT_BYTES


class LossEvidence:
    """The readings of the packets to one peer. Like a `LossMeter`, it outlives a connection."""

    def __init__(self) -> None:
        self.meter = LossMeter()
        self._lost_ms = 0
        self._credit: int | None = None
        """None outside a survey."""

    def survey(self, *, is_on: bool) -> None:
        """Begin, continue or end a survey. Earlier packets say nothing about the present loss."""
        self._credit = (self._credit or 0) if is_on else None

    def add(self, sent: int, lost: int, now_ms: int) -> None:
        """Take one reading: the packets sent since the last one, and how many of them were lost."""
        self.meter.add(sent, lost)
        if lost > 0:
            self._lost_ms = now_ms
        if self._credit is not None:
            earned = sent - lost - LOST_CREDIT * lost
            self._credit = min(CREDIT_MAX, max(0, self._credit + earned))

    def finding(self, now_ms: int) -> Finding | None:
        """Return whether the link is faulty or clean; None if neither is certain."""
        if self.meter.loss == Loss.LOSSY and now_ms - self._lost_ms < RECENT_MS:
            return Finding.FAULTY
        return Finding.CLEAN if (self._credit or 0) >= CLEAN_CREDIT else None
