"""The rows of the drill: a fault, the replica that it hits, and what to expect."""

from typing import NamedTuple

from benchmarks.drill import faults
from benchmarks.drill.verdict import Expected

WELL = Expected(statuses={0})
NOT_SERVING = Expected(statuses={1})
DEGRADED = Expected(statuses={4})
LIMPING = Expected(statuses={0, 1, 4})
"""Whether such a replica answers in time, and has its lease then, is a matter of chance."""
BEHIND = Expected(statuses={1, 4})
"""A replica with a hung disk counts as behind only some time after it has stopped applying."""
NO_WRITES = Expected(statuses={1}, stops_writes=True)


class Row(NamedTuple):
    fault: faults.Fault
    expected: Expected
    hits_leader: bool = False
    has_bulk_writer: bool = False
    seconds: float = 15
    """The least time of the fault. Within 15 s, a session or a reservation can run out, a replica
    reports its hung disk, and the bulk writer exceeds what a replica applies without a disk."""


ROWS = {
    "none": Row(faults.none, WELL, has_bulk_writer=True),
    "leader-killed": Row(faults.killed, NOT_SERVING, hits_leader=True),
    "follower-killed": Row(faults.killed, NOT_SERVING, has_bulk_writer=True),
    "leader-stopped": Row(faults.stopped, NOT_SERVING, hits_leader=True),
    "follower-stopped": Row(faults.stopped, NOT_SERVING, has_bulk_writer=True),
    "leader-starved": Row(faults.starved, LIMPING, hits_leader=True),
    "follower-starved": Row(faults.starved, LIMPING),
    "leader-cut": Row(faults.cut, NOT_SERVING, hits_leader=True, has_bulk_writer=True),
    "follower-cut": Row(faults.cut, NOT_SERVING),
    "leader-lossy": Row(faults.lossy, LIMPING, hits_leader=True),
    "follower-lossy": Row(faults.lossy, LIMPING),
    "leader-slow": Row(faults.slow, WELL, hits_leader=True),
    "follower-slow": Row(faults.slow, WELL, has_bulk_writer=True),
    # Without the bulk writer, the replica keeps applying entries, and so keeps its clients.
    "leader-hung": Row(faults.hung, DEGRADED, hits_leader=True),
    "follower-hung": Row(faults.hung, DEGRADED),
    "leader-hung-bulk": Row(faults.hung, BEHIND, hits_leader=True, has_bulk_writer=True),
    "follower-hung-bulk": Row(faults.hung, BEHIND, has_bulk_writer=True),
    "rolling": Row(faults.rolling, WELL, hits_leader=True, has_bulk_writer=True, seconds=5),
    "all-hung": Row(faults.all_hung, NO_WRITES),
    "down-and-hung": Row(faults.down_and_hung, NO_WRITES),
}
