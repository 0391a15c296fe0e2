"""Checks that a hand-over of the leadership has a cause in the run (invariant 100).

The leader's planned stop or its removal is a cause. For any other hand-over, a replica must log a
reason. A reason that blames the leader's links is verified only while the lines between sites
differ in nothing but delay. A client's request is accepted as a reason without a check.
"""

import math
import re

from tests.simulation.invariant_table import exercised
from tests.simulation.invariants import require

ANNOUNCEMENT = re.compile(r"replica (\d+) will take over as leader")
REASONS = {
    "is preferred": "a site",
    "links are slow": "slow links",
    "links lose packets": "lossy links",
    "a client asked": "a request",
}
"""Maps a phrase of the log line that announces a hand-over to the hand-over's reason."""


class HandOvers:
    def __init__(self, world) -> None:
        self._world = world
        self._announced: dict[int, str] = {}
        """By epoch: the last reason that a replica has logged for replacing its leader."""

    def logged(self, life, line: str) -> None:
        """If a replica's log line announces a hand-over, check its reason as far as possible."""
        if (found := ANNOUNCEMENT.search(line)) is None:
            return
        reason = next(reason for phrase, reason in REASONS.items() if phrase in line)
        leader, successor = life.node.leader, int(found[1])
        self._announced[life.node.epoch] = reason
        require(
            self._is_true(reason, leader, successor),
            f"100: replica {successor} replaces leader {leader} for {reason}, but is no better",
        )

    def resigns(self, leader) -> None:
        """Check that a leader that has just begun to resign has a cause."""
        cause = self._cause(leader)
        require(cause is not None, f"100: leader {leader.id} resigns without a cause")
        self._world.counts[f"resignation for {cause}"] += 1
        self._world.counts[exercised(100)] += 1

    def _cause(self, leader) -> str | None:
        if leader.is_stopping:
            return "a planned stop"
        if leader.id not in leader.node.membership.voters:
            return "a removal"
        return self._announced.pop(leader.node.epoch, None)

    def _is_true(self, reason: str, leader: int, successor: int) -> bool:
        if reason == "a site":
            return self._rank(successor) < self._rank(leader)
        if reason == "a request" or not self._are_lines_equal():
            return True
        # Distance makes links slow, but not lossy.
        return reason == "slow links" and self._quorum_us(successor) < self._quorum_us(leader)

    def _rank(self, number: int) -> int:
        site = self._world.machines[number].site
        return (self._world.plan.leader_sites + site).index(site)

    def _are_lines_equal(self) -> bool:
        """Whether the lines between sites differ only in delay, and no fault drops packets."""
        tcp = self._world.tcp
        if tcp.cuts or tcp.losses or tcp.small_mtus:
            return False
        lines = [
            sock.line
            for sock in tcp.sockets.values()
            if sock.machine.site != sock.other.machine.site
        ]
        return len({(line.mbit, line.loss) for line in lines}) <= 1

    def _quorum_us(self, number: int) -> float:
        """Return the round trip from a voter to the nearest replication quorum that is running."""
        world = self._world
        round_trips = sorted(
            (world.tcp.round_trip_us(world.machines[number], world.machines[other]), other)
            for other in world.living
            if world.hosts[other].paused_until <= world.timeline.now
        )
        reached = {number}
        for round_trip_us, other in round_trips:
            reached.add(other)
            if world.system.is_replication_quorum(reached):
                return round_trip_us
        return math.inf
