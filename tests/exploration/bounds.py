"""The bounds that keep the number of states in a search finite.

Elections, proposals, crashes and reads are bounded, counted over all replicas together. After the
last allowed crash every write is durable at once, because a slow disk then has no other effect than
a slow link.

The search leaves out the pre-vote and refusals, which serve only progress (see
`ExploredReplica.stand`). It also leaves out heartbeats that confirm no read, snapshots, trimming of
the log, hand-overs and lost disks.

The network is not bounded: a message stays in it for ever, and may arrive at any time, in any
order, any number of times, or never.
"""

import attrs


@attrs.frozen(kw_only=True)
class Bounds:
    """How often each event may happen in a search. Also counts the events at one replica so far."""

    elections: int = 2
    """A replica becomes a candidate. The election that founds the ensemble is not counted."""
    proposals: int = 1
    """A leader proposes a batch of operations."""
    crashes: int = 1
    """A replica stops, loses what was not durable, and starts again."""
    reads: int = 0
    """A leader is asked for a read barrier."""

    def __str__(self) -> str:
        return ", ".join(f"{count} {name}" for name, count in attrs.asdict(self).items() if count)

    def packed(self) -> int:
        """Pack the counts into one integer, a byte each. Adding such integers adds the counts."""
        number = 0
        for count in attrs.astuple(self):
            number = number << 8 | count
        return number


NOTHING = Bounds(elections=0, proposals=0, crashes=0)


def remaining(bounds: Bounds, spent: int) -> list[bool]:
    """Return, for each field of `bounds`, whether the packed counts `spent` are still below it."""
    limits = attrs.astuple(bounds)
    shifts = range(8 * len(limits) - 8, -1, -8)
    return [spent >> shift & 0xFF < limit for shift, limit in zip(shifts, limits, strict=True)]
