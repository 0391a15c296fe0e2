"""The world of a liveness run: sites, the lines between them, and the machines in them."""

import random

import trio

from coord.core.consensus.log import EntryKind, LogEntry
from tests.simulation.clock import MS
from tests.simulation.flavours import TimelineClock
from tests.simulation.invariants import require
from tests.simulation.liveness.clients import ClientMachine
from tests.simulation.liveness.elections import Elections
from tests.simulation.liveness.hand_overs import HandOvers
from tests.simulation.liveness.plan import DELAYS_MS, LivenessPlan
from tests.simulation.liveness.server import ServerLife
from tests.simulation.session_promises import SessionEnds
from tests.simulation.tcp import Line, Machine, TcpNetwork
from tests.simulation.world import World

LOCAL_US = 150
LOCAL_MBIT = 10_000


class Kernels:
    """Cleans up after a replica's process on simulated TCP, as its machine's kernel would.

    It cancels the process's tasks, and closes its ports and sockets. For a silent end it first cuts
    the machine off, so that no peer sees the close. It takes the place of `SimulatedNetwork`, but
    dials nothing: these replicas dial by themselves.
    """

    def __init__(self, world: LivenessWorld) -> None:
        self._world = world
        self.sent: dict[str, int] = {}

    def keep_dialing(self, high: int, low: int) -> None:
        pass

    def process_ended(self, life: ServerLife, *, is_silent: bool) -> None:
        """Cancel a dead process's tasks, and close its ports and sockets.

        With `is_silent`, first cut its machine off, so that no peer sees the close.
        """
        world = self._world
        if is_silent:
            world.tcp.cut([life.machine], world.all_machines)
            world.tcp.cut(world.all_machines, [life.machine])
        life.tasks.cancel()
        life.machine.ports.clear()
        for sock in list(world.tcp.sockets.values()):
            if sock.machine is life.machine:
                sock.close()


class LivenessWorld(World):
    life_class = ServerLife
    network_class = Kernels
    plan: LivenessPlan

    def __init__(self, plan: LivenessPlan, *, is_traced: bool = False) -> None:
        if plan.has_users:
            self.settings = self.settings.with_access("closed")
        super().__init__(plan, is_traced=is_traced)
        self.counts.update(f"seeds: {name}" for name in plan.combinations)
        self.clock = TimelineClock(self.timeline)
        rng = random.Random(f"packets {plan.seed}")
        self.tcp = TcpNetwork(self.clock, _lines_of(plan), rng, self.counts)
        self.machines = {n: Machine(f"replica {n}", site) for n, site in enumerate(plan.sites, 1)}
        self.programs: list[ClientMachine] = []
        self.sessions: dict[int, str] = {}
        """Maps each session's id to the name of its program."""
        self.elections = Elections(self)
        self.hand_overs = HandOvers(self)
        self.session_ends = SessionEnds(self)

    def start_all(self) -> bool:
        """Return whether all replicas run, but start none: that needs `start` and a nursery."""
        return len(self.living) == len(self.hosts)

    def start(self, number: int, nursery: trio.Nursery) -> None:
        host = self.hosts[number]
        host.start()
        nursery.start_soon(host.life.serve)

    @property
    def all_machines(self) -> list[Machine]:
        return [*self.machines.values(), *(each.machine for each in self.programs)]

    def machines_in(self, site: str) -> list[Machine]:
        return [each for each in self.all_machines if each.site == site]

    def applied_first(self, entry: LogEntry) -> None:
        """Pass a newly applied entry to the model of the tree, but only if it is a configuration.

        The model cannot check writes here, because it does not know what real clients have sent.
        """
        if entry.kind == EntryKind.CONFIGURATION:
            super().applied_first(entry)

    def expiring(self, leader: int, session: int) -> None:
        """Check that a leader expires no session that is listed in `sessions` (invariant 91).

        Others may expire, such as a killed holder's, or one whose reply to a handshake was lost.
        """
        name = self.sessions.get(session)
        require(name is None, f"91: leader {leader} expires the session of {name}")


def _lines_of(plan: LivenessPlan) -> dict[tuple[str, str], Line]:
    lines = {(site, site): Line(LOCAL_US, LOCAL_MBIT) for site in "ABC"}
    for (one, other), delay_ms in DELAYS_MS[plan.distance].items():
        for way in (one, other), (other, one):
            lines[way] = Line(delay_ms * MS, plan.mbit, plan.loss)
    return lines
