"""A run in which nobody may lose a lock. Its faults, which `plan` states, never heal.

In each of the sites A and B, some programs hold a leadership and seldom or never write. Another
program keeps writing.

90. No hold is lost.
91. No program's session expires.
92. Every write of a program is answered within the plan's bound. At the end every program writes.
93. No election but a hand-over begins while the leader's data keep arriving at a replication
    quorum: see `elections`.

The invariants of the replicas, 1 to 5 and 7 to 14, are checked as well.
"""

import math
import os
import random
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager

import pytest
import trio

from coord import client
from coord.client._requests import introduction
from coord.client.testing.chance import decided_by
from coord.wire.requests import IntroduceRequest
from tests.simulation.clock import MS
from tests.simulation.flavours import SECOND
from tests.simulation.invariants import Violation, require
from tests.simulation.library import _first_in
from tests.simulation.liveness.clients import (
    PROGRAM,
    ClientMachine,
    client_log_in,
    put_clients_on_tcp,
)
from tests.simulation.liveness.plan import (
    LARGE_BYTES,
    LARGE_EVERY_S,
    SILENT_SERVER_BOUND_S,
    SLOW_LINKS_MS,
    STALL_EVERY_S,
    STALL_S,
    Fault,
    draw_liveness_plan,
)
from tests.simulation.liveness.server import TcpConnection
from tests.simulation.liveness.world import LivenessWorld
from tests.simulation.run import Run
from tests.simulation.tcp import Machine

HOLDERS = 3
"""In each site that has programs."""
HOLDERS_WRITE_EVERY_S = (8, math.inf, math.inf)
WRITE_EVERY_S = 0.7
LARGE_BOUND_S = 30
START_S = 20
"""The ensemble serves, and all programs have their sessions and holds, within this time."""
RESTART_S = (0.3, 1.0)
"""From the end of a stopped process until the next one listens."""
SETTLE_S = 2
"""No large write begins for this long after a restart."""
APART_S = 6
"""The least time between the fault and the planned stop, in either order."""

Work = Callable[[ClientMachine, client.Client, trio.TaskStatus], Awaitable[None]]


class LivenessRun(Run):
    world_class = LivenessWorld
    draw_plan = staticmethod(draw_liveness_plan)
    world: LivenessWorld

    def __init__(self, plan, *, is_traced: bool = False) -> None:
        super().__init__(plan, is_traced=is_traced)
        self._random = random.Random(f"events {plan.seed}")
        self._only_server = self._random.choice([n for n in plan.replicas if n < plan.voters])
        self._has_fault = trio.Event()
        self._is_over = trio.Event()
        self._working = 0
        self._hanging: set[int] = set()
        self._silent_until: dict[Machine, float] = {}
        """For each machine whose connection a cut has hit: when it must have found that out."""
        self._lines_in_use = trio.Lock()
        """Held by a large write until all replicas have it, and by the planned stop."""
        self.longest_s = 0.0
        """The longest that a small write has taken."""

    def to_the_end(self) -> None:
        clock = self.world.clock
        with self._isolated():
            try:
                trio.run(self._main, clock=clock)
            except BaseExceptionGroup as group:
                clock.failure = clock.failure or _first_in(group)
        if clock.failure is not None:
            raise clock.failure

    @contextmanager
    def _isolated(self) -> Iterator[None]:
        seed = self.plan.seed
        with pytest.MonkeyPatch.context() as patch, decided_by(seed):
            patch.setattr(os, "urandom", random.Random(f"urandom {seed}").randbytes)
            patch.setattr(introduction, "this_process", lambda: IntroduceRequest("host", 1))
            put_clients_on_tcp(patch)
            with client_log_in(self.world, patch):
                yield

    async def _main(self) -> None:
        with self.world.clock.scope:
            async with trio.open_nursery() as nursery:
                for number in self.world.hosts:
                    self._start(number, nursery)
                await self._start_programs(nursery)
                await self._inject(nursery)
                async with self._lines_in_use:  # for the holders, which all write at the end
                    self._is_over.set()
                while self._working:  # noqa: ASYNC110 - invariant 92 bounds the wait
                    await trio.sleep(0.1)
                nursery.cancel_scope.cancel()

    def _start(self, number: int, nursery: trio.Nursery) -> None:
        host = self.world.hosts[number]
        host.start()
        nursery.start_soon(host.life.serve)

    # ------------------------------------------------------------------------------- programs

    async def _start_programs(self, nursery: trio.Nursery) -> None:
        world = self.world
        everybody = world.replicas
        wanted = [(self._write, site, everybody) for site in "AB"]
        wanted += [(self._hold, site, everybody) for site in "AB" * HOLDERS]
        if self.plan.fault is Fault.LARGE_WRITES:
            wanted.append((self._write_large, self._random.choice("AB"), everybody))
        if self.plan.fault is Fault.ONE_SERVER:
            site = world.machines[self._only_server].site
            wanted += [(self._hold, site, [self._only_server])] * HOLDERS
        with trio.move_on_after(START_S) as limit:
            while world.leader is None:  # noqa: ASYNC110 - the world has no event for it
                await trio.sleep(0.2)
            async with trio.open_nursery() as starting:
                for number, (work, site, servers) in enumerate(wanted, 1):
                    program = ClientMachine(world, f"program {site}{number}", site, servers)
                    world.programs.append(program)
                    starting.start_soon(nursery.start, self._use, program, work)
        require(not limit.cancelled_caught, f"92: programs have not started after {START_S} s")

    async def _use(self, program: ClientMachine, work: Work, task_status: trio.TaskStatus) -> None:
        name = program.machine.name
        self._working += 1
        await trio.sleep(self._random.uniform(0, 1.5))  # spreads their pings
        PROGRAM.set(name)
        async with program.connect() as zk:
            session = zk.session
            self.world.sessions[session.id] = name
            try:
                await work(program, zk, task_status)
                require(zk.session is session, f"91: {name} has lost its session")
                self.world.counts["premise 91"] += 1
            except Exception as error:  # noqa: BLE001 - the first failure ends the run
                self.world.clock.fail(_first_in(error))
            self._working -= 1
            await trio.sleep_forever()

    async def _hold(self, program: ClientMachine, zk: client.Client, task_status) -> None:
        name = program.machine.name
        pause_s = self._random.choice(HOLDERS_WRITE_EVERY_S)
        # A sync waits behind the holder's own write, and so behind any large one. A ping does not.
        prove = "ping" if self.plan.fault is Fault.LARGE_WRITES and pause_s < math.inf else None
        async with zk.lead(f"/leaders/{name}", b"", prove=prove) as term:
            task_status.started()
            try:
                while not self._is_over.is_set():
                    with trio.move_on_after(pause_s * self._random.uniform(0.5, 1.5)):
                        await self._is_over.wait()
                    await self._put(program, zk)
            finally:  # LockLost comes only after the release, which needs a server
                if term.lost:
                    self.world.clock.fail(Violation(f"90: {name} has lost its leadership"))
        self.world.counts["premise 90"] += 1

    async def _write(self, program: ClientMachine, zk: client.Client, task_status) -> None:
        await self._put(program, zk)
        task_status.started()
        while not self._is_over.is_set():
            await trio.sleep(self._random.uniform(0, 2 * WRITE_EVERY_S))
            await self._put(program, zk)

    async def _write_large(self, program: ClientMachine, zk: client.Client, task_status) -> None:
        await self._put(program, zk)
        task_status.started()
        await self._has_fault.wait()
        while not self._is_over.is_set():
            due = trio.current_time() + LARGE_EVERY_S
            async with self._lines_in_use:
                if self._is_over.is_set():
                    return
                await self._put(program, zk, LARGE_BYTES)
                await self._until_level()
            with trio.move_on_at(due):
                await self._is_over.wait()

    async def _until_level(self) -> None:
        index = len(self.world.invariants.sequence)
        with trio.move_on_after(LARGE_BOUND_S) as limit:
            for host in self.world.hosts.values():
                while host.life.replica.applied.index < index:  # noqa: ASYNC110 - no event for it
                    await trio.sleep(0.2)
        require(not limit.cancelled_caught, f"92: a replica lags for over {LARGE_BOUND_S} s")

    async def _put(self, program: ClientMachine, zk: client.Client, size: int = 10) -> None:
        world = self.world
        name = program.machine.name
        is_large = size == LARGE_BYTES
        bound_s = LARGE_BOUND_S if is_large else self.plan.bound_s
        began = trio.current_time()
        with trio.move_on_after(LARGE_BOUND_S + 1):
            await zk.put(f"/{name}", bytes(size), idempotent=True)
        seconds = trio.current_time() - began
        if began < self._silent_until.get(program.machine, 0):
            bound_s = SILENT_SERVER_BOUND_S
        require(seconds <= bound_s, f"92: a write of {name} takes {seconds:.1f} s, not {bound_s} s")
        if seconds > 1:
            world.trace(name, f"has written {size} bytes in {seconds:.1f} s")
        if not is_large:
            self.longest_s = max(self.longest_s, seconds)
        world.answered += 1
        world.counts["premise 92"] += 1

    # --------------------------------------------------------------------------------- faults

    async def _inject(self, nursery: trio.Nursery) -> None:
        rng = self._random
        await trio.sleep(rng.uniform(0, 4))
        stops_first = self.plan.fault is Fault.ONE_SERVER or rng.random() < 0.5
        if stops_first:
            await self._restart_one(nursery)
            await trio.sleep(APART_S - SETTLE_S + rng.uniform(0, 4))
        self._begin_fault(nursery)
        with trio.move_on_after(self.plan.faulty_ms / 1000) as fault:
            await trio.sleep(APART_S + rng.uniform(0, 4))
            if not stops_first:
                with trio.CancelScope(shield=True):
                    await self._restart_one(nursery)
                fault.deadline = max(fault.deadline, trio.current_time() + APART_S - SETTLE_S)
            await trio.sleep_forever()

    def _begin_fault(self, nursery: trio.Nursery) -> None:
        world = self.world
        rng = self._random
        fault = self.plan.fault
        leader = world.leader or 1
        follower = rng.choice([each for each in world.replicas if each != leader])
        world.trace("fault:", fault.value, "leader", leader, "follower", follower)
        world.counts[f"fault {fault.value}"] += 1
        self._has_fault.set()
        match fault:
            case Fault.SITES_CUT:
                self._cut(world.machines_in("A"), world.machines_in("B"))
            case Fault.PAIR_CUT:
                self._cut([world.machines[leader]], [world.machines[follower]])
            case Fault.DEATH:
                self._kill(rng.choice((leader, follower)))
            case Fault.STALLS:
                nursery.start_soon(self._keep_stalling, rng.choice((leader, follower)))
            case Fault.SLOW_LINKS:
                world.machines[leader].extra_us = SLOW_LINKS_MS * MS

    def _cut(self, some: list[Machine], others: list[Machine]) -> None:
        tcp = self.world.tcp
        ways = [(some, others), (others, some)]
        for senders, receivers in self._random.sample(ways, self._random.choice((1, 2))):
            self.world.trace("cut from", senders[0].name, "to", receivers[0].name)
            tcp.cut(senders, receivers)
        for sock in tcp.sockets.values():
            if not tcp.connects(sock.machine, sock.other.machine):
                self._silent_until[sock.machine] = trio.current_time() + SILENT_SERVER_BOUND_S

    def _kill(self, number: int) -> None:
        host = self.world.hosts[number]
        how = self._random.choice(("is killed", "falls silent", "hangs"))
        self.world.trace("replica", number, how)
        if how == "hangs":
            self._hanging.add(number)
            host.life.tasks.cancel()
            host.pause(1 << 50)
        else:
            host.stop(is_silent=how == "falls silent")

    async def _keep_stalling(self, number: int) -> None:
        self._hanging.add(number)
        while True:
            self.world.trace("replica", number, "stalls")
            self.world.hosts[number].pause(STALL_S * SECOND)
            await trio.sleep(STALL_EVERY_S)

    async def _restart_one(self, nursery: trio.Nursery) -> None:
        """Make the planned stop, between two large writes: to resume a session is a write too."""
        async with self._lines_in_use:
            await self._stop_and_start(nursery)
            await trio.sleep(SETTLE_S)

    async def _stop_and_start(self, nursery: trio.Nursery) -> None:
        """Stop a replica as an operator does, if one can be spared, and start it again."""
        world = self.world
        spare = [number for number in world.living if self._can_spare(number)]
        if not spare:
            return
        number = self._random.choice(spare + [world.leader] * (2 * (world.leader in spare)))
        if self.plan.fault is Fault.ONE_SERVER:
            number = self._only_server
        life = world.hosts[number].life
        world.trace("planned stop", number)
        world.counts["planned stop"] += 1
        crowd = Machine("crowd", life.machine.site)
        for _ in range(self.plan.crowd):
            life.input(TcpConnection, life, world.tcp.pair(life.machine, crowd)[0])
        await trio.sleep(0.01)
        await life.prepare_stop()
        world.hosts[number].stop()
        await trio.sleep(self._random.uniform(*RESTART_S))
        self._start(number, nursery)

    def _can_spare(self, number: int) -> bool:
        """Whether the leader, or else every successor, keeps both quorums and serves everybody.

        A replica that has the fault is never stopped: that would do the ensemble's work for it.
        """
        world = self.world
        if number in self._hanging or world.machines[number].extra_us or world.leader is None:
            return False
        rest = set(world.living) - self._hanging - {number}

        def serves_all(leader: int) -> bool:
            connects = world.tcp.connects
            linked = {n for n in rest if connects(world.machines[n], world.machines[leader])}
            system = world.system
            has_quorums = system.is_election_quorum(linked) and system.is_replication_quorum(linked)
            return has_quorums and all(
                any(connects(program.machine, world.machines[n]) for n in linked)
                for program in world.programs
            )

        return all(map(serves_all, rest if number == world.leader else [world.leader]))

    def __str__(self) -> str:
        plan = self.plan
        return (
            f"{plan.fault.value}, {plan.distance}, {plan.loss:.1%} loss, {plan.mbit} Mbit/s"
            f"{', TLS' * plan.has_tls}: writes took up to {self.longest_s:.1f} s;"
            f" {super().__str__()}"
        )
