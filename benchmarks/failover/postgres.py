"""PostgreSQL with three voters. `Trial` has the faults that Patroni meets too."""

import os
import signal
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress

import psycopg

from benchmarks.failover.lab import TIMEOUT_S, Lab
from coord import client
from tests.support import failover_hosts as example
from tests.support.failover_hosts import ELECTION, SIDECAR, Writer, wait_for_states
from tests.support.postgres_hosts import (
    Database,
    lost_in,
    postgres_session,
    start_databases,
    start_sidecars,
)
from tests.support.processes import wait_for

OUTAGE_S = 30
IDLE_S = 30
WAIT_MAX_S = 1
"""How long a commit may wait while coord is down."""
_STREAMING = "select 1 from pg_stat_replication where state = 'streaming' and sync_state = 'quorum'"


@contextmanager
def watching(path: str) -> Iterator[Callable[[], str]]:
    """Return a function that tells a znode's last known text, as a proxy would know it."""
    with client.blocking.connect(session_timeout=40) as zk, zk.cache(path) as cache:
        yield lambda: znode.data.decode() if (znode := cache.get("/")) else ""


class Trial:
    """The rows for a group whose primary `announced` names. The client connects to that."""

    def __init__(self, lab: Lab, databases: Sequence[Database], announced: Callable[[], str]):
        self.lab, self.databases, self.announced = lab, databases, announced
        self.writer = Writer(postgres_session(announced))

    def run(self) -> None:
        """Print the rows."""
        self._print_idle_writes()
        with self.writer:
            self.row("a planned switch", self.switch)
            self.row("the server is killed", lambda: self.primary().kill())
            self.row("the host dies", lambda: self.primary().host.kill())
            self.row("coord is down for 30 s", self._stop_coord, 1)
            self.more_rows()

    def row(self, title: str, fault: Callable[[], object], runs: int | None = None) -> None:
        """Print one row, in which no commit may be lost."""
        lost = self.lab.measure(title, self.writer, fault, self._recover, runs)
        self.lab.demand(not lost, f"{lost} commits were lost when {title}")

    def primary(self) -> Database:
        """Return the announced primary."""
        name = wait_for(self.announced, "there is a primary")
        return next(each for each in self.databases if each.name == name)

    def switch(self) -> None:
        """Make a standby the primary."""
        example.switch()

    def boot(self, database: Database) -> None:
        """Start what a dead host starts at its boot."""
        if not database.host.processes[SIDECAR].running:
            database.host.boot()
            database.boot()

    def settle(self) -> None:
        """Wait until the group would survive the next fault."""
        wait_for_states("primary", "standby", "standby")

    def more_rows(self) -> None:
        """Print the rows that only the sidecars meet."""
        self.row("all hosts are killed", self._cut_power, 1)
        self.row("it dies, and has diverged", self._diverge, 1)
        self.row("its sidecar dies", self._kill_sidecar, 1)
        self.row("PostgreSQL hangs", self._hang, 1)

    def _is_whole(self) -> bool:
        time.sleep(0.5)
        with suppress(psycopg.Error):
            return len(self.primary().sql(_STREAMING, 2)) == len(self.databases) - 1
        return False

    def _recover(self) -> int:
        for each in self.databases:
            self.boot(each)
        wait_for(self._is_whole, "both standbys acknowledge")
        self.settle()
        return len(lost_in(self.primary().name, self.writer.acknowledged))

    def _print_idle_writes(self) -> None:
        wait_for(self._is_whole, "both standbys acknowledge")
        time.sleep(2 * TIMEOUT_S)  # the term settles, and PostgreSQL ends its own writes
        with client.blocking.connect() as zk:
            zk.create("/idle")
            time.sleep(IDLE_S)
            stat = zk.set("/idle", b"")
        writes = stat.mzxid - stat.czxid - 1
        print(f"  the idle group writes to coord {writes / IDLE_S:.2f} times a second", flush=True)

    def _stop_coord(self) -> None:
        replicas, began = self.lab.replicas, time.monotonic()
        for each in replicas.processes:
            replicas.kill(each)
        time.sleep(OUTAGE_S)
        for process in replicas.processes.values():
            process.start()
        time.sleep(2 * TIMEOUT_S)
        self.check_outage(self.writer.longest_gap(began))

    def check_outage(self, gap_s: float) -> None:
        """Judge the longest wait while coord was down, and soon after."""
        self.lab.demand(gap_s < WAIT_MAX_S, "a commit has waited for a second without coord")

    def _cut_power(self) -> None:
        for each in self.databases:
            each.host.kill()
        time.sleep(3)
        for each in self.databases:
            self.boot(each)

    def _diverge(self) -> None:
        old = self.primary()
        self.lab.named(old.name).unplug()
        commit = "set synchronous_commit = local; insert into log values (0)"
        old.run("psql", f"postgresql://postgres@{old.name}", "-c", commit)
        old.host.kill()

    def _hang(self) -> None:
        pid_file = self.primary().data / "postmaster.pid"
        os.kill(int(pid_file.read_text().split()[0]), signal.SIGSTOP)
        time.sleep(2 * TIMEOUT_S)  # open connections go on writing until the demotion

    def _kill_sidecar(self) -> None:
        old = self.primary()
        old.host.processes[SIDECAR].kill()
        wait_for_states("primary", "standby", "unfenced")


def trial(lab: Lab) -> None:
    """Run the trial with the sidecars."""
    databases = start_databases(lab.hosts)
    start_sidecars(databases, TIMEOUT_S)
    with watching(ELECTION) as announced:
        Trial(lab, databases, announced).run()
