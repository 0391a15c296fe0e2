"""One run of the protocol: a phase with faults, then one without, in which all must recover."""

from hashlib import sha256

from coord.core.state.paths import child_of
from coord.core.state.record import STAT_SIZE
from tests.simulation.faults import Nemesis
from tests.simulation.invariant_table import exercised
from tests.simulation.invariants import Violation, require
from tests.simulation.plan import Plan, draw_protocol_plan
from tests.simulation.recent_changes import check_changes
from tests.simulation.world import World

RECOVERY_MS = 30_000
"""After the faults, each step of the recovery must succeed within this time."""


class Run:
    world_class = World
    draw_plan = staticmethod(draw_protocol_plan)

    def __init__(self, plan: Plan, *, is_traced: bool = False) -> None:
        self.plan = plan
        self.world = self.world_class(plan, is_traced=is_traced)

    @classmethod
    def of(cls, seed: int, *, is_traced: bool = False) -> Run:
        return cls(cls.draw_plan(seed), is_traced=is_traced)

    def to_the_end(self) -> None:
        """Execute the whole run. Raises Violation, or whatever the code under test has raised."""
        plan = self.plan
        world = self.world
        nemesis = Nemesis(world)
        world.run(plan.faulty_ms, lambda: False)
        world.run(2 * plan.faulty_ms, lambda: world.answered >= plan.operations)
        nemesis.is_on = False
        self._recover()

    def _recover(self) -> None:
        """End the faults, and require that the ensemble works again.

        In the end every replica must hold the model's tree, and no session of a dead client
        (invariant 32).
        """
        world = self.world
        world.trace("calm")
        world.calm()
        for each in filter(None, (world.administrator, world.warden)):
            each.die()
        for client in world.clients:
            client.pace = 1  # slow clients must not delay the checks of progress
        self._demand("start every replica", self.world.start_all)
        self._demand("answer clients", lambda: world.answered >= self.plan.operations)
        for client in world.clients:
            client.is_working = False
        if world.warden is not None:
            self._require_evictions()
        self._demand("answer everything", self._all_idle)
        living = [client for client in world.clients if not client.is_dead]
        for client in living:
            client.probe()
        self._demand("write and read after the faults", self._all_idle)
        for client in living:
            client.come_back_late()
        self._demand("take back clients at the last moment", self._all_idle)
        dozing = min(living, key=lambda client: client.timeout_ms)
        dozing.probe()  # a write makes a local session global, so that the leader expires it
        self._demand("take a write of a client that is back", self._all_idle)
        world.dozing = dozing
        dozing.doze()
        self._demand("notice that a client is silent", lambda: world.dozing is None)
        self._demand("take back a client whose session was about to end", self._all_idle)
        self._demand("expire the sessions of the dead", self._only_living_sessions)
        self._demand("take back who lost a disk, and let go who was removed", self._is_settled)
        self._demand("bring everybody level", self._all_applied)
        for host in world.hosts.values():
            self._check_tree(host.id)
            check_changes(world, host.life.clients.machine)
            world.invariants.ended(host.life)
        world.counts[exercised(32)] += 1

    def _require_evictions(self) -> None:
        """Require that every session that has lost its access is evicted (invariant 45)."""
        world = self.world
        self._demand("bring everybody level", self._all_applied)
        self._demand("bar who has lost a right", lambda: not world.history.unbarred())
        world.counts[exercised(45)] += bool(world.history.bars)

    def _demand(self, what: str, holds) -> None:  # type: ignore[no-untyped-def]
        if not self.world.run(RECOVERY_MS, holds):
            raise Violation(f"no progress: the ensemble cannot {what}")

    def _all_applied(self) -> bool:
        """Whether all replicas run and have applied everything, and none has a write left to send.

        It first starts the replicas that are down. A deposed leader may still have to send a write
        again, such as a late expiry.
        """
        lives = (host.life for host in self.world.hosts.values())
        is_level = self.world.start_all() and self.world.is_level()
        return is_level and not any(life.clients.origin.pending for life in lives)

    def _all_idle(self) -> bool:
        return all(client.is_dead or client.is_idle for client in self.world.clients)

    def _only_living_sessions(self) -> bool:
        living = {client.session for client in self.world.clients if not client.is_dead}
        return set(self.world.history.sessions) <= living and not self.world.history.ending

    def _is_settled(self) -> bool:
        """Start stopped replicas, and return whether the membership has settled.

        It has if only members run, each with its configured disk, and no change is in progress.
        """
        world = self.world
        configuration = self.world.history.configuration
        members = {member.id: member for member in configuration.members}
        return (
            self.world.start_all()  # damage may be found as late as now
            and world.hosts.keys() <= members.keys()
            and all(
                host.life is not None
                and host.life.node._journal.configurations.may_change
                and members[number].disk_id in (0, host.disk.disk_id)
                for number, host in world.hosts.items()
            )
        )

    def _check_tree(self, number: int) -> None:
        """Compare a replica's tree with the model's (invariant 32).

        Outside /zookeeper, each znode must have the same Stat and children.
        """
        store = self.world.hosts[number].life.clients.machine.store
        model = self.world.history.model
        paths = [b"/"]
        for path in paths:
            record = store.get(path)
            state = model.at(path.decode(), model.zxid)
            names = store.children(path)
            paths += [child_of(path, name) for name in names]
            if path.startswith(b"/zookeeper"):
                continue
            same = record[-STAT_SIZE:] == state.stat
            same = same and frozenset(name.decode() for name in names) == state.children
            require(same, f"32: replica {number} has another {path!r}")
        require(len(paths) == len(model.nodes), f"32: replica {number} has other nodes")

    @property
    def mark(self) -> str:
        """A short hash of the run's time, state and counters, to show whether a replay differs."""
        world = self.world
        digest = world.invariants.digests[-1] if world.invariants.digests else 0
        text = f"{world.timeline.now} {digest} {sorted(world.counts.items())} {world.network.sent}"
        return sha256(text.encode()).hexdigest()[:12]

    def __str__(self) -> str:
        plan = self.plan
        world = self.world
        return (
            f"{plan.voters}+{plan.observers} {plan.quorums}: {world.answered} operations, "
            f"{len(world.invariants.sequence)} entries, {world.counts['role leader']} leaders, "
            f"{world.timeline.now / 1e6:.1f} s, {self.mark}"
        )
