"""A simulated ensemble that a test drives step by step, without the random fault injector."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import attrs

from coord.base.wire.numbers import OpCode
from coord.core.consensus.configuration import Configuration, EnsembleMember, MemberRole
from coord.core.consensus.log import EntryKind, LogEntry
from coord.core.consensus.node import Node
from coord.core.operations import batch
from tests.simulation.invariants import require
from tests.simulation.plan import SMALL, Faults, Plan
from tests.simulation.world import World

QUIET = Plan(
    seed=0,
    voters=3,
    observers=0,
    quorums="majority",
    heartbeat_ms=20,
    election_ms=150,
    tick_ms=300,
    limits=SMALL,
    clients=0,
    burst=1,
    think_us=1000,
    operations=0,
    faulty_ms=0,
    flush_every=1_000_000,
    log_kept=0,
    faults=Faults(delay_us=1000, disk_us=2000),
)
NOBODY = 255
"""The id of a replica that does not exist, which the tests' writes name as their sender.

The state machine skips these writes, because that sender's first write is missing.
"""


class SimulatedEnsemble(World):
    """A running simulated ensemble with the given number of voters.

    Keyword arguments override fields of the fault-free plan `QUIET`.
    """

    def __init__(self, voters: int, quorums: str = "majority", **plan: Any) -> None:
        self.applied: dict[bytes, int] = {}
        """Maps the payload of each entry that any replica has applied to the entry's index."""
        super().__init__(attrs.evolve(QUIET, voters=voters, quorums=quorums, **plan))

    @classmethod
    def agreed(cls, *arguments: Any, entries: int = 1, **plan: Any) -> SimulatedEnsemble:
        """Return an ensemble in which all replicas have applied `entries` writes."""
        ensemble = cls(*arguments, **plan)
        for _ in range(entries):
            ensemble.commit()
        ensemble.until(ensemble.is_level)
        return ensemble

    def applied_first(self, entry: LogEntry) -> None:
        """Record an entry when the first replica has applied it.

        The checker `history` is told only of configuration entries. It rejects a write that no
        `SimulatedClient` has sent, and these tests write without such a client.
        """
        self.applied[entry.payload] = entry.index
        if entry.kind == EntryKind.CONFIGURATION:
            super().applied_first(entry)

    # ----------------------------------------------------------------------------------- time

    @property
    def now_ms(self) -> float:
        return self.timeline.now / 1000

    def run(self, duration_ms: int, is_over: Callable[[], bool] = lambda: False) -> bool:
        return super().run(duration_ms, is_over)

    def until(self, condition: Callable[[], bool], limit_ms: int = 5000) -> None:
        require(self.run(limit_ms, condition), "no progress in time")

    def await_leader(self, *, other_than: int | None = None) -> int:
        self.until(lambda: self.leader not in (None, other_than))
        return self.leader

    def stays_without_leader(self, duration_ms: int = 3000) -> bool:
        return not self.run(duration_ms, lambda: self.leader is not None)

    # ------------------------------------------------------------------------------- replicas

    def node(self, number: int) -> Node:
        life = self.hosts[number].life
        assert life is not None, f"replica {number} is down"
        return life.node

    @property
    def followers(self) -> list[int]:
        return [number for number in self.living if number != self.leader]

    def start(self, *numbers: int) -> None:
        for number in numbers:
            self.hosts[number].start()

    def stop(self, *numbers: int) -> None:
        for number in numbers:
            self.hosts[number].stop()

    def pause(self, *numbers: int) -> None:
        """Freeze these replicas' processes, with their connections open, until `resume`."""
        for number in numbers:
            self.hosts[number].pause(1 << 62)

    def resume(self) -> None:
        for host in self.hosts.values():
            if host.paused_until:
                host.paused_until = 0
                host._is_due = False
                host.wake_after(0)

    @contextmanager
    def stuck_disk(self, number: int) -> Iterator[None]:
        """Make a replica's new log writes and disk jobs wait until the `with` block ends."""
        host = self.hosts[number]
        waiting: list[Callable[[], None]] = []

        def held(begin: Callable[..., None]) -> Callable[..., None]:
            return lambda *arguments: waiting.append(partial(begin, *arguments))

        host.commit_later = held(host.commit_later)
        host.disk_job = held(host.disk_job)
        yield
        del host.commit_later, host.disk_job
        for begin in waiting:
            begin()

    # --------------------------------------------------------------------------------- writes

    def propose(self, number: int, size: int = 0) -> bytes | None:
        life = self.hosts[number].life
        if life is None or not life.node.can_propose:
            return None
        self.pipes_made += 1
        request = batch.encode_request(OpCode.NOTIFICATION, bytes(size))
        operation = batch.encode_operation(batch.operation_head(0, 0, ()), request)
        bundle = batch.encode_bundle(NOBODY, 0, self.pipes_made + 1, [operation])
        payload = batch.encode_entry(0, [bundle])
        life.node.propose(payload)
        life.input(lambda: None)
        return payload

    def commit(self, size: int = 0, limit_ms: int = 5000) -> bytes:
        """Commit one write, and return its payload.

        Each new leader proposes a write, until one of them is applied.
        """
        tried: dict[int, bytes | None] = {}

        def is_applied() -> bool:
            leader = self.leader
            if leader is not None and tried.get(self.node(leader).epoch) is None:
                tried[self.node(leader).epoch] = self.propose(leader, size)
            return any(payload in self.applied for payload in tried.values())

        self.until(is_applied, limit_ms)
        return next(payload for payload in tried.values() if payload in self.applied)

    def demand_progress(self) -> None:
        """End all faults and start all replicas.

        Require three commits, and that all replicas catch up.
        """
        self.calm()
        self.start(*self.replicas)
        for _ in range(3):
            self.commit(limit_ms=20_000)
        self.until(self.is_level, 20_000)

    # -------------------------------------------------------------------------------- members

    def configuration(
        self, voters: Iterable[int], quorums: str = "", learners: Iterable[int] = ()
    ) -> Configuration:
        """Return a copy of the leader's configuration that has exactly these voters and learners.

        A new member is listed with the id of the disk that its machine has now.
        """
        now = self.node(self.await_leader()).configuration
        roles = dict.fromkeys(learners, MemberRole.LEARNER)
        roles |= dict.fromkeys(voters, MemberRole.VOTER)
        disk_ids = {number: each.disk.disk_id for number, each in self.hosts.items()}
        disk_ids |= {member.id: member.disk_id for member in now.members if member.disk_id}
        members = tuple(
            EnsembleMember(n, disk_ids[n], roles[n], f"p{n}:1", f"c{n}:1") for n in sorted(roles)
        )
        return attrs.evolve(now.alone, members=members, quorums=quorums or now.quorums)

    def change(self, voters: Iterable[int], learners: Iterable[int] = ()) -> None:
        """Change the members as soon as the leader can, and wait until that is complete."""

        def is_over() -> bool:
            leader = self.leader
            if leader is None:
                return False
            node = self.node(leader)
            wanted = self.configuration(voters, learners=learners)
            if node.configuration is not None and node.configuration.alone == wanted:
                return node.may_change
            if node.may_change and not node.why_not(wanted):
                node.change(wanted)
            return False

        self.until(is_over, 10_000)
