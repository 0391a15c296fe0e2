"""PostgreSQL on the hosts of `failover_hosts`. It runs as the user postgres, so this needs root."""

import os
import select
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import psycopg

from coord.programs.failover.driver import address_of
from tests.support.failover_hosts import SIDECAR, Host, Writer, switch, wait_for_states
from tests.support.postgres import postgres_missing, postgres_programs
from tests.support.processes import PATIENCE_S, wait_for

AS_POSTGRES = ("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups")
SETTINGS = """
unix_socket_directories = ''
shared_buffers = 16MB
dynamic_shared_memory_type = mmap
fsync = off
wal_log_hints = on
wal_keep_size = 256MB
wal_retrieve_retry_interval = 200ms
"""


def databases_missing() -> str | None:
    """Return why no `Database` can run here, or None."""
    return postgres_missing() or ("only root can run PostgreSQL so" if os.geteuid() else None)


def programs() -> Path:
    """Return the folder of PostgreSQL's programs: PGBIN, or else Debian's."""
    return Path(os.environ.get("PGBIN") or postgres_programs() or "")


def connect(name: str, patience_s: float = PATIENCE_S, **words: Any) -> psycopg.Connection[Any]:
    """Connect as the user postgres, and give a silent host up after `patience_s`."""
    host, _, port = name.rpartition(":")
    words |= {
        "connect_timeout": max(2, int(patience_s)),
        "tcp_user_timeout": int(patience_s * 1000),
    }
    words |= {"keepalives_idle": 1, "keepalives_interval": 1}
    return psycopg.connect(host=host, port=port, user="postgres", autocommit=True, **words)


class Database:
    """The PostgreSQL of one host. The user postgres must be able to reach the host's folder."""

    def __init__(self, host: Host) -> None:
        self.host, self.name, self.home = host, host.name, host.folder / "database"
        self.data, self.log = self.home / "data", self.home / "log"
        self.home.mkdir()
        shutil.chown(self.home, "postgres")
        start = f"{programs()}/pg_ctl -s start -W -D {self.data} -l {self.log}"
        self.start_command = (*AS_POSTGRES, *start.split())

    @property
    def variables(self) -> dict[str, str]:
        """What postgres.sh must know of this server."""
        start = " ".join(self.start_command)
        return {"PGDATA": str(self.data), "PGBIN": str(programs()), "PGSTART": start}

    def run(self, program: str, *words: str | Path) -> None:
        """Run one of PostgreSQL's programs on the host. It must succeed."""
        command = [*self.host.prefix, *AS_POSTGRES, programs() / program, *words]
        subprocess.run(command, cwd="/", check=True, stdout=subprocess.DEVNULL, timeout=PATIENCE_S)

    def append(self, file: str, *lines: str) -> None:
        with (self.data / file).open("a") as opened:
            print(*lines, sep="\n", file=opened)

    def create(self) -> None:
        """Make a new database, which trusts its network."""
        options = "--no-sync --no-locale --auth=trust --wal-segsize=1 --encoding=UTF8"
        self.run("initdb", *options.split(), self.data)
        self.append("postgresql.conf", SETTINGS)
        self.append("pg_hba.conf", "host all,replication all samenet trust")
        self.take_address()

    def clone(self, source: Database, words: str = "") -> None:
        """Replace the data by a standby's copy of the source."""
        shutil.rmtree(self.data, ignore_errors=True)
        login = f"--dbname=host={source.host.ip} port={source.host.port} user=postgres {words}"
        self.run("pg_basebackup", "-NR", "-cfast", login, f"-D{self.data}")
        self.take_address()

    def take_address(self) -> None:
        self.append("postgresql.conf", f"listen_addresses = '{self.host.ip}'")
        self.append("postgresql.conf", f"port = {self.host.port}")

    def start(self) -> None:
        variables = os.environ | {"HOME": str(self.home)}  # libpq must be able to look there
        subprocess.run(
            [*self.host.prefix, *self.start_command], cwd="/", env=variables, check=False
        )

    def boot(self) -> None:
        """Start a server that does not run as a standby, as the drop-in for systemd does."""
        if not self.pids() and not self.data.with_suffix(".rewinding").exists():
            (self.data / "postmaster.pid").unlink(missing_ok=True)  # after a boot, its pid is free
            self.append("standby.signal")
            shutil.chown(self.data / "standby.signal", "postgres")
            self.start()

    def pids(self) -> list[int]:
        """Return the server's processes, even if its folder was renamed."""
        found = []
        for each in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if (each / "cwd").readlink().is_relative_to(self.home):
                    found.append(int(each.name))
        return found

    def signal(self, number: int) -> None:
        for _ in range(2):  # a process may have forked meanwhile
            for pid in self.pids():
                with suppress(ProcessLookupError):
                    os.kill(pid, number)

    def kill(self) -> None:
        def is_dead() -> bool:
            self.signal(signal.SIGKILL)
            return not self.pids()

        wait_for(is_dead, "PostgreSQL ends")

    def sql(self, text: str, patience_s: float = PATIENCE_S) -> list[Any]:
        """Return the first column of the first statement's rows."""
        with connect(self.name, patience_s) as connection:
            cursor = connection.execute(text.encode())
            return [row[0] for row in cursor] if cursor.description else []

    def role(self) -> str:
        """Return "primary", "standby", or "" if the server does not answer."""
        with suppress(psycopg.Error):
            return "standby" if self.sql("select pg_is_in_recovery()", 2)[0] else "primary"
        return ""


def start_databases(hosts: Sequence[Host]) -> list[Database]:
    """Start a primary with the table `log` on the first host, and its standbys on the others."""
    first, *others = databases = [Database(each) for each in hosts]
    first.create()
    first.start()
    wait_for(first.role, "PostgreSQL starts")
    first.sql("create table log (number int)")
    for each in others:
        each.clone(first)
        each.start()
    return databases


def start_sidecars(databases: Sequence[Database], timeout_s: int) -> None:
    """Start the sidecars with all hosts as voters, and name the first as the primary."""
    voters = " ".join(each.name for each in databases)
    for each in databases:
        each.host.start_script("postgres.sh", timeout_s, SIDECAR, VOTERS=voters, **each.variables)
    wait_for_states(*["waiting"] * len(databases))
    switch("--to", databases[0].name)
    wait_for_states("primary", *["standby"] * (len(databases) - 1))


def postgres_session(
    target: Callable[[], str], first_number: int = 0, patience_s: float = 1
) -> Callable[[Writer], None]:
    """Return a session that commits at the server that `target` names, until that changes."""

    def session(writer: Writer) -> None:
        def store(number: int) -> bool:
            if target() != name:
                return False
            # A commit that is cancelled passes for acknowledged, so this only closes the socket.
            wire = connection.pgconn
            wire.send_query(b"insert into log values (%d)" % (first_number + number))
            give_up_at = time.monotonic() + 3 * patience_s
            while wire.is_busy():
                if time.monotonic() > give_up_at or target() != name:
                    return False
                select.select([wire.socket], [], [], 0.05)
                wire.consume_input()
            results = list(iter(wire.get_result, None))
            return [each.status for each in results] == [psycopg.pq.ExecStatus.COMMAND_OK]

        if name := target():
            # libpq would wait a second for a dead host, and so miss the next announcement.
            socket.create_connection(address_of(name), 0.05).close()
            with suppress(psycopg.Error), closing(connect(name, patience_s)) as connection:
                while writer.write(store):
                    pass

    return session


def lost_in(name: str, acknowledged: Mapping[int, float], first_number: int = 0) -> set[int]:
    """Return the acknowledged numbers that this server lacks."""
    wanted = {first_number + each for each in list(acknowledged)}  # before the read
    with connect(name) as connection:
        return wanted - {number for (number,) in connection.execute("select * from log")}
