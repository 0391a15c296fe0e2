"""PostgreSQL with streaming replication: switches, a dead host, a rewind, fencing, a power cut."""

import os
import shutil
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import psycopg

from benchmarks.failover.lab import PORT, TIMEOUT_S, Lab, Machine
from coord import client
from tests.support import failover_hosts as example
from tests.support.failover_hosts import ELECTION, SIDECAR, Writer, status, wait_for_states
from tests.support.postgres import postgres_programs
from tests.support.processes import wait_for

SWITCHES = 10
AS_POSTGRES = ("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups")
SETTINGS = f"""
listen_addresses = '*'
port = {PORT}
unix_socket_directories = ''
shared_buffers = 16MB
dynamic_shared_memory_type = mmap
wal_log_hints = on
wal_keep_size = 256MB
wal_retrieve_retry_interval = 200ms
"""


def _connect(name: str) -> psycopg.Connection[tuple[int]]:
    # Without tcp_user_timeout, a client would wait minutes for a dead host.
    url = f"postgresql://postgres@{name}/postgres?connect_timeout=2&tcp_user_timeout=1000"
    keepalives = "&keepalives_idle=1&keepalives_interval=1"
    return psycopg.connect(url + keepalives, autocommit=True)


def _takes_writes(host: Machine) -> bool:
    with suppress(psycopg.Error), _connect(host.name) as database:
        return database.execute("select pg_is_in_recovery()").fetchone() == (False,)
    return False


def _start(host: Machine, first: Machine) -> None:
    """Start a server: a new one on the first host, and a copy of that on the others."""
    programs, home = postgres_programs() or Path(), host.folder / "database"
    home.mkdir()
    shutil.chown(home, "postgres")
    data = home / "data"
    if host is first:
        host.run(*AS_POSTGRES, programs / "initdb", "--no-sync", "--no-locale", "-Atrust", data)
        with (data / "postgresql.conf").open("a") as file:
            file.write(SETTINGS)
        with (data / "pg_hba.conf").open("a") as file:
            file.write("host all,replication all 10.77.0.0/24 trust\n")
    else:
        source = f"--dbname=host={first.ip} port={PORT}"
        host.run(*AS_POSTGRES, programs / "pg_basebackup", "-NR", "-cfast", source, f"-D{data}")
    start = " ".join([*AS_POSTGRES, f"{programs}/pg_ctl -s start -W -D {data} -l {home}/log"])
    host.run(*start.split())
    wait_for(lambda: host is not first or _takes_writes(host), "PostgreSQL starts")
    host.start_script(
        "postgres.sh", TIMEOUT_S, PGDATA=str(data), PGBIN=str(programs), PGSTART=start, ASYNC="yes"
    )


def _boot(host: Machine) -> None:
    """Start a dead host's server as a standby, as the drop-in for systemd does."""
    if not host.processes[SIDECAR].running:
        variables = host.processes[SIDECAR].environment
        data = Path(variables["PGDATA"])
        (data / "postmaster.pid").unlink(missing_ok=True)  # after a real boot, its pid is free
        host.run(*AS_POSTGRES, "touch", data / "standby.signal")
        host.run(*variables["PGSTART"].split())
        host.boot()


def _session(announced: Callable[[], bytes]) -> Callable[[Writer], None]:
    def session(writer: Writer) -> None:
        if name := announced().decode():
            with suppress(psycopg.Error), _connect(name) as database:

                def store(number: int) -> bool:
                    return database.execute("insert into log values (%s)", [number]).rowcount == 1

                while writer.write(store):
                    pass

    return session


def _do_all_run() -> bool:
    time.sleep(1)  # each look costs a session
    states = [each["state"] for each in status()["members"]]
    return len(states) == 3 and set(states) <= {"primary", "standby", "behind"}


def _rewind_the_diverged(lab: Lab, primary: Machine) -> None:
    """Do an operator's work for each standby that has not followed within T."""
    wait_for(_do_all_run, "all servers run")
    time.sleep(TIMEOUT_S)
    for member in status()["members"]:
        if member["state"] == "behind":
            print(f"  {member['data']} stays out ({member['why']}), and is rewound", flush=True)
            host = lab.named(member["data"])
            script = example.EXAMPLES / "postgres.sh"
            host.run(script, "rewind", primary.name, **host.processes[SIDECAR].environment)


def trial(lab: Lab) -> None:
    """Run the trial. The client connects to the server that PATH names."""
    first = lab.hosts[0]
    for host in lab.hosts:
        _start(host, first)
    with _connect(first.name) as database:
        wait_for_states("waiting", "waiting", "waiting")
        example.switch("--to", first.name)
        database.execute("create table log (number int)")  # the adoption has kept the connection
    wait_for_states("primary", "standby", "standby")
    with client.blocking.connect() as zk, Writer(_session(lambda: zk.get(ELECTION)[0])) as writer:
        _Faults(lab, writer).run()


class _Faults:
    """The rows of the trial."""

    def __init__(self, lab: Lab, writer: Writer) -> None:
        self._lab, self._writer = lab, writer

    def run(self) -> None:
        lab, writer = self._lab, self._writer
        lost = lab.measure("a planned switch", writer, example.switch, self._lost, SWITCHES)
        lab.demand(not lost, f"the switches have lost {lost} commits")
        lab.measure("all hosts are killed", writer, self._cut_power, self._lost, 1)
        lab.measure("the host dies", writer, lambda: self._primary().kill(), self._repair, 1)
        lab.measure("it dies, and has diverged", writer, self._diverge, self._repair, 1)
        lab.measure("its sidecar dies", writer, self._kill_sidecar, self._repair, 1)
        lab.measure("PostgreSQL hangs", writer, self._hang, self._repair, 1)

    def _primary(self) -> Machine:
        return self._lab.named(status()["primary"])

    def _lost(self) -> int:
        primary = wait_for_states("primary", "standby", "standby")["primary"]
        wanted = set(self._writer.acknowledged)
        with _connect(primary) as database:
            return len(wanted - {number for (number,) in database.execute("select * from log")})

    def _repair(self) -> int:
        for host in self._lab.hosts:
            _boot(host)
        _rewind_the_diverged(self._lab, self._primary())
        return self._lost()

    def _cut_power(self) -> None:
        for host in self._lab.hosts:
            host.kill()
        time.sleep(3)
        for host in self._lab.hosts:
            _boot(host)

    def _diverge(self) -> None:
        old = self._primary()
        old.unplug()
        psql = (postgres_programs() or Path()) / "psql"
        old.run(psql, f"postgresql://postgres@{old.name}", "-c", "insert into log values (0)")
        old.kill()

    def _hang(self) -> None:
        old = self._primary()
        pid_file = Path(old.processes[SIDECAR].environment["PGDATA"], "postmaster.pid")
        os.kill(int(pid_file.read_text().split()[0]), signal.SIGSTOP)
        time.sleep(2 * TIMEOUT_S)  # open connections go on writing until the demotion

    def _kill_sidecar(self) -> None:
        old = self._primary()
        old.processes[SIDECAR].kill()
        wait_for_states("primary", "standby", "unfenced")
        self._lab.demand(not _takes_writes(old), "the promotion has not fenced the old primary")
