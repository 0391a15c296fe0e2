"""Stalls the disks of one, several or all replicas without warning, once or repeatedly."""

import math
import random

import trio

from tests.simulation.flavours import SECOND
from tests.simulation.invariant_table import exercised
from tests.simulation.invariants import require
from tests.simulation.liveness.dying_holders import DyingHolders
from tests.simulation.liveness.faults import FaultInjector
from tests.simulation.liveness.limits import Limit
from tests.simulation.liveness.programs import Programs
from tests.simulation.liveness.world import LivenessWorld

AFTER_ELECTION_S = 3
"""No stall begins this soon after an election, because a change of leader needs the disks.

The exception is a run that provokes `Limit.STALL_DURING_A_HAND_OVER`.
"""


class StalledDisks(FaultInjector):
    def __init__(self, world: LivenessWorld, programs: Programs, deaths: DyingHolders) -> None:
        super().__init__(world, programs, random.Random(f"stalled disks {world.plan.seed}"))
        self._stall = world.plan.disk_stall
        self._deaths = deaths

    async def inject(self, nursery: trio.Nursery) -> None:
        """Stall the plan's disks as often as it says. Return when the last stall has ended."""
        world = self.world
        await trio.sleep(self._random.uniform(0, 12))
        world.counts[f"fault {world.plan.fault.value}"] += 1
        self._programs.has_fault.set()
        for _ in range(self._stall.times):
            await self._until_settled()
            self._programs.is_busy_time = True
            await self._strike(nursery)
            self._programs.is_busy_time = False
            await trio.sleep(self._stall.pause_s)

    async def _until_settled(self) -> None:
        if self.plan.meets is Limit.STALL_DURING_A_HAND_OVER:
            return
        while self._is_electing():  # noqa: ASYNC110 - the world has no event for it
            await trio.sleep(0.2)

    def _is_electing(self) -> bool:
        world = self.world
        if world.leader is None or world.hosts[world.leader].life.node.is_resigning:
            return True
        return trio.current_time() < world.elections.led_at + AFTER_ELECTION_S

    async def _strike(self, nursery: trio.Nursery) -> None:
        world, stall = self.world, self._stall
        if stall.stops_writes:
            self._deaths.bounded_from = math.inf
        for number in self._victims():
            await trio.sleep(self._random.uniform(0, stall.stagger_s))
            await self._until_settled()
            world.trace("the disk of replica", number, "stalls for", stall.lasts_s)
            world.hosts[number].stall_disk(int(stall.lasts_s * SECOND))
        if self.plan.meets is Limit.RESTART_WHILE_DISKS_STALL:
            await self._restart_one(nursery)
        with trio.move_on_after(stall.lasts_s):
            while True:
                await trio.sleep(0.2)
                self._check_leases()
        if stall.stops_writes:
            self._deaths.bounded_from = trio.current_time()

    def _check_leases(self) -> None:
        world = self.world
        for number, host in world.hosts.items():
            if host.life.replica.lease.holds(host.clock.now_ms()):
                continue
            if self._is_electing() and not self._stall.stops_writes:
                world.excuses["98, an election while writes commit"] += 1
            else:
                require(self.plan.loss > 0, f"98: replica {number} has no lease while disks stall")
                world.excuses["98, lost packets"] += 1
        world.counts[exercised(98)] += 1

    def _victims(self) -> list[int]:
        world = self.world
        shuffled = self._random.sample(list(world.replicas), len(world.replicas))
        match self._stall.disks:
            case "a follower's":
                return [next(each for each in shuffled if each != world.leader)]
            case "the leader's":
                return [world.leader]
            case "a quorum's":
                victims = []
                while world.system.is_replication_quorum(set(shuffled)):
                    victims.append(shuffled.pop())
                return victims
        return shuffled
