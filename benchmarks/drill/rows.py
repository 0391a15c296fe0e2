"""The rows of the drill: a fault, the replica that it hits, and what to expect."""

from typing import NamedTuple

from benchmarks.drill import faults
from benchmarks.drill.verdict import Expected

WELL = Expected(statuses={0})
NOT_SERVING = Expected(statuses={1})
LIMPING = Expected(statuses={0, 1, 4})
"""Allows several exit statuses of `coord status` if a replica is short of CPU or loses packets.

Whether such a replica answers in time, and may serve clients just then, is a matter of chance.
"""
REPLACED = LIMPING._replace(moves_leader=True)
HUNG = Expected(statuses={1, 4})
"""The expectation for a hung disk, which allows two exit statuses of `coord status`.

A replica with a hung disk falls behind after 4 MiB of writes. Even without the bulk writer (the
client that writes large values), the clients write that much if the fault lasts long.
"""
NO_WRITES = Expected(statuses={1}, stops_writes=True)


class Row(NamedTuple):
    fault: faults.Fault
    expected: Expected
    hits_leader: bool = False
    has_bulk_writer: bool = False
    seconds: float = 15
    """The minimum duration of the fault.

    Within the default of 15 s, a session or a reservation can expire, and a replica reports its
    hung disk. The client that writes large values exceeds what a replica can apply without a disk.
    """
    idle_s: float = 0
    """How long the servers run without clients at first. They must then raise no alert."""


ROWS = {
    "none": Row(faults.none, WELL, has_bulk_writer=True, idle_s=20),
    "leader-killed": Row(faults.killed, NOT_SERVING, hits_leader=True),
    "follower-killed": Row(faults.killed, NOT_SERVING, has_bulk_writer=True),
    "leader-stopped": Row(faults.stopped, NOT_SERVING, hits_leader=True),
    "follower-stopped": Row(faults.stopped, NOT_SERVING, has_bulk_writer=True),
    "leader-starved": Row(faults.starved, REPLACED, hits_leader=True),
    "follower-starved": Row(faults.starved, LIMPING),
    "leader-cut": Row(faults.cut, NOT_SERVING, hits_leader=True, has_bulk_writer=True),
    "follower-cut": Row(faults.cut, NOT_SERVING),
    # The loss is random, so these two rows fail at times.
    "leader-lossy": Row(faults.lossy, REPLACED, hits_leader=True),
    "follower-lossy": Row(faults.lossy, LIMPING),
    "leader-slow": Row(faults.slow, WELL, hits_leader=True),
    "follower-slow": Row(faults.slow, WELL, has_bulk_writer=True),
    # Without the bulk writer, the replica keeps applying entries for a long time, and keeps its
    # clients.
    "leader-hung": Row(faults.hung, HUNG, hits_leader=True),
    "follower-hung": Row(faults.hung, HUNG),
    "leader-hung-bulk": Row(faults.hung, HUNG, hits_leader=True, has_bulk_writer=True),
    "follower-hung-bulk": Row(faults.hung, HUNG, has_bulk_writer=True),
    "rolling": Row(faults.rolling, WELL, hits_leader=True, has_bulk_writer=True, seconds=5),
    "all-hung": Row(faults.all_hung, NO_WRITES),
    "down-and-hung": Row(faults.down_and_hung, NO_WRITES),
}
