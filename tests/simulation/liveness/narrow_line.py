"""A line between sites loses bandwidth (*narrows*) in a burst of writes, while an operator works.

The line joins the leader's site and one of the sites A and B, where the client programs run. It
stays narrow. The replicas behind it lag, while the others commit quickly. The operator either:

* restarts a replica that lags, waits until no replica is behind, as the manual says, and then
  restarts one that can be spared; or
* asks to remove a replica other than the leader, or to make it an observer. The leader may refuse
  that only if at least half of the remaining voters lag.

A run that provokes `Limit.RESTART_WHILE_ANOTHER_LAGS` first restarts a replica in site C, instead
of one that lags.
"""

import trio

from coord.base.wire.requests import ReconfigRequest
from coord.programs.admin_requests import alter
from tests.simulation.invariants import require
from tests.simulation.liveness.clients import PROGRAM, SUPER_USER, ClientMachine
from tests.simulation.liveness.faults import SETTLE_S, FaultInjector
from tests.simulation.liveness.limits import Limit

UNNOTICED_S = 2
"""The least time between the start of a burst of writes and the operator's action.

Before that, the leader cannot know which replicas will lag.
"""
CATCH_UP_S = 120


class NarrowLine(FaultInjector):
    async def inject(self, nursery: trio.Nursery) -> None:
        """Throttle a line between sites, write a burst, and restart or change members.

        Return when all replicas have caught up.
        """
        world, rng, burst = self.world, self._random, self.plan.narrowing
        await trio.sleep(rng.uniform(0, 4))
        await self._until(lambda: world.leader, "no replica leads")
        near = world.machines[world.leader].site
        far = rng.choice("AB".replace(near, ""))
        behind = [number for number in world.replicas if world.machines[number].site == far]
        program = ClientMachine(world, "the operator", near, world.replicas)
        async with program.connect(auth=SUPER_USER) as zk:
            PROGRAM.set(program.machine.name)
            async with trio.open_nursery() as tasks:
                tasks.start_soon(self._programs.watched.keep_changing, zk)
                tasks.start_soon(self._programs.watched.keep_checking)
                await trio.sleep(1)
                self._narrow(near, far)
                async with trio.open_nursery() as writing:
                    size = burst.narrow_mbit * 125_000 * burst.seconds / len(behind)
                    values = iter(range(int(size / burst.value_bytes) + 1))
                    for _ in range(burst.writers):
                        writing.start_soon(self._write, near, values)
                    await self._operate(zk, behind, nursery)
                await self._until(self._are_all_current, "a replica is behind")
                if not burst.changes_members:
                    await self._stop_and_start(nursery)
                await trio.sleep(SETTLE_S)
                tasks.cancel_scope.cancel()

    async def _operate(self, zk, behind: list[int], nursery: trio.Nursery) -> None:
        burst = self.plan.narrowing
        if self.plan.meets is not Limit.CHANGE_AS_A_BURST_BEGINS:
            await trio.sleep(UNNOTICED_S + self._random.uniform(0, 0.6 * burst.seconds))
        if burst.changes_members:
            await self._change_members(zk)
        elif self.plan.meets is Limit.RESTART_WHILE_ANOTHER_LAGS:
            await self._restart(self.plan.sites.index("C") + 1, nursery)
        else:
            await self._restart(self._random.choice(behind), nursery)

    def _narrow(self, near: str, far: str) -> None:
        world = self.world
        world.trace("fault: the line between", near, "and", far, self.plan.narrowing)
        world.counts[f"fault {self.plan.fault.value}"] += 1
        self._programs.has_fault.set()
        for way in (near, far), (far, near):
            world.tcp.lines[way].mbit = self.plan.narrowing.narrow_mbit

    async def _write(self, site: str, values) -> None:
        """Write at the leader once for each item of `values`, an iterator shared by all writers."""
        program = ClientMachine(self.world, "a writer", site, [self.world.leader])
        async with program.connect() as zk:
            for _ in values:
                await zk.put("/burst", bytes(self.plan.narrowing.value_bytes), idempotent=True)

    async def _change_members(self, zk) -> None:
        world = self.world
        number = self._random.choice([each for each in world.replicas if each != world.leader])
        observer = f"server.{number}=p{number}:1:1001:observer;c{number}:1"
        joining, leaving = self._random.choice(((observer, None), (None, str(number))))
        if self.plan.quorums != "majority":
            joining = ",".join(filter(None, (joining, "quorums=majority")))
        remaining = set(world.replicas[: self.plan.voters]) - {number}
        committed = len(world.invariants.sequence)
        lagging = {each for each in remaining if world.hosts[each].life.node.last_index < committed}
        refusal = (await alter(zk, ReconfigRequest(joining, leaving, None, -1))).refusal
        if refusal and world.history.configuration.member(number) is None:
            # The reply was lost, and the repeat is refused. `coord member` checks for that too.
            world.counts["change during lag: repeated"] += 1
            refusal = ""
        is_due = "missing or behind" in refusal and 2 * len(lagging) >= len(remaining)
        require(is_due or not refusal, f"92: only {sorted(lagging)} lag, but {refusal}")
        world.trace("change:", joining, leaving, refusal or "is made")
        world.counts["change during lag"] += 1
        world.counts["change during lag: refused"] += bool(refusal)
        world.excuses["92, a change would leave only quorums that lag"] += bool(refusal)

    def _are_all_current(self) -> bool:
        """Whether all replicas serve and none is behind, as `coord status --strict` demands."""
        replicas = [host.life.replica for host in self.world.hosts.values()]
        return all(each.serves and not each.lag.is_behind for each in replicas)

    async def _until(self, condition, fault: str) -> None:
        with trio.move_on_after(CATCH_UP_S) as limit:
            while not condition():  # noqa: ASYNC110 - the world has no event for it
                await trio.sleep(0.2)
        require(not limit.cancelled_caught, f"92: {fault} after {CATCH_UP_S} s")
