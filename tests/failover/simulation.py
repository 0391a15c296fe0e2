"""The pure rules of three sidecars under seeded faults, with stale views and late writes.

T is 1. The world asserts the rules at each promotion, and demands a primary once the faults end.
"""

import math
import random
from collections import Counter
from typing import NamedTuple

from attrs import evolve

from coord.programs.failover.rules import timing
from coord.programs.failover.rules.actions import Action, Outcome, Probe, Task, task_of
from coord.programs.failover.rules.candidates import objection
from coord.programs.failover.rules.decisions import decide
from coord.programs.failover.rules.memory import Memory
from coord.programs.failover.rules.state import Election, Report, Switch, View

STEP = 0.02
EXPIRY = 0.99
HOOKS = (Task.PROBE, Task.PROMOTE, Task.DEMOTE, Task.FOLLOW)
FAULTS = ("cut", "kill", "power cut", "lag", "switch", *HOOKS)
"""A hook stands for its failure."""


class Running(NamedTuple):
    action: Action
    view: View
    ends_at: float


class Host:
    """A copy and its sidecar. The copy's data are the times of its writes."""

    def __init__(self, world, name):
        self.world, self.name = world, name
        self.faulty_until = Counter()
        self.is_primary, self.source, self.data, self.promoted_in = False, None, (), None
        self.is_excused = False
        """Whether the limits allow it to be a second primary."""
        self.memory, self.running, self.view, self.session = None, None, View(), None
        self.is_joined = False
        self.late_writes = []

    def has(self, fault):
        return self.world.now < self.faulty_until[fault]

    def step(self):
        now = self.world.now
        if self.has("kill"):
            self.memory, self.running, self.late_writes, self.is_excused = None, None, [], True
            return
        if self.memory is None:
            self._start_sidecar()
        if not self.has("cut"):
            self._talk_to_coord()
        has_changed = self.memory.observe(self.view, now, is_joined=self.is_joined)
        if has_changed and self.running and self.running.action is not Task.DEMOTE:
            self._interrupt()
        if self.running and now >= self.running.ends_at:
            self._finish(self.running.action, self.running.view)
            self.memory.observe(self.view, now, is_joined=self.is_joined)
        if not self.running and (action := decide(self.view, self.memory, now)):
            self.memory.begin(action, now)
            seconds = self.world.chance.choice([0, 0, 0, 0.05, timing.SHORT_LIMIT])
            self.running = Running(action, self.view, now + seconds)
            if action is Task.PROMOTE:
                self.world.promote(self, self.view.election)

    def _start_sidecar(self):
        self.memory = Memory(
            name=self.name,
            timeout=1,
            has_position=True,
            has_follow=True,
            trusted_until=self.world.now + timing.FIRST_TRUST,
        )
        self.view, self.session, self.is_joined = View(), None, False

    def _talk_to_coord(self):
        world = self.world
        if self.session not in world.heard_at:
            self.session = object()
        world.heard_at[self.session] = world.now
        while self.late_writes:
            world.write(self, *self.late_writes.pop(0))
        if world.chance.random() < 0.5:
            self._read()

    def _read(self):
        self.view = self.world.view
        self.is_joined = self.world.owners.get(self.name) is self.session
        if self.is_joined:
            self.memory.trusted_until = self.world.now + timing.FIRST_TRUST

    def _interrupt(self):
        (action, view, _), self.running = self.running, None
        if action not in HOOKS and self.world.chance.random() < 0.5:
            self.late_writes.append((action, view))

    def _finish(self, action, view):
        task, outcome = task_of(action), Outcome()
        lacks_role = view.election.holder == self.name and not self.is_primary
        if self.has(task) or (task is Task.PROBE and lacks_role):
            outcome = Outcome("failed")
            self.is_excused |= task is Task.DEMOTE and not self.memory.premise.is_trusted_member
        elif task is Task.PROBE:
            outcome = Outcome(probe=Probe(len(self.data)))
        elif task is Task.PROMOTE:
            self.promoted_in = view.election.token
        elif task is Task.DEMOTE:
            self.is_primary = self.is_excused = False
        elif task is Task.FOLLOW:
            assert not self.is_primary, "a primary follows"
            if self.source is not (source := self.world.hosts[view.election.primary]):
                self.source, self.data = source, source.data
        elif self.has("cut"):
            self._interrupt()
        else:
            self.world.write(self, action, view)
            self._read()
        self.running = None
        self.memory.end(task, view, self.world.now, outcome)

    def replicate(self):
        source = self.source
        is_fed = source and source.name == self.world.view.election.last_primary
        if is_fed and not self.has("lag") and source.data[: len(self.data)] == self.data:
            self.data = source.data


class World:
    """The znodes, the sessions, and three hosts."""

    def __init__(self, seed):
        self.chance, self.now = random.Random(seed), 0.0
        self.view = View(Election(candidates=()))
        self.heard_at, self.owners = {}, {}
        """When each session was last heard, and the session of each report."""
        self.hosts = {name: Host(self, name) for name in "abc"}
        self.token, self.terms = 0, 0
        self.written = ()
        """The data of the last announced primary."""

    def write(self, host, action, basis):
        view = self.view
        if isinstance(action, Report):
            if host.name in view.reports:
                self.view = evolve(view, reports={**view.reports, host.name: action})
        elif basis.version == view.version:
            election = action if isinstance(action, Election) else view.election
            if election.primary and not view.election.primary:
                assert host.promoted_in == election.token, "announced without a promotion"
                self.written = host.data
            switch = view.switch if view.switch and view.switch.token == election.token else None
            self.view = View(election, view.reports, switch, view.zxid + 1, view.version + 1)
            if action is Task.JOIN:
                self.owners[host.name] = host.session
                reports = {**view.reports, host.name: host.memory.report}
                self.view = evolve(self.view, reports=reports)

    def promote(self, host, election):
        assert election.token > self.token, "the token has not risen"
        for other in self.hosts.values():
            assert not other.is_primary or other.is_excused, "two primaries"
            assert not other.is_primary or other.name in (host.name, *election.unfenced), "untold"
        is_named = election.begun_by and host.name == "a"
        assert election.last_primary or is_named, "a first term that nobody has asked for"
        if self.token:
            assert host.data == self.written[: len(host.data)], "a copy of another history"
            lost = self.written[len(host.data) :]
            assert not (election.begun_by and lost), "a switch has lost writes"
            assert len(lost) * STEP < timing.LAG_MAX + 1, "a copy that is far behind"
        self.token, self.terms = election.token, self.terms + 1
        host.is_primary, host.source = True, None

    def run(self, seconds, faults_per_second=0):
        for _ in range(round(seconds / STEP)):
            if self.chance.random() < faults_per_second * STEP:
                self._inject()
            self._step()

    def _step(self):
        self.now += STEP
        if self.view.election.is_unused and len(self.view.reports) == len(self.hosts):
            self._ask_for("a")
        self._expire_sessions()
        for host in self.chance.sample(list(self.hosts.values()), len(self.hosts)):
            host.step()
            host.replicate()
        # Clients write only while the primary's sidecar watches: otherwise the loss has no limit.
        primary = self.hosts.get(self.view.election.primary)
        is_watched = primary and primary.memory and primary.memory.readings
        if is_watched and primary.is_primary and not primary.has("cut"):
            self.written = primary.data = (*primary.data, self.now)

    def _ask_for(self, name):
        self.view = evolve(self.view, switch=Switch(name, self.view.election.token))

    def _expire_sessions(self):
        self.heard_at = {each: at for each, at in self.heard_at.items() if self.now - at < EXPIRY}
        self.owners = {name: each for name, each in self.owners.items() if each in self.heard_at}
        if len(self.owners) < len(self.view.reports):
            self.view = evolve(self.view, reports={n: self.view.reports[n] for n in self.owners})

    def _inject(self):
        fault, election = self.chance.choice(FAULTS), self.view.election
        host = self.hosts[self.chance.choice([*self.hosts, election.holder or "a"])]
        if fault == "switch" and election.primary and not objection(self.view, host.name):
            self._ask_for(host.name)
            fault = self.chance.choice(["switch", "lag"])
        if fault == "power cut":
            fault, host.is_primary, host.source = "kill", False, None
        host.faulty_until[fault] = self.now + self.chance.choice([0.05, 0.3, 0.7, 1.3, 3])

    def lose_primary(self, trouble):
        """Kill the primary's host for good. With a `trouble`, no other copy is fit."""
        old = self.hosts[self.view.election.primary]
        standbys = [each for each in self.hosts.values() if each is not old]
        for each in standbys if trouble else ():
            each.faulty_until[Task.FOLLOW if trouble == "history" else "lag"] = math.inf
        if trouble == "history":  # a new term, which the others miss
            self._ask_for(standbys[0].name)
            old.faulty_until[Task.FOLLOW], old = math.inf, standbys[0]
            self.run(2)
        self.run(2)
        old.faulty_until["kill"], old.is_primary = math.inf, False
        if trouble == "empty":  # it comes back, without its data
            old.faulty_until["kill"], old.data = self.now + self.chance.choice([0.1, 1.2]), ()
        if trouble == "history":  # the others get writes of their own
            for each in self.hosts.values():
                each.data += (0,) * 200
        self.run(3)
        return old.name
