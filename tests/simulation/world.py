"""The simulated world of one run: replicas, network, clients, and the checkers of invariants."""

import random
from collections import Counter
from collections.abc import Callable

import attrs

from coord.base import jute
from coord.core.consensus.configuration import EnsembleMember, MemberRole
from coord.core.consensus.log import LogEntry
from coord.core.quorums import parse
from coord.core.state.genesis import FORMAT_LEVEL, Settings
from coord.core.state.permissions import digest_id
from coord.core.virtual.process import leader_among
from coord.core.virtual.timeline import Timeline
from tests.simulation.access import STEADY
from tests.simulation.access_administrator import TEAMS, AccessAdministrator
from tests.simulation.administrator import CREDENTIAL, Administrator
from tests.simulation.client import SimulatedClient
from tests.simulation.clock import MS
from tests.simulation.device import Devices
from tests.simulation.history import ObservedHistory
from tests.simulation.host import Host
from tests.simulation.invariants import Invariants
from tests.simulation.network import SimulatedNetwork
from tests.simulation.plan import CONGESTION_TICKS_MAX, Faults, Plan
from tests.simulation.replica_process import ReplicaProcess
from tests.simulation.session_promises import SessionEnds
from tests.simulation.workload import LOCK, USERS, Workload

SYNCS_MAX = 40
"""How many times `ask_when_deposed` checks, every 10 ms, whether a leader has been deposed."""


def newcomer(number: int, role: MemberRole = MemberRole.VOTER) -> EnsembleMember:
    """Return the configuration's entry for a new member, whose disk id is not known yet."""
    return EnsembleMember(number, 0, role, f"p{number}:1", f"c{number}:1")


class World:
    settings = Settings(FORMAT_LEVEL, bytes(32), bytes(16), digest_id(CREDENTIAL), False)
    """The settings with which the ensemble is founded."""
    devices: Devices
    session_ends: SessionEnds | None = None
    """In runs with real clients, reports ended sessions to the check that none expires early."""
    life_class = ReplicaProcess
    network_class = SimulatedNetwork

    def __init__(self, plan: Plan, *, is_traced: bool = False) -> None:
        self.plan = plan
        self.faults = plan.faults
        self.random = random.Random(f"world {plan.seed}")
        self.timeline = Timeline(1000 * MS)
        self.counts: Counter[str] = Counter()
        self.excuses: Counter[str] = Counter()
        """How often a check has passed only by an exception to its rule, by cause."""
        self.is_traced = is_traced
        self.lines: list[str] = []
        self.system = parse(plan.quorums, range(1, plan.voters + 1))
        roles = [MemberRole.VOTER] * plan.voters + [MemberRole.OBSERVER] * plan.observers
        self.founders = tuple(map(newcomer, plan.replicas, roles, strict=False))
        settings = self.settings.with_leader_sites(plan.leader_sites)
        for number, site in enumerate(plan.sites, 1):
            settings = settings.with_site(number, site)
        self.genesis = jute.encode(settings)
        self.invariants = Invariants(self.counts)
        self.history = ObservedHistory(self)
        # With access control, put the lock in a subtree for which teams get grants.
        lock = f"/b{LOCK}" if plan.faults.access else LOCK
        syncs = plan.syncs or (1 if plan.is_fast else 6)
        self.workload = Workload(self.random, syncs=syncs, lock=lock)
        self.network = self.network_class(self)
        self.answered = 0
        self.pipes_made = 0
        self.hosts = {number: Host(self, number) for number in plan.replicas}
        self._ids_used = len(self.hosts)
        if not plan.has_files:  # replicas with real files start once `devices` is set
            self.start_all()
        self.clients: list[SimulatedClient] = []
        self.dozing: SimulatedClient | None = None
        for _ in range(plan.clients):
            self.add_client()
        self.administrator = Administrator(self) if plan.faults.change else None
        self.warden = (
            AccessAdministrator(self) if plan.faults.access and not plan.has_files else None
        )

    @property
    def replicas(self) -> tuple[int, ...]:
        return tuple(self.hosts)

    @property
    def voters(self) -> int:
        configuration = self.history.configuration
        return self.plan.voters if configuration is None else len(configuration.voters())

    @property
    def living(self) -> list[int]:
        return [number for number, each in self.hosts.items() if each.life is not None]

    def start_all(self) -> bool:
        """Start the replicas that are down; return whether all run now."""
        for host in self.hosts.values():
            host.start()
        return all(host.life is not None for host in self.hosts.values())

    def is_level(self, *numbers: int) -> bool:
        """Whether these replicas (default: all that run) have applied as much as any has so far."""
        lives = [self.hosts[number].life for number in numbers or self.living]
        count = len(self.invariants.sequence)
        return all(life is not None and life.replica.applied.index == count for life in lives)

    def file(self, number: int) -> tuple[tuple[EnsembleMember, ...], str]:
        """Return the members and quorums in the configuration file of a replica that is new."""
        configuration = self.history.configuration
        if configuration is None or not self.plan.faults.change:
            return self.founders, self.plan.quorums
        known = {member.id: attrs.evolve(member, disk_id=0) for member in configuration.members}
        known[number] = newcomer(number)
        return tuple(known[each] for each in sorted(known)), "majority"

    def add_process(self) -> Host:
        """Start one more replica on a new machine, under an id that was never used."""
        self._ids_used += 1
        host = self.hosts[self._ids_used] = Host(self, self._ids_used)
        host.start()
        return host

    def retire(self, number: int) -> None:
        self.trace("retire", number)
        self.hosts[number].stop()
        del self.hosts[number]

    def add_client(self) -> SimulatedClient:
        credentials = self.random.choice(((), USERS[:1], USERS[1:], USERS))
        team = self.random.choice((*TEAMS, *TEAMS, STEADY, "")) if self.plan.faults.access else ""
        client = SimulatedClient(self, len(self.clients) + 1, credentials, team)
        self.clients.append(client)
        return client

    def chance(self, share: float) -> bool:
        return self.random.random() < share

    def draw(self, low: int, high: int) -> int:
        """Return a random integer. Replicas use this to randomize their timeouts."""
        return self.random.randint(low, high)

    def expiring(self, leader: int, session: int) -> None:
        """Perhaps inject a fault when a leader proposes to expire a session.

        This always happens for `dozing`, a client that the run keeps silent on purpose. The leader
        is then cut off before its proposal reaches another replica. The aim is that a new leader
        lets the client resume the session, and the old leader's expiry arrives late.
        """
        if self.faults.late_expiry:
            self._depose_at_expiry(leader, session)
        if self.dozing is None or self.dozing.session != session:
            return
        self.counts["expiry held up"] += 1
        others = [number for number in self.replicas if number != leader]
        self.network.partition({pair for n in others for pair in ((leader, n), (n, leader))})
        self.timeline.after(4 * self.plan.election_ms * MS, self.network.mend)
        self.dozing.wake()
        self.dozing = None

    def _depose_at_expiry(self, leader: int, session: int) -> None:
        """Perhaps cut off a leader as it expires a session, and delay its writes.

        This happens only if the session's client has kept its connection to a replica that was
        paused and cut off (a *blackout*).
        """
        is_patient = any(each.is_patient_in(session) for each in self.clients)
        if not is_patient or self.network.cut or not self.chance(self.faults.late_expiry):
            return
        self.counts["fault leader deposed at an expiry"] += 1
        self.network.isolate({leader})
        duration_us = self.random.randrange(CONGESTION_TICKS_MAX * self.plan.tick_ms * MS)
        for other in self.replicas:
            if other != leader:
                self.network.break_link(leader, other)
                self.network.congest(leader, other, duration_us)

    def changing(self, leader: int) -> None:
        """Often crash a leader that writes a configuration, or cut it off, alone or with others."""
        draw = self.random.random
        if not self.faults.change or draw() < 0.6:
            return
        self.counts["fault change interrupted"] += 1
        if draw() < 0.3:
            self.timeline.after(int(20 * MS * draw()), self._interrupt, leader)
            return
        self.network.isolate({leader, *(number for number in self.replicas if draw() < 0.3)})
        self.ask_when_deposed(self.hosts[leader])

    def ask_when_deposed(self, old: Host, times: int = SYNCS_MAX) -> None:
        """Make clients sync at the leader `old` once it is deposed, while it does not know that."""
        is_over = self.faults is not self.plan.faults
        if not times or is_over or old.life is None or not old.life.node.established:
            return
        if self.leader != old.id:
            self.counts["fault sync at a deposed leader"] += 1
            for client in self.clients:
                client.sync_at(old.life)
        self.timeline.after(10 * MS, self.ask_when_deposed, old, times - 1)

    def _interrupt(self, leader: int) -> None:
        # Else the faults have ended, or it was removed.
        if self.faults.change and leader in self.hosts:
            self.hosts[leader].stop()

    def client_delay_us(self) -> int:
        return 50 + int(self.random.expovariate(1 / 200))

    def trace(self, *words: object) -> None:
        if self.is_traced:
            self.lines.append(f"{self.timeline.now:>9} {' '.join(map(str, words))}")

    def applied_first(self, entry: LogEntry) -> None:
        if self.is_traced:
            self.trace("apply", entry.index, hex(entry.epoch), entry.kind, hex(entry.chain))
        self.history.apply(entry)

    def run(self, duration_ms: int, is_over: Callable[[], bool]) -> bool:
        return self.timeline.run(duration_ms * MS, is_over)

    @property
    def leader(self) -> int | None:
        return leader_among(host.life for host in self.hosts.values() if host.life is not None)

    def calm(self) -> None:
        self.faults = Faults()
        self.network.mend()
        self.network.held_until.clear()
        self.network.end_all_congestion()
        self.network.slow_us.clear()
        self.network.packet_loss.clear()
        for host in self.hosts.values():
            host.disk.is_full = False
            host.slow_until = 0
            if host.life is not None:
                host.life._crash_share = 0.0
