"""Puts three voters of PostgreSQL through seeded faults. It needs root.

    python3 -m benchmarks.failover.postgres_rounds [--seeds 0:1] [--bursts 6] [--timeout 6]

Each burst hits the primary, and adds a second fault soon before or after. Two clients commit at the
announced primary, and one more at each host, whenever that lets it. A round is wrong if an
acknowledged commit is missing, or commits do not resume without --force. An operator only rebuilds
the copies for which `status` asks. A seed fixes the faults, but not their timing. PGBIN may name
another PostgreSQL.
"""

import heapq
import itertools
import random
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress

import psycopg

from benchmarks.failover.lab import HUB, Lab, in_new_process, running_lab
from benchmarks.failover.postgres import watching
from tests.support.commands import COORD
from tests.support.failover_hosts import ELECTION, SIDECAR, Writer, status
from tests.support.postgres_hosts import (
    Database,
    lost_in,
    postgres_session,
    start_databases,
    start_sidecars,
)
from tests.support.processes import wait_for
from tests.support.runs import options

type Fault = Iterator[float]
"""It yields the seconds for which it waits."""

MAIN_FAULTS = ("cut_off_two", "power_of_two", "power", "pause", "crash", "isolate", "switch")
FAULTS = (
    *MAIN_FAULTS, "kill_sidecar", "restart_sidecar", "pause_sidecar", "pause_replay", "cut_link",
    "cut_from_coord", "kill_coord",
)  # fmt: skip
NUMBERS_PER_WRITER = 10**7


class Round:
    """The faults. Each gets the hosts in some order, and a duration."""

    def __init__(self, lab: Lab, databases: Sequence[Database], seed: int, timeout_s: int) -> None:
        self.lab, self.databases, self.timeout_s = lab, databases, timeout_s
        self.chance, self.story, self.rebuilds = random.Random(seed), list[str](), 0
        self._cuts: list[tuple[Database, str]] = []

    def _cut(self, seconds: float, *links: tuple[Database, str]) -> Fault:
        """Drop the packets between a host and another's address, or "coord". Clients get by."""
        self._cuts += links
        self._filter()
        yield seconds
        for each in links:
            self._cuts.remove(each)
        self._filter()

    def _filter(self) -> None:
        ports = ",".join(map(str, self.lab.replicas.client_ports.values()))
        for database in self.databases:
            rules = ["flush ruleset", "add table ip cut"]
            for hook, address, port in (("input", "saddr", "sport"), ("output", "daddr", "dport")):
                rules.append(f"add chain ip cut {hook} {{ type filter hook {hook} priority 0; }}")
                for other in (other for each, other in self._cuts if each is database):
                    match = f"{HUB} tcp {port} {{{ports}}}" if other == "coord" else other
                    rules.append(f"add rule ip cut {hook} ip {address} {match} drop")
            command = [*database.host.prefix, "nft", "-f", "-"]
            subprocess.run(command, input="\n".join(rules) + "\n", text=True, check=True)

    def cut_link(self, seconds: float, x: Database, y: Database, _: Database) -> Fault:
        """Part two hosts."""
        return self._cut(seconds, (x, y.host.ip))

    def cut_from_coord(self, seconds: float, x: Database, *_: Database) -> Fault:
        """Part a host from coord."""
        return self._cut(seconds, (x, "coord"))

    def isolate(self, seconds: float, x: Database, y: Database, z: Database) -> Fault:
        """Part a host from all but its clients."""
        return self._cut(seconds, (x, "coord"), (x, y.host.ip), (x, z.host.ip))

    def cut_off_two(self, seconds: float, x: Database, y: Database, z: Database) -> Fault:
        """Leave only the third host with coord. The other two go on committing."""
        return self._cut(seconds, (x, "coord"), (y, "coord"), (x, z.host.ip), (y, z.host.ip))

    def power(self, seconds: float, *hosts: Database, count: int = 1) -> Fault:
        """Kill a host, and boot it."""
        for each in hosts[:count]:
            each.host.kill()
        yield seconds
        for each in hosts[:count]:
            each.host.boot()
            each.boot()

    def power_of_two(self, seconds: float, x: Database, y: Database, z: Database) -> Fault:
        """Kill the only two hosts that have the last commits."""
        yield from self.cut_link(self.timeout_s / 4, x, z, y)
        yield from self.power(seconds, x, y, count=2)

    def pause(self, seconds: float, x: Database, *_: Database) -> Fault:
        """Stop a host's processes."""
        x.signal(signal.SIGSTOP)
        yield from self.pause_sidecar(seconds, x)
        x.signal(signal.SIGCONT)

    def pause_sidecar(self, seconds: float, x: Database, *_: Database) -> Fault:
        """Stop a sidecar."""
        x.host.processes[SIDECAR].signal(signal.SIGSTOP)
        yield seconds
        x.host.processes[SIDECAR].signal(signal.SIGCONT)

    def crash(self, seconds: float, x: Database, *_: Database) -> Fault:
        """Kill a server. Only its sidecar starts it again."""
        x.kill()
        yield seconds / 2

    def kill_sidecar(self, seconds: float, x: Database, *_: Database) -> Fault:
        """Kill a sidecar, and start the next one late."""
        x.host.processes[SIDECAR].kill()
        yield seconds
        x.host.boot()

    def restart_sidecar(self, _: float, x: Database, *__: Database) -> Fault:
        """Do what `systemctl restart` does."""
        (sidecar := x.host.processes[SIDECAR]).signal(signal.SIGTERM)
        pid = sidecar.pid
        while sidecar.running and sidecar.pid == pid:
            yield 0.05
        x.host.boot()

    def pause_replay(self, seconds: float, x: Database, *_: Database) -> Fault:
        """Let a standby acknowledge commits that it does not replay."""
        for action, pause in (("pause", seconds), ("resume", 0)):
            command = *x.host.prefix, "timeout", "2", "psql", f"postgresql://postgres@{x.name}"
            statement = f"--command=select pg_wal_replay_{action}()"
            subprocess.run([*command, statement], capture_output=True, check=False)
            yield pause

    def kill_coord(self, seconds: float, *_: Database) -> Fault:
        """Kill coord's replica."""
        replica = self.lab.replicas.processes[1]
        replica.kill()
        yield seconds
        replica.start()

    def switch(self, _: float, __: Database, y: Database, ___: Database) -> Fault:
        """Ask for a switch, which may be refused."""
        words = "failover", "switch", ELECTION, "--to", y.name, f"--wait={2 * self.timeout_s}s"
        quiet = subprocess.DEVNULL
        with subprocess.Popen([*COORD, *words], stdout=quiet, stderr=quiet) as command:
            while command.poll() is None:
                yield 0.1

    def burst(self, primary: str) -> None:
        """Run two faults to their ends. A server process dies with its thread, so this has one."""
        chance = self.chance
        hosts = sorted(chance.sample(self.databases, 3), key=lambda each: each.name != primary)
        main = chance.choice(MAIN_FAULTS), chance.choice([1.4, 1.8]), hosts
        second = chance.choice(FAULTS), chance.choice([0.3, 0.8, 1.4]), chance.sample(hosts, 3)
        begins = 0, chance.choice([0, 0.1, 0.3, 1, 1.1]) * self.timeout_s
        began, order = time.monotonic(), itertools.count()
        due = list[tuple[float, int, Fault]]()
        for at, (name, share, whom) in zip(begins, chance.sample([main, second], 2), strict=True):
            self.story.append(f"{name} {''.join(each.host.ip[-1] for each in whom)} +{at:.1f}")
            due.append(
                (began + at, next(order), getattr(self, name)(share * self.timeout_s, *whom))
            )
        while due:
            at, _, fault = heapq.heappop(due)
            time.sleep(max(at - time.monotonic(), 0))
            if (seconds := next(fault, None)) is not None:
                heapq.heappush(due, (time.monotonic() + seconds, next(order), fault))

    def is_whole(self) -> bool:
        """Whether there are a primary and two standbys. Rebuild a copy if `status` asks for it."""
        time.sleep(0.5)  # each look costs a session
        shown, named = status(), {each.name: each for each in self.databases}
        for member in shown["members"]:
            if "must be rebuilt" in member["why"] and shown["primary"]:
                self.story.append(f"rebuild: {member['why'].partition('. Stop')[0]}")
                self._rebuild(named[member["data"]], named[shown["primary"]])
                return False
        states = sorted(each["state"] for each in shown["members"])
        roles = sorted(each.role() for each in self.databases)
        return states == roles == ["primary", "standby", "standby"]

    def _rebuild(self, copy: Database, primary: Database) -> None:
        self.rebuilds += 1
        copy.host.stop_sidecar()
        copy.kill()
        shutil.rmtree(copy.data)
        copy.clone(primary)
        copy.data.with_suffix(".rewinding").unlink(missing_ok=True)
        copy.host.boot()


def _play(this: Round, bursts: int, announced: Callable[[], str]) -> int:
    """Return the number of acknowledged commits."""
    targets = [announced, announced, *(each.name.__str__ for each in this.databases)]
    firsts = range(0, len(targets) * NUMBERS_PER_WRITER, NUMBERS_PER_WRITER)
    writers = list(map(Writer, map(postgres_session, targets, firsts, strict=True)))

    def has_lost_nothing() -> bool:
        with suppress(psycopg.Error):  # the primary may still change
            for writer, first in zip(writers, firsts, strict=True):
                lost = lost_in(wait_for(announced, "a primary"), writer.acknowledged, first)
                if lost:
                    raise AssertionError(f"{len(lost)} acknowledged commits are lost")
            return True
        return False

    with ExitStack() as stack:
        for each in writers:
            stack.enter_context(each)
        for _ in range(bursts):
            writers[0].wait_for_writes()
            this.burst(announced())
            wait_for(this.is_whole, "a primary and two standbys return")
            writers[0].wait_for_writes()
    wait_for(has_lost_nothing, "the primary answers")
    return sum(len(each.acknowledged) for each in writers)


def run(seed: int, bursts: int, timeout_s: int) -> str:
    """Play a round, and return its summary. Raises AssertionError or TimeoutError."""
    with running_lab(runs=1, replica_count=1) as lab:
        databases = start_databases(lab.hosts)
        start_sidecars(databases, timeout_s)
        this = Round(lab, databases, seed, timeout_s)
        try:
            with watching(ELECTION) as announced:
                commits = _play(this, bursts, announced)
        except (AssertionError, TimeoutError) as error:
            error.add_note(f"{this.story}\n{status()}")
            raise
    return f"{commits} commits, {this.rebuilds} rebuilds: {this.story}"


def main() -> int:
    """Play the rounds that the command line names."""
    given, wrong = options(__doc__, seeds="0:1", bursts=6, timeout=6), 0
    for seed in range(*map(int, given.seeds.split(":"))):
        try:
            result = f"right: {in_new_process(run, seed, given.bursts, given.timeout)}"
        except (AssertionError, TimeoutError) as error:
            result, wrong = "\n".join([f"WRONG: {error}", *error.__notes__]), wrong + 1
        print(f"seed {seed}: {result}", flush=True)
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
