"""When to ask for another confirmation of reads while earlier ones are still in flight.

A confirmation covers only the reads that arrived before it was asked for. With one in flight at a
time, a read would wait for up to two round trips. With one for each read, the traffic between
replicas would grow with the load. So confirmations overlap, but with a gap between them. Both a
replica's requests to the leader and the leader's heartbeats follow this rule.

Safety does not depend on these times.
"""

from typing import Final

GAP_MS_MIN: Final = 4
"""The shortest interval between two overlapping read confirmations. Replicas in one site answer
sooner than this, so their confirmations do not overlap."""
GAPS_PER_WAIT: Final = 16
"""The interval between read confirmations is at least the time between the oldest and the newest
one in flight, divided by this. A far or silent peer is thus asked less often."""


def next_confirmation_ms(oldest_ms: int, newest_ms: int) -> int:
    """Return when to request the next read confirmation.

    The arguments are the start times of the oldest and the newest confirmation in flight.
    """
    return newest_ms + max(GAP_MS_MIN, (newest_ms - oldest_ms) // GAPS_PER_WAIT)
