"""Checks that no election begins while the leader still reaches a quorum (invariant 93).

Hand-overs are exempt, and so are elections in a period that the run has excused (`excuse`).
"""

from functools import partial

from coord.core.consensus.epochs import owner_of
from tests.simulation.clock import MS
from tests.simulation.invariant_table import exercised
from tests.simulation.invariants import require
from tests.simulation.tcp import Machine

STEADY_US = 3000 * MS
"""How long after a silence an election may begin: the timeout, its jitter, and the pre-vote."""


class Elections:
    """Records when data arrive between replicas, to detect an election against a healthy leader."""

    def __init__(self, world) -> None:
        self._world = world
        self._silence_us = world.plan.election_ms * MS * 9 // 10
        self._arrivals: dict[tuple[Machine, int], tuple[int, int]] = {}
        """By (sender, receiver): when data last arrived, and since when without a long silence."""
        self._epoch = 0
        self._leader = None
        """The process that is the established leader of the newest epoch, or None."""
        self._excused_until = 0
        self.led_at = 0.0
        """When the newest leader was established, in seconds."""
        self._resigned_at = -STEADY_US
        for number, machine in world.machines.items():
            machine.on_arrival = partial(self._arrived, number)

    def _arrived(self, receiver: int, sender: Machine) -> None:
        now = self._world.timeline.now
        last, since = self._arrivals.get((sender, receiver), (now, now))
        self._arrivals[sender, receiver] = now, since if now - last < self._silence_us else now

    def excuse(self, duration_us: float = STEADY_US) -> None:
        """Allow elections for `duration_us`, even against a leader that reaches a quorum.

        A closed link can cause an election before any replica has been silent for long.
        """
        self._excused_until = self._world.timeline.now + duration_us

    def observe(self, life) -> None:
        """After a replica's round, check whether it has begun an election, leads, or resigns."""
        node = life.node
        promised = node._journal.promised
        if promised > self._epoch and owner_of(promised) == life.id:
            self._begins(life.id)
            self._epoch = promised
            self._leader = None
        if node.leader == life.id and node.epoch == self._epoch and node.established:
            if self._leader is None:
                self._world.trace("leader", life.id)
                self.led_at = self._world.clock.current_time()
            self._leader = life
            if node.is_resigning:
                if self._world.timeline.now - self._resigned_at >= STEADY_US:
                    self._world.hand_overs.resigns(life)
                self._resigned_at = self._world.timeline.now

    def _begins(self, candidate: int) -> None:
        world = self._world
        world.trace("candidate", candidate)
        leader = self._leader
        if leader is None or leader.host.life is not leader:
            return
        if world.timeline.now - self._resigned_at < STEADY_US:
            world.counts["hand-over"] += 1  # invariant 100 has checked its cause
            return
        # Data must flow both ways: a leader that gets no answers rightly stops serving (rule L4).
        hearing = {
            number
            for number in world.living
            if self._hears(number, leader.machine)
            and self._hears(leader.id, world.machines[number])
        }
        has_quorum = world.system.is_replication_quorum({leader.id, *hearing})
        if has_quorum and world.timeline.now < self._excused_until:
            world.excuses["93, a needed link was closed"] += 1
            return
        require(
            not has_quorum,
            f"93: replica {candidate} begins an election, while data keep arriving in both"
            f" directions between leader {leader.id} and {sorted(hearing)}",
        )
        world.counts[exercised(93)] += 1

    def _hears(self, receiver: int, sender: Machine) -> bool:
        now = self._world.timeline.now
        last, since = self._arrivals.get((sender, receiver), (0, now))
        return now - last < self._silence_us and now - since >= STEADY_US
