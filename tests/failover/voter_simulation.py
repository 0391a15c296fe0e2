"""The pure rules of four sidecars, three of them voters, beside `database` under seeded faults.

T is 1. Clients write to each copy directly. After every step, the term's holder must have all
acknowledged writes. `python -m tests.failover.voter_simulation 0:1000` runs many seeds.
"""

import math
import sys
from collections import Counter

from attrs import evolve

from coord.programs.failover.driver import Duty, Order, StepError
from coord.programs.failover.rules import timing, voting
from coord.programs.failover.rules.actions import UNINTERRUPTED, Outcome, Task, task_of
from coord.programs.failover.rules.candidates import refusal
from coord.programs.failover.rules.decisions import decide
from coord.programs.failover.rules.lineage import Course
from coord.programs.failover.rules.standing import Verdict, verdict
from coord.programs.failover.rules.state import Phase, Report, Switch
from tests.failover import simulation
from tests.failover.database import Database
from tests.failover.simulation import STEP, Running

LIMITS = {
    Task.PROBE: timing.SHORT_LIMIT,
    Task.STAY: timing.SHORT_LIMIT,
    Task.REWIND: math.inf,
    **dict.fromkeys((Task.PROMOTE, Task.DEMOTE, Task.FOLLOW, Task.DETACH), timing.LONG_LIMIT),
}
"""The steps of the driver, and their time limits."""
FAULTS = (
    *("cut", "outage", "kill", "pause", "power cut", "crash", "partition", "slow replay"),
    *("switch", "switch", "change", "force", *LIMITS),
)
"""A step stands for its failure. "cut" parts one sidecar from coord, and "outage" all."""
OPTIONS = ("abc", "abd", "acd", "bcd", "")


class Host(simulation.Host):
    """A copy and its sidecar."""

    def __init__(self, world, name):
        super().__init__(world, name)
        self.database = world.databases[name] = Database(name, world.databases)
        self.options, self.statements = "abc", None

    def step(self):
        self._run_database()
        if self.has("kill"):
            self._cut_off()
            self.memory, self.running, self.late_writes = None, None, []
        elif not self.has("pause"):
            self._run_sidecar()

    def _run_database(self):
        database, chance = self.database, self.world.chance
        if not (database.is_running or self.has("crash")):
            database.boot()
        if not self.has("partition"):
            database.cut_from.clear()
        database.is_replaying = not self.has("slow replay")
        database.replicate(chance.choice([0, 1, 1000]))
        if database.late_step and chance.random() < 0.1:
            database.run_late_statement()

    def _run_sidecar(self):
        now = self.world.now
        if self.memory is None:
            self._start_sidecar()
            self.memory.can_vote, self.memory.report = True, Report(voters=tuple(self.options))
        if not self.has("cut"):
            self._talk_to_coord()
        has_changed = self.memory.observe(self.view, now, is_joined=self.is_joined)
        if has_changed and self.running and self.running.action not in UNINTERRUPTED:
            self._interrupt()
        if self.running:
            self._go_on()
            self.memory.observe(self.view, now, is_joined=self.is_joined)
        if not self.running and (action := decide(self.view, self.memory, now)):
            self._begin(action)

    def _begin(self, action):
        task, now = task_of(action), self.world.now
        self.memory.begin(action, now)
        if task in LIMITS:
            self.statements = getattr(self.database, task.name.lower())(self._order())
        seconds = LIMITS.get(task) or self.world.chance.choice([0, 0, 0, 0.05])
        self.running = Running(action, self.view, now + seconds)

    def _order(self):
        election = self.view.election
        is_holder = election.holder == self.name
        return Order(
            name=self.name,
            timeout=1,
            duty=Duty.PRIMARY if is_holder else Duty.STANDBY,
            token=election.token,
            primary=election.primary,
            voters=voting.of_term(election, tuple(self.options)) if is_holder else election.voters,
        )

    def _go_on(self):
        action, view, ends_at = self.running
        is_over = self.world.now >= ends_at
        if self.statements is None:
            if is_over:
                self._finish(action, view)
            return
        try:
            next(self.statements)
            while self.world.chance.random() < 0.6:
                next(self.statements)
            if not (is_over or (self.has(action) and not self.database.is_half_rewound)):
                return
            outcome = Outcome("failed")
        except StopIteration as end:
            outcome = Outcome("failed") if self.has(action) else Outcome(probe=end.value)
            if action is Task.PROMOTE:
                self.promoted_in = view.election.token
        except StepError as error:
            outcome = Outcome(str(error), error.cause)
        self._interrupt()
        self.memory.end(action, view, self.world.now, outcome)

    def _interrupt(self):
        if self.statements is None:
            super()._interrupt()
        self._cut_off()
        self.running = None

    def _cut_off(self):
        if self.statements and self.running.action in (Task.PROMOTE, Task.FOLLOW):
            self.database.late_step = self.statements
        self.statements = None

    @property
    def needs_operator(self):
        return self.database.is_half_rewound or self.database.course in (Course.ASK, Course.REBUILD)


class World(simulation.World):
    """The znodes, four hosts and their clients."""

    def __init__(self, seed):
        super().__init__(seed)
        self.databases = {}
        self.hosts = {name: Host(self, name) for name in "abcd"}
        self.faults = FAULTS
        self.waiting = []
        """The clients' open writes: each with its copy, and the term in which it was made."""
        self.acknowledged, self.promised_from = (), 0
        """The log up to the last acknowledged write, and the first term whose writes count."""

    def write(self, host, action, basis):
        super().write(host, action, basis)
        election = self.view.election
        if election.phase is Phase.PROMOTING and election.token != self.token:
            assert election.token > max(self.token, host.database.mark), "the token has not risen"
            self.token = election.token
            is_async = voting.of_term(election, tuple(host.options)) is None
            if is_async or election.voters is None or getattr(election.begun_by, "force", False):
                self.acknowledged, self.promised_from = (), election.token + is_async

    def _step(self):
        self.now += STEP
        if self.view.election.is_unused and len(self.view.reports) == len(self.hosts):
            self._ask_for("a")
        self._expire_sessions()
        for host in self.chance.sample(list(self.hosts.values()), len(self.hosts)):
            host.step()
        self._run_clients()
        if holder := self.databases.get(self.view.election.holder):
            kept = holder.log[: len(self.acknowledged)]
            assert kept == self.acknowledged, "the holder lacks an acknowledged write"

    def _run_clients(self):
        for each in self.databases.values():
            if each.is_running and each.is_primary and self.chance.random() < 0.1:
                self.waiting.append((each, each.term, each.write()))
        self.waiting = [x for x in self.waiting if x[0].is_primary and x[0].term == x[1]]
        for write in [x for x in self.waiting if x[0].is_acknowledged(x[2])]:
            self.waiting.remove(write)
            self._take_acknowledgement(*write)

    def _take_acknowledgement(self, database, term, written):
        if term < self.promised_from or database.voters is None:
            return
        assert any(written[-1] in x.log for x in database.acknowledgers), "a false acknowledgement"
        shorter, self.acknowledged = sorted((written, self.acknowledged), key=len)
        assert self.acknowledged[: len(shorter)] == shorter, "two histories are acknowledged"

    def _inject(self):
        chance, election = self.chance, self.view.election
        fault, until = (
            chance.choice(self.faults),
            self.now + chance.choice([0.05, 0.3, 0.7, 1.3, 3]),
        )
        host = self.hosts[chance.choice([*self.hosts, election.holder or "a"])]
        if fault == "change":
            options = chance.choice(OPTIONS)
            for each in chance.sample(list(self.hosts.values()), chance.choice([1, 4])):
                each.options, each.faulty_until["kill"] = options, self.now + 2 * STEP
        elif fault in ("switch", "force"):
            self.switch(host.name, force=fault == "force")
        elif fault == "outage":
            self.cut_all(until - self.now)
        elif fault == "partition":
            host.database.cut_from |= set(chance.sample("abcd", chance.choice([1, 2, 4])))
        elif fault in ("crash", "power cut"):
            self.crash(host, until, with_sidecar=fault == "power cut")
        host.faulty_until[fault] = until

    def switch(self, name, *, force=False):
        request = Switch(name, self.view.election.token, force)
        is_possible = force or self.view.primary not in ("", name)
        if is_possible and not refusal(self.view, request):
            self.view = evolve(self.view, switch=request)

    def cut_all(self, seconds):
        for each in self.hosts.values():
            each.faulty_until["cut"] = self.now + seconds + self.chance.random() * 0.2

    def crash(self, host, until, *, with_sidecar=True):
        host.database.crash()
        host.faulty_until["crash"] = until
        if with_sidecar or host.database.is_half_rewound:
            host.faulty_until["kill"] = max(until, self.now + 2 * STEP)

    def heal(self):
        self.view = evolve(self.view, switch=None)
        for each in self.hosts.values():
            each.faulty_until.clear()

    def commits_within(self, seconds):
        """Whether a write to the announced primary is acknowledged in time."""
        for _ in range(round(seconds / 0.2)):
            primary = self.databases.get(self.view.primary)
            written = primary and primary.is_running and primary.is_primary and primary.write()
            self.run(0.2)
            if written and primary.is_acknowledged(written):
                return True
        return False

    def excuse(self, dead):
        """Return why the contract lets the voters other than `dead` wait for an operator, or ""."""
        if (voters := self.view.election.voters) is None:
            return "no voters"
        living = [self.hosts[name] for name in voters.names if name != dead]
        marks = sorted(each.database.mark for each in living if not each.needs_operator)
        if len(marks) < 2:
            return "a rebuild or a rewind by hand"
        return (
            "nobody has followed since a change"
            if marks[-1] < voters.since or not marks[-2]
            else ""
        )

    def mend(self):
        """Do what `status` tells an operator."""
        for _ in range(4):
            if not self.view.primary:
                whole = [each for each in self.databases.values() if not each.is_half_rewound]
                best = self.hosts[max(whole, key=lambda x: (x.mark, len(x.log))).name]
                best.options, best.faulty_until["kill"] = "", self.now + 2 * STEP
                self.run(0.5)
                self.switch(best.name, force=True)
                self.run(1)
            for each in self.hosts.values():
                if each.needs_operator and self.view.primary not in ("", each.name):
                    each.database.rebuild(self.databases[self.view.primary])
            self.run(1.5)
            if verdict(self.view) is Verdict.WELL:
                return
        raise AssertionError("the group stays unwell")


def check(seed):
    """Run one seed. Return why an operator was needed after its faults, or ""."""
    world = World(seed)
    chance = world.chance
    omitted = chance.choice([("change", "force"), ("change", "force"), ("force",), ("change",), ()])
    world.faults = [each for each in FAULTS if each not in omitted]
    world.run(2)
    world.run(10, faults_per_second=chance.choice([1, 2, 5]))

    world.heal()
    dead = chance.choice([*"abc", world.view.election.holder or "d"])
    world.crash(world.hosts[dead], math.inf)
    world.run(1.1)
    has_resumed = world.commits_within(4)
    excuse = "" if has_resumed else world.excuse(dead)
    assert has_resumed or excuse, "two voters do not resume"

    world.heal()
    world.run(2)
    world.mend()
    election = world.view.election
    if election.voters:
        world.cut_all(2)
        world.run(3)
        assert world.view.election.token == election.token, "an outage has ended the term"
    assert world.commits_within(1), "the mended group does not commit"
    return excuse


if __name__ == "__main__":
    results = Counter()
    for number in range(*map(int, sys.argv[1].split(":"))):
        try:
            results[check(number) or "unaided"] += 1
        except AssertionError as error:
            results["VIOLATION"] += 1
            print(f"seed {number}: {error}", flush=True)
    print(dict(results))
    sys.exit("VIOLATION" in results)
