"""Decides whether a link loses more than about 5% of the packets that one replica sends on it.

A quiet link carries too few packets for a percentage: one loss among ten would be 10%. So the meter
keeps a score, as in a CUSUM test.

1. A lost packet adds 19 points, and a delivered one subtracts 1. The score therefore climbs above
   5% loss, and falls to 0 below that, however much the link carries.
2. One reading never makes a link lossy. Many losses at once are an outage, or one full queue.
3. The score is capped, so a healed link is clean again after about 100 packets.
4. Time alone changes nothing, so a lossy link stays lossy while it is idle.
"""

from enum import IntEnum
from typing import Final

LOST_POINTS: Final = 19
READING_POINTS_MAX: Final = 2 * LOST_POINTS
LOSSY_SCORE: Final = 45
"""Three losses among 15 packets reach this, or five among 55."""
SCORE_MAX: Final = 140


class Loss(IntEnum):
    """The verdict on one direction of a link. Probes carry these numbers."""

    NONE = 0
    DOUBTFUL = 1
    """Packets were lost recently, but too few for a verdict."""
    LOSSY = 2


class LossMeter:
    """The score of the packets to one peer. It outlives a connection: loss breaks connections."""

    def __init__(self) -> None:
        self._score = 0

    @property
    def loss(self) -> Loss:
        """The present verdict."""
        if self._score >= LOSSY_SCORE:
            return Loss.LOSSY
        return Loss.DOUBTFUL if self._score else Loss.NONE

    def add(self, sent: int, lost: int) -> None:
        """Take one reading: the packets sent since the last one, and how many of them were lost."""
        points = min(READING_POINTS_MAX, LOST_POINTS * lost - (sent - lost))
        self._score = min(SCORE_MAX, max(0, self._score + points))
