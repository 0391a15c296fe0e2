"""Injects a recurring fault at one replica, the *victim*.

A second replica may be down throughout.
"""

import math
import random

import trio

from tests.simulation.flavours import SECOND
from tests.simulation.liveness.clients import PROGRAM, ClientMachine
from tests.simulation.liveness.dying_holders import STEP_S, DyingHolders
from tests.simulation.liveness.plan import RELINK_S, Fault
from tests.simulation.liveness.world import LivenessWorld
from tests.simulation.tcp import SEGMENT_BYTES

OUTAGE_SHARE_MAX = 1 / 5


class RecurringFault:
    def __init__(self, world: LivenessWorld, deaths: DyingHolders) -> None:
        """Choose the victim, and stop another replica if the plan says so.

        Needs a current leader.
        """
        self._world = world
        self._plan = plan = world.plan
        self._deaths = deaths
        self._random = random.Random(f"recurring {plan.seed}")
        follower, other = self._random.sample(sorted(set(world.replicas) - {world.leader}), 2)
        self._victim = world.leader if plan.fault is Fault.LEADER_STALLS else follower
        if plan.recurrence.is_one_down:
            world.counts["fault one replica down"] += 1
            world.hosts[other].stop()
        self._is_spare = world.system.is_replication_quorum(set(world.living) - {self._victim})

    async def inject(self, nursery: trio.Nursery) -> None:
        """Start lock holders that get killed, and repeat the fault until their locks pass on.

        The fault also ends after a time limit.
        """
        world, plan, deaths = self._world, self._plan, self._deaths
        has_fault = trio.Event()
        await nursery.start(self._write, has_fault)
        await deaths.start(nursery, has_fault, {self._victim})
        await trio.sleep(self._random.uniform(0, 4))
        world.trace("fault:", plan.fault.value, "victim", self._victim, plan.recurrence)
        world.counts[f"fault {plan.fault.value}"] += 1
        has_fault.set()
        if self._is_minor():
            ends_at = trio.current_time() + 2 * STEP_S + 2 * plan.passing_s
        else:
            ends_at = trio.current_time() + 2 * STEP_S + plan.timeout_s
            deaths.bounded_from = math.inf
        while trio.current_time() < ends_at and not deaths.have_all_passed:
            next_at = trio.current_time() + plan.recurrence.every_s
            await self._strike(nursery)
            with trio.move_on_at(next_at):
                await deaths.finish()
        world.trace("the fault ends")
        world.counts["a lock outlasts the fault"] += not deaths.have_all_passed
        world.tcp.pass_long_packets()
        deaths.bounded_from = min(deaths.bounded_from, trio.current_time())

    def _is_minor(self) -> bool:
        """Whether the fault is *minor*: writes commit, and outages take at most 20% of the time."""
        fault, recurrence = self._plan.fault, self._plan.recurrence
        if fault in (Fault.FOLLOWER_STALLS, Fault.LEADER_STALLS):
            outage_s = recurrence.lasts_s
        elif self._is_spare:
            return True
        elif fault is Fault.LONG_PACKETS:
            return False
        else:
            outage_s = recurrence.lasts_s + RELINK_S
        return outage_s / OUTAGE_SHARE_MAX <= min(recurrence.every_s, self._plan.passing_s) + 1e-6

    async def _strike(self, nursery: trio.Nursery) -> None:
        world, lasts_s = self._world, self._plan.recurrence.lasts_s
        host, machine = world.hosts[self._victim], world.machines[self._victim]
        world.trace(self._plan.fault.value, self._victim)
        is_needed = not self._is_spare or world.leader in (None, self._victim)
        if is_needed and self._plan.fault in (Fault.BREAKING_LINK, Fault.CRASH_LOOP):
            world.elections.excuse()
        match self._plan.fault:
            case Fault.FOLLOWER_STALLS | Fault.LEADER_STALLS:
                host.pause(int(lasts_s * SECOND))
                self._deaths.stalls_ended_at.append(trio.current_time() + lasts_s)
            case Fault.BREAKING_LINK:
                world.tcp.reset(machine, list(world.machines.values()))
            case Fault.CRASH_LOOP:
                host.stop()
                await trio.sleep(lasts_s)
                world.start(self._victim, nursery)
            case Fault.LONG_PACKETS:
                world.tcp.drop_long_packets(machine, world.machines.values())

    async def _write(self, has_fault: trio.Event, task_status: trio.TaskStatus) -> None:
        """Once the fault begins, write values that fill two TCP segments, which a wrong MTU drops.

        Depending on the seed, write every 0.7 s, every 8 s or only once.
        """
        world = self._world
        program = ClientMachine(world, "a writer", "A", sorted(set(world.living) - {self._victim}))
        PROGRAM.set(program.machine.name)
        pause_s = self._random.choice((0.7, 8, math.inf))
        async with program.connect() as zk:
            task_status.started()
            await has_fault.wait()
            while True:
                await zk.put("/long", bytes(2 * SEGMENT_BYTES), idempotent=True)
                world.answered += 1
                await trio.sleep(pause_s)
