"""Patroni's quorum mode, with its least timeouts, and with coord as its ZooKeeper.

It needs `pip install 'patroni[zookeeper,psycopg3]'`, where the user postgres can run it.
"""

import json
import os
import shutil
import time
import urllib.request
from typing import override

from benchmarks.failover.lab import Lab
from benchmarks.failover.postgres import Trial, watching
from tests.support.failover_hosts import SIDECAR
from tests.support.postgres_hosts import AS_POSTGRES, SETTINGS, Database, programs
from tests.support.processes import PATIENCE_S, wait_for

LEADER = "/service/lab/leader"
API_PORT = 8008
LOOP_S = 2
DYNAMIC = {
    "ttl": 20,
    "loop_wait": LOOP_S,
    "retry_timeout": 9,
    "failsafe_mode": True,
    "synchronous_mode": "quorum",
    "synchronous_mode_strict": True,
    "postgresql": {
        "use_pg_rewind": True,
        "parameters": {
            name: value.strip("'")
            for name, _, value in (line.partition(" = ") for line in SETTINGS.strip().splitlines())
        },
    },
}


def _start(database: Database, program: str) -> None:
    api = f"{database.host.ip}:{API_PORT}"
    settings = {
        "scope": "lab",
        "name": database.name,
        "zookeeper": {"hosts": os.environ["COORD_HOSTS"].split(",")},
        "restapi": {"listen": api, "connect_address": api},
        "bootstrap": {
            "dcs": DYNAMIC,
            "initdb": ["no-sync", "no-locale", {"encoding": "UTF8"}, {"wal-segsize": "1"}],
        },
        "postgresql": {
            "listen": database.name,
            "connect_address": database.name,
            "data_dir": str(database.data),
            "bin_dir": str(programs()),
            "pgpass": str(database.home / "pgpass"),
            "pg_hba": ["host all,replication all samenet trust"],
            "basebackup": {"checkpoint": "fast"},
            "authentication": {
                "superuser": {"username": "postgres"},
                "replication": {"username": "replicator"},
            },
        },
    }
    (file := database.home / "patroni.yml").write_text(json.dumps(settings))
    command = *AS_POSTGRES, "--pdeathsig=keep", program, file
    database.host.start(SIDECAR, *command, HOME=str(database.home))


class _PatroniTrial(Trial):
    @override
    def switch(self) -> None:
        old = self.primary()
        new = next(each for each in self.databases if each is not old)
        body = json.dumps({"leader": old.name, "candidate": new.name}).encode()
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        opener.open(f"http://{old.host.ip}:{API_PORT}/switchover", body, PATIENCE_S).close()

    @override
    def boot(self, database: Database) -> None:
        if not database.host.processes[SIDECAR].running:
            (database.data / "postmaster.pid").unlink(missing_ok=True)
            database.host.boot()

    @override
    def settle(self) -> None:
        time.sleep(3 * LOOP_S)

    @override
    def check_outage(self, gap_s: float) -> None:
        pass

    @override
    def more_rows(self) -> None:
        pass


def trial(lab: Lab) -> None:
    """Run the trial with Patroni, if it is installed."""
    if (program := shutil.which("patroni")) is None:
        print("  it is not installed: pip install 'patroni[zookeeper,psycopg3]'")
        return
    first, *others = databases = [Database(each) for each in lab.hosts]
    _start(first, program)
    with watching(LEADER) as announced:
        wait_for(lambda: announced() and first.role() == "primary", "Patroni starts")
        first.sql("set synchronous_commit = local; create table log (number int)")
        for each in others:
            _start(each, program)
        _PatroniTrial(lab, databases, announced).run()
