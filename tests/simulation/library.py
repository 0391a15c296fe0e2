"""A run of the whole stack: the real client library, real replicas, and real storage.

A few clients run one workload, such as one of the `programs`, each in Trio or asyncio. Meanwhile
replicas lose power, and connections break or fall silent. Then the faults end, and a new client
checks what is stored. Finally, two new workers contend for a lock: see `single_tries`.
"""

import logging
import os
import random
import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial

import attrs
import pytest
import trio

from coord.base import jute
from coord.base.wire.requests import IntroduceRequest
from coord.client import Client
from coord.client._flavours import bridge
from coord.client._flavours.mailbox import Mailbox
from coord.client._session import introduction
from coord.client.testing.chance import decided_by
from coord.client.testing.connections import ClientStream
from coord.core.consensus.configuration import MemberRole
from coord.core.consensus.log import EntryKind, LogEntry
from coord.core.consensus.settings import Limits
from coord.core.operations import recent_changes
from coord.core.state.genesis import Settings
from coord.server.storage import snapshots
from tests.simulation import crashing_holders, lockouts, programs
from tests.simulation.administrator import CREDENTIAL
from tests.simulation.clock import MS
from tests.simulation.combinations import COMBINATIONS, combined
from tests.simulation.device import Devices
from tests.simulation.evicted_holders import Evicting
from tests.simulation.faults import Nemesis
from tests.simulation.flavours import (
    SECOND,
    AsyncioFlavour,
    SameThread,
    TimelineClock,
    TrioFlavour,
)
from tests.simulation.history import Sent
from tests.simulation.host import Host
from tests.simulation.invariants import Violation
from tests.simulation.network import hold_until
from tests.simulation.pipe import ClientPipe
from tests.simulation.plan import (
    SMALL,
    Faults,
    Plan,
    draw_quorums,
    sometimes,
    with_congestion,
    with_disk_waits,
    with_fast,
    with_placement,
)
from tests.simulation.replica_switching import make_clients_switch
from tests.simulation.run import RECOVERY_MS, Run
from tests.simulation.session_promises import ConnectionTap, SessionEnds
from tests.simulation.single_tries import SingleTries
from tests.simulation.taken_checker import TakenChecker
from tests.simulation.world import World

PROGRAMS = (
    programs.Locking,
    programs.Leasing,
    programs.Fencing,
    programs.Electing,
    programs.Queueing,
    programs.Adding,
    programs.Caching,
    programs.Tailing,
    crashing_holders.Crashing,
    programs.Releasing,
)
CHANGE_SECONDS = 5
LAG_US = 150 * MS
"""The delay of replies while a client's network lags.

It exceeds the client's safety margin for a lease or session.
"""


def draw_library_plan(seed: int) -> Plan:
    """Draw the settings of a run with the real client library and real files.

    The run is small and short, because both are slow.
    """
    rng = random.Random(f"library {seed}")
    voters = rng.choice((1, 2, 3, 3, 3, 3, 3, 3, 4))
    ids = range(1, voters + 1)
    quorums = "majority" if rng.random() < 0.7 else with_fast(rng, draw_quorums(rng, ids), ids)
    faults = Faults(
        delay_us=rng.choice((200, 1500)),
        disk_us=rng.choice((500, 2000, 6000)),
        crash_in_effects=rng.choice((0.0, 0.0, 0.001)),
        cut_in_flush=rng.choice((0.005, 0.01, 0.03)),
        crash=sometimes(rng, 0.3, 1500, 3000),
        bounce=sometimes(rng, 0.4, 1500),
        cut=sometimes(rng, 0.3, 1000),
        mutiny=sometimes(rng, 0.2, 1500),
        pause=sometimes(rng, 0.2, 1500),
        slow_disk=sometimes(rng, 0.2, 1000),
        full_disk=sometimes(rng, 0.1, 1500),
        wipe=sometimes(rng, 0.1, 1500),
        rot=sometimes(rng, 0.4, 250, 1000),
        client_cut=sometimes(rng, 0.8, 400, 1000),
    )
    if PROGRAMS[seed % len(PROGRAMS)] in (programs.Locking, programs.Fencing):
        evicts = sometimes(random.Random(f"access {seed}"), 0.5, 200, 400)
        faults = attrs.evolve(faults, access=evicts)
    plan = Plan(
        seed=seed,
        voters=voters,
        observers=0,
        quorums=quorums,
        heartbeat_ms=100,
        election_ms=400,
        tick_ms=600,
        limits=rng.choice((SMALL, Limits())),
        clients=rng.choice((2, 2, 3)),
        burst=0,
        think_us=0,
        operations=0,
        faulty_ms=rng.choice((1500, 2500)) * (2 if faults.access else 1),
        flush_every=rng.choice((3, 10, 30)),
        log_kept=rng.choice((0, 0, 5)),
        faults=faults,
        writes_at_once=rng.choice((1, 4)),
        sleeps=True,
        has_files=True,
    )
    return with_placement(with_disk_waits(plan))


class StreamPipe(ClientPipe):
    """A simulated connection to a replica, which the real client library uses as a Trio stream."""

    def __init__(self, line: ClientLine, life) -> None:
        line.world.pipes_made += 1
        super().__init__(line, life, line.world.pipes_made, Sent(0, frozenset()))
        self.stream = ClientStream("the proxy" if line.has_proxy else self.address)
        self.stream.up = self
        self.tap = ConnectionTap(line.world)
        self.departures: deque[int] = deque()
        """When the replica sent each piece that is on its way to the client."""

    def send(self, data: bytes | None) -> None:
        if data is not None:
            if self.is_open:
                self.tap.sent(data)
                super().send(data)
        elif self.stream.ends_in_order:
            self.end_in_order()
        else:
            self.drop(is_silent=True)

    def end_in_order(self) -> None:
        """Close the connection with a FIN, which arrives after all data that was sent before."""
        if self.is_open:
            self.is_open = False
            self._later_up(self.closed_in_order)

    def replies(self, frames: list[bytes]) -> list[bytes]:
        now = self._world.timeline.now
        self.departures.append(now)
        if now < self.client.lags_until:
            hold_until(self.down, now + LAG_US)
        return frames


class ClientLine:
    """The network of one real client: its connections break, or fall silent for a while."""

    def __init__(self, world: LibraryWorld) -> None:
        self.world = world
        self.answered_at = 0.0
        """When a replica sent the newest reply that the client has received, in seconds."""
        self.after_reply: Callable[[], None] | None = None
        self._pipes: list[StreamPipe] = []
        self._silent_until = self._barred_until = self.lags_until = 0
        self.has_proxy = False

    def receive(self, pipe: StreamPipe, data: bytes) -> None:
        self.answered_at = max(self.answered_at, pipe.departures.popleft() / SECOND)
        pipe.tap.received(data)
        self.world.count_reply(pipe.process.id)
        pipe.stream.arrived(data)
        self.world.clock.wake()
        if self.after_reply is not None:
            self.world.timeline.after(1, self.after_reply)

    def disconnected(self, pipe: StreamPipe) -> None:
        pipe.stream.arrived(None)
        self.world.clock.wake()

    async def open_stream(self, name: str, port: int) -> trio.abc.Stream:
        await trio.sleep_until(max(self._silent_until, self._barred_until) / SECOND)
        host = self.world.host_at(name, port)
        life = host and host.life
        if life is None:
            raise ConnectionRefusedError(f"replica {port} is down")
        self._pipes = [*(each for each in self._pipes if each.is_open), StreamPipe(self, life)]
        return self._pipes[-1].stream

    def silence(self, seconds: float) -> None:
        """Hold back requests, replies and new connections."""
        self.world.counts["fault silent client"] += 1
        until = max(self._silent_until, self.world.timeline.now + int(seconds * SECOND))
        self._silent_until = until
        for each in self._pipes:
            hold_until(each.up, until)
            hold_until(each.down, until)

    def bar(self, seconds: float) -> list[StreamPipe]:
        """Hold back new connections for `seconds`, and return the open ones."""
        self._barred_until = self.world.timeline.now + int(seconds * SECOND)
        return [each for each in self._pipes if each.is_open]

    def lag(self, seconds: float) -> None:
        self.world.counts["fault late replies"] += 1
        self.lags_until = self.world.timeline.now + int(seconds * SECOND)

    def cut(self) -> None:
        """Inject a random network fault: silence, late replies, lost replies, or a disconnect."""
        rng = self.world.random
        match rng.randrange(4):
            case 0:
                self.silence(rng.uniform(0.1, 2))
            case 1:
                self.lag(rng.uniform(0.2, 2))
            case 2:
                self.lag(0.3)
                self.world.timeline.after(299 * MS, self.disconnect)
            case _:
                self.disconnect()

    def disconnect(self) -> None:
        self.world.counts["fault client cut"] += 1
        for each in self._pipes:
            each.drop(is_silent=False)
            self.disconnected(each)

    def sync_at(self, life) -> None:
        """Do nothing: a real client decides by itself when it syncs."""

    def be_patient_with(self, life, duration_us: int) -> None:
        """Do nothing: a real client decides by itself when it leaves a silent replica."""


@attrs.frozen(eq=False)
class LibraryUser:
    """One simulated user of the client library: its number, its network, and Trio or asyncio."""

    number: int
    line: ClientLine
    flavour: TrioFlavour | AsyncioFlavour

    def connect(self, **options):
        world = self.line.world
        if world.plan.faults.access or world.has_lockouts:
            options.setdefault("auth", [("digest", CREDENTIAL.decode())])
        options.setdefault("session_timeout", 2 * world.plan.tick_ms / 1000)
        if world.plan.faults.change:
            options.setdefault("follow_members", True)
        return self.flavour.connect(
            ",".join(f"replica:{number}" for number in self._known_replicas()),
            open_stream=self.line.open_stream,
            clock=world.clock.current_time,
            **options,
        )

    def _known_replicas(self) -> Sequence[int]:
        """Return the ids that this client connects to.

        One client knows only the observers, if any. It stands for a client in a site without
        voters.
        """
        plan = self.line.world.plan
        if plan.observers and self.number == 1 + plan.seed % 3 % 2:
            return plan.replicas[plan.voters :]
        return self.line.world.replicas


class LibraryWorld(World):
    has_lockouts = False

    def __init__(self, plan: Plan, *, is_traced: bool = False) -> None:
        if plan.faults.access:
            self.settings = self.settings.with_access("closed")
        super().__init__(plan, is_traced=is_traced)
        self.clock = TimelineClock(self.timeline)
        self.session_ends = SessionEnds(self)
        self.refusals = TakenChecker(self.counts, self.excuses)
        self.renewed_at = 0.0
        """When a write that takes or renews a client's `zk.lease` was last applied, in seconds."""
        self.counts.update(f"seeds: {name}" for name, has in COMBINATIONS.items() if has(plan))

    def plan_lockouts(self) -> None:
        """Turn on access control, so that an operator can lock the clients out (see lockouts.py).

        Call this before any replica starts.
        """
        self.has_lockouts = self.refusals.has_lockouts = True
        self.genesis = jute.encode(jute.decode_all(Settings, self.genesis).with_access("closed"))

    def add_client(self) -> ClientLine:
        self.clients.append(ClientLine(self))
        return self.clients[-1]

    def host_at(self, name: str, port: int) -> Host | None:
        """Resolve "replica:ID" of a connection string, or "cID:PORT" of the configuration.

        Once a machine is gone, its "replica:ID" resolves to another one, as an operator would
        arrange. Otherwise a client that was away while all members were replaced could never
        reconnect.
        """
        if name == "replica":
            return self.hosts.get(port) or self.hosts[self.replicas[port % len(self.hosts)]]
        host = self.hosts.get(int(name.removeprefix("c")))
        return host if host and host.port == port else None

    def count_reply(self, replica: int) -> None:
        configuration = self.history.configuration
        member = configuration and configuration.member(replica)
        if member and member.role == MemberRole.OBSERVER:
            self.counts["reply from an observer"] += 1
        if replica not in self.plan.replicas:
            self.counts["reply from a member that has joined"] += 1

    def applied_first(self, entry: LogEntry) -> None:
        """Pass a newly applied entry to the checkers.

        The model of the tree (`history`) gets only configurations, because it does not know what
        real clients have sent. The clients' programs check their own writes.
        """
        self.refusals.apply(entry)
        if entry.kind == EntryKind.CONFIGURATION:
            super().applied_first(entry)
            self.history.configuration_zxid = self.refusals.machine.configuration_version
        elif b"/term-" in entry.payload:
            self.renewed_at = self.clock.current_time()


def first_in(error: BaseException) -> BaseException:
    return first_in(error.exceptions[0]) if isinstance(error, BaseExceptionGroup) else error


class LibraryRun(Run):
    world_class = LibraryWorld

    def __init__(self, plan: Plan, *, is_traced: bool = False) -> None:
        super().__init__(plan, is_traced=is_traced)
        rng = random.Random(f"program {plan.seed}")
        program = Evicting if plan.faults.access else PROGRAMS[plan.seed % len(PROGRAMS)]
        self.program = program(rng, self.world.counts)

    @staticmethod
    def draw_plan(seed: int) -> Plan:
        return combined(with_congestion(draw_library_plan(seed)))

    def to_the_end(self) -> None:
        world = self.world
        with self._isolated() as patch:
            try:
                trio.run(self._main, patch, clock=world.clock)
            except BaseExceptionGroup as group:
                world.clock.failure = world.clock.failure or first_in(group)
            finally:
                world.answered = self.program.steps
            if world.clock.failure is not None:
                raise world.clock.failure
            if world.administrator is not None:
                self._demand("let go who was removed", self._is_settled)
            self._demand("bring everybody level", self._all_applied)

    @contextmanager
    def _isolated(self) -> Iterator[pytest.MonkeyPatch]:
        """Make the run repeatable, with seeded randomness, simulated time and simulated devices."""
        world = self.world
        seed = self.plan.seed
        with pytest.MonkeyPatch.context() as patch, decided_by(seed):
            patch.setattr(os, "urandom", random.Random(f"urandom {seed}").randbytes)
            # Run 1,000 times too fast, because a new disk numbers its first start by the time of
            # day.
            patch.setattr(time, "time", lambda: 1_700_000_000 + world.timeline.now / MS)
            patch.setattr(introduction, "this_process", lambda: IntroduceRequest("host", 1))
            patch.setattr(introduction, "reported_pid", 1)  # a marker ends with a hash of it
            patch.setattr(snapshots, "CHUNK_BYTES", 600)
            patch.setattr(recent_changes, "REPLY_BYTES", 1)  # replies end within transactions
            patch.setattr(logging.root.manager, "disable", logging.WARNING)
            if seed // len(PROGRAMS) % 2:
                make_clients_switch(patch, world.counts)
            with Devices.mounted(patch.setattr) as world.devices:
                try:
                    yield patch
                finally:
                    world.faults = Faults()
                    for host in world.hosts.values():
                        host.disk.close()

    async def _main(self, patch: pytest.MonkeyPatch) -> None:
        world = self.world
        clock = self.world.clock
        if self.program.outlasts_refusals and lockouts.is_drawn(self.plan.seed):
            world.plan_lockouts()
            lockouts.shorten_pauses(patch)
            self.program.refusals = lockouts.REFUSALS
        world.start_all()
        with clock.scope, trio.move_on_after((self.plan.faulty_ms + RECOVERY_MS) / 1000) as limit:
            async with trio.open_nursery() as bridged_calls:
                patch.setattr(
                    bridge, "_thread", SameThread(Mailbox(clock.run_sync_soon), bridged_calls)
                )
                await self._use_under_faults()
                await self._use(LibraryUser(0, ClientLine(world), TrioFlavour()), self._audit)
                limit.relative_deadline = RECOVERY_MS / 1000
                await self._skip_if_taken()
        if limit.cancelled_caught:
            raise Violation("59: no progress: a client does not end after the faults")

    async def _use_under_faults(self) -> None:
        world = self.world
        operator = LibraryUser(0, ClientLine(world), TrioFlavour())
        use = self._use
        if world.has_lockouts:
            await self._add_user(operator)
            use = partial(self._use, auth=lockouts.LOGIN)
        async with trio.open_nursery() as users:
            for number, line in enumerate(world.clients, 1):
                flavour = TrioFlavour() if number % 2 else AsyncioFlavour(world.clock)
                world.counts[f"flavour {flavour.name}"] += 1
                user = LibraryUser(number, line, flavour)
                users.start_soon(flavour.run, partial(use, user, self.program.work))
            await trio.sleep(self.plan.election_ms / 1000)
            nemesis = Nemesis(world)
            world.timeline.after(world.draw(0, self.plan.faulty_ms * MS // 2), self._cut_power)
            undone = trio.Event()
            if world.has_lockouts:
                users.start_soon(self._use, operator, partial(lockouts.make_mistakes, undone))
            await trio.sleep(self.plan.faulty_ms / 1000)
            nemesis.is_on = False
            world.calm()
            self._keep_starting()
            if world.administrator is not None:
                await self._end_changes()
            if world.has_lockouts:
                await undone.wait()
            self.program.is_over = True

    async def _end_changes(self) -> None:
        """If the faults have prevented every change of members, allow a little time for one."""
        administrator = self.world.administrator
        self.world.counts["seeds: a change under faults"] += administrator.has_changed_members
        with trio.move_on_after(CHANGE_SECONDS):
            while not administrator.has_changed_members:  # noqa: ASYNC110 - it has no events
                await trio.sleep(0.1)
        administrator.die()

    async def _add_user(self, operator: LibraryUser) -> None:
        """Create the user whose password and grant an operator will later remove for a while.

        Meanwhile restart and reconnect replicas: they may already crash or be cut off, and the
        fault injector, which would repair that, has not started yet.
        """

        async def restart() -> None:
            while True:
                await trio.sleep(0.2)
                self.world.start_all()
                if self.world.network.cut:
                    self.world.network.mend()

        async with trio.open_nursery() as tasks:
            tasks.start_soon(restart)
            await self._use(operator, lockouts.add_user)
            tasks.cancel_scope.cancel()

    async def _skip_if_taken(self) -> None:
        world = self.world
        single_tries = SingleTries(world)
        flavours = world.random.sample([TrioFlavour(), AsyncioFlavour(world.clock)], 2)
        async with trio.open_nursery() as users:
            for number, flavour in enumerate(flavours, 1):
                user = LibraryUser(number, ClientLine(world), flavour)
                users.start_soon(flavour.run, partial(self._report, single_tries.work, user))

    def _cut_power(self) -> None:
        """Cut the power of one running host or of all, even if no random fault would do so."""
        world = self.world
        living = world.living
        for number in world.random.sample(living, min(len(living), world.random.choice((1, 1, 9)))):
            world.hosts[number].disk.lose_power()
            world.hosts[number].stop(is_silent=True)

    async def _audit(self, _user: LibraryUser, zk: Client) -> None:
        await zk.sync()
        await self.program.audit(zk)

    async def _use(
        self, user: LibraryUser, work: Callable[..., Awaitable[None]], **options
    ) -> None:
        async def connected(user: LibraryUser) -> None:
            async with user.connect(**options) as zk:
                await work(user, zk)

        await self._report(connected, user)

    async def _report(self, work: Callable[..., Awaitable[None]], user: LibraryUser) -> None:
        try:
            await work(user)
        except Exception as error:  # noqa: BLE001 - the first failure ends the run
            self.world.clock.fail(first_in(error))

    def _keep_starting(self) -> None:
        """Restart stopped replicas every 200 ms.

        A replica may find damage, and stop, long after the faults.
        """
        self.world.start_all()
        self.world.timeline.after(200 * MS, self._keep_starting)

    def __str__(self) -> str:
        return f"{type(self.program).__name__.lower()} on {super().__str__()}"
