"""A run in which living holders must keep their locks, and dead ones lose them, under a fault.

Under the lasting faults that `plan` states:

90. No hold is lost. `dying_holders` names the exceptions, for holders that will be killed.
91. No program's session expires.
92. Every small write of a program is answered within the plan's bound, or within
    SILENT_SERVER_BOUND_S if its own connection is cut. A large write has LARGE_BOUND_S. At the end
    most programs write again.
93. No election but a hand-over begins while data keep arriving in both directions between the
    leader and a replication quorum, unless a needed link was closed: see `elections`.
94. While a line is narrow, every holder's watch shows each change, or a later one, within
    WATCH_BOUND_S.

Under the recurring faults too, with T as the dead holder's session timeout (see `dying_holders`):

95. The waiter behind a dead holder enters within 3T and two ticks, and within T + 1 s if there is
    no fault. The time counts from the death or the last election. It counts from the fault's end if
    that fault stops the writes, or if its outages take more than a fifth of the time. If the
    holder's host has died too, each recurring stall adds twice its length. Large writes or a narrow
    line add the plan's bound for one write. Without a fault, `release_on_crash` takes at most 1 s,
    unless the holder's host has died too.
96. The waiter behind a dead holder's reservation enters within the time to live and 1 s, plus the
    delay of two writes.
97. No waiter enters while the dead holder would have trusted its lock, unless the holder has used
    `release_on_crash` and only its process has died.

While disks stall:

98. Every replica keeps its lease (the leader's permission to answer pings), unless packets are
    lost, or the leader changes during a stall that does not stop the writes.

While the leader's links lose packets:

99. Another replica leads within LOSSY_LEADER_BOUND_S, and no hand-over for loss follows.

Always:

100. Each hand-over has a cause that exists in the run. If the lines differ only in delay, no leader
     is replaced for lossy links, and for slow ones only by a replica that is nearer to a
     quorum: see `hand_overs`.

Most invariants of consensus and storage (`invariants`) are checked as well, and so is that no
session expires early (29 and 33).
"""

import os
import random
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
import trio

from coord.base.wire.requests import IntroduceRequest
from coord.client._session import introduction
from coord.client.testing.chance import decided_by
from tests.simulation.library import first_in
from tests.simulation.liveness.clients import (
    client_log_in,
    put_clients_on_tcp,
)
from tests.simulation.liveness.dying_holders import DyingHolders
from tests.simulation.liveness.faults import FaultInjector
from tests.simulation.liveness.lossy_leader import LossyLeader
from tests.simulation.liveness.narrow_line import NarrowLine
from tests.simulation.liveness.plan import Fault, draw_liveness_plan
from tests.simulation.liveness.programs import Programs
from tests.simulation.liveness.recurring import RecurringFault
from tests.simulation.liveness.stalled_disks import StalledDisks
from tests.simulation.liveness.world import LivenessWorld
from tests.simulation.run import Run

INJECTORS = {Fault.NARROW_LINE: NarrowLine, Fault.LOSSY_LEADER: LossyLeader}


class LivenessRun(Run):
    """The `liveness` run of one seed: real replicas and clients on simulated TCP, under a fault.

    A scripted test (`Story`) overrides `_start_programs` and `_inject`.
    """

    world_class = LivenessWorld
    draw_plan = staticmethod(draw_liveness_plan)
    world: LivenessWorld

    def __init__(self, plan, *, is_traced: bool = False) -> None:
        super().__init__(plan, is_traced=is_traced)
        rng = random.Random(f"events {plan.seed}")
        self._programs = Programs(self.world, rng)
        self._deaths = DyingHolders(self.world)
        injector = INJECTORS.get(plan.fault, FaultInjector)
        self._injector = injector(self.world, self._programs, rng)

    def to_the_end(self) -> None:
        clock = self.world.clock
        with self._isolated():
            try:
                trio.run(self._main, clock=clock)
            except BaseExceptionGroup as group:
                clock.failure = clock.failure or first_in(group)
        if clock.failure is not None:
            raise clock.failure

    @contextmanager
    def _isolated(self) -> Iterator[None]:
        seed = self.plan.seed
        with pytest.MonkeyPatch.context() as patch, decided_by(seed):
            patch.setattr(os, "urandom", random.Random(f"urandom {seed}").randbytes)
            patch.setattr(introduction, "this_process", lambda: IntroduceRequest("host", 1))
            patch.setattr(introduction, "reported_pid", 1)  # a marker ends with a hash of it
            put_clients_on_tcp(patch)
            with client_log_in(self.world, patch):
                yield

    async def _main(self) -> None:
        with self.world.clock.scope:
            async with trio.open_nursery() as nursery:
                for number in self.world.hosts:
                    self.world.start(number, nursery)
                await self._start_programs(nursery)
                await self._inject(nursery)
                await self._programs.finish()
                for number in self.world.living:
                    self.world.invariants.ended(self.world.hosts[number].life)
                nursery.cancel_scope.cancel()

    async def _start_programs(self, nursery: trio.Nursery) -> None:
        await self._programs.start(nursery)

    async def _inject(self, nursery: trio.Nursery) -> None:
        if self.plan.disk_stall is not None:
            await self._deaths.start(nursery, self._programs.has_fault, faulty=set())
            await StalledDisks(self.world, self._programs, self._deaths).inject(nursery)
        elif self.plan.fault is Fault.LOSSY_LEADER:
            await self._injector.inject(nursery)
        elif self.plan.recurrence is None:
            await self._deaths.start(nursery, self._programs.has_fault, faulty=set())
            await self._injector.inject(nursery)
        else:
            await RecurringFault(self.world, self._deaths).inject(nursery)
        await self._deaths.finish()

    def __str__(self) -> str:
        plan = self.plan
        late_s = self._programs.watched.longest_s
        watches = f", events {late_s:.1f} s" if late_s else ""
        return (
            f"{plan.fault.value}, {plan.distance}, {plan.loss:.1%} loss, {plan.mbit} Mbit/s"
            f"{', TLS' * plan.has_tls}: writes took up to {self._programs.longest_s:.1f} s"
            f"{watches}, dead holders {self._deaths.longest_s:.1f} s at T = {plan.timeout_s} s;"
            f" {super().__str__()}"
        )
