"""`coord lock --limit` with real processes."""

import json
import re
import shlex
import signal
import socket
import sys
from contextlib import ExitStack, closing, suppress

from coord.client import blocking
from tests.ensemble.security.teams import closed_ensemble, coord_as, operate
from tests.ensemble.support.dns_and_proxies import DroppingProxy
from tests.support.commands import coord_here, run, start_coord
from tests.support.processes import PATIENCE_S, wait_for
from tests.support.servers import CoordEnsemble

JOB = """
import signal, sys, time
ends = [time.monotonic() + 300]
signal.signal(signal.SIGTERM, lambda *_: ends.append(time.monotonic() + 2))
with open(sys.argv[1], "a", buffering=1) as notes:
    while time.monotonic() < min(ends):
        notes.write(f"{time.monotonic()}\\n")
        time.sleep(0.01)
"""
"""A job that logs the time every 10 ms, and keeps running for 2 s after SIGTERM."""


class Host:
    """A `coord lock --limit 2` behind its own proxy, which can cut it off. A shell runs its job."""

    def __init__(self, server, notes):
        self._notes = notes
        notes.touch()
        self._link = DroppingProxy(("127.0.0.1", 0), server)
        hosts = f"127.0.0.1:{self._link.listener.getsockname()[1]}"
        self.process = start_coord(
            *("lock", "/jobs", "--limit", "2", "--hosts", hosts, "--session-timeout", "10", "--"),
            *("sh", "-c", '"$@"; true', "sh", sys.executable, "-I", "-S", "-c", JOB, str(notes)),
        )

    def lived(self):
        return [*map(float, self._notes.read_text().split())]

    def terminate(self):
        self.process.terminate()

    def kill(self):
        self.process.kill()

    def partition(self):
        self._link.forgets_new = True
        self._link.forget()

    def close(self):
        self.process.kill()
        self.process.communicate(timeout=PATIENCE_S)
        for each in (self._link.listener, *(half.source for half in self._link.directions)):
            with each, suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)


def test_of_five_hosts_two_run_at_once_under_sigterm_sigkill_and_a_partition(tmp_path):
    def running():
        return [each for each in hosts if each.lived() and each not in struck]

    struck = []
    with CoordEnsemble(tmp_path, 1, tick_ms=1000) as ensemble, ExitStack() as stack:
        hosts = [
            stack.enter_context(closing(Host(ensemble.address(1), tmp_path / f"job{number}")))
            for number in range(5)
        ]
        with blocking.connect(ensemble.hosts) as zk:
            wait_for(lambda: len(zk.describe_lock("/jobs").waiting) == 3, "three hosts wait")
        for fault in (Host.terminate, Host.kill, Host.partition):
            wait_for(lambda: len(running()) >= 2, "two jobs run")
            struck.append(running()[0])
            fault(struck[-1])
        wait_for(lambda: all(each.lived() for each in hosts), "every host has had its turn")
        statuses = [each.process.wait(PATIENCE_S) for each in struck]
    spans = [(lived[0], lived[-1]) for lived in map(Host.lived, hosts)]
    at_once = [sum(first <= start <= last for first, last in spans) for start, _ in spans]
    assert max(at_once) == 2, spans
    assert statuses == [128 + signal.SIGTERM, -signal.SIGKILL, 69]


def test_an_ordinary_user_changes_the_limit_as_the_error_says_under_a_chroot(tmp_path):
    def lock(limit):
        words = ("lock", "--hosts", f"{ensemble.hosts}/shop", "/my jobs", "--limit", limit, "true")
        return run(sys.executable, "-m", "coord", *words, COORD_AUTH=auth)

    with closed_ensemble(tmp_path) as ensemble:
        auth = f"digest:shop:{operate(ensemble.hosts, 'user', 'add', 'shop', '--write', '/shop')}"
        assert lock("2").returncode == 0
        refused = lock("3")
        assert refused.returncode == 2
        [advice] = re.findall("`coord (.*)`", refused.stderr)
        assert coord_as(auth, ensemble.hosts, *shlex.split(advice)).returncode == 0
        assert (lock("3").returncode, lock("2").returncode) == (0, 2)


def test_locks_shows_the_permits_and_unlock_ends_the_job_of_one(coord, base):
    def holders():
        found = json.loads(coord_here("locks", *where, "--json").stdout)
        return [(e["kind"], e["limit"], one["token"]) for e in found for one in e["holders"]]

    where = ("--hosts", coord.hosts, f"{base}/jobs")
    job = ("sh", "-c", "echo $COORD_LOCK_TOKEN; exec sleep 600")
    with (
        blocking.connect(coord.hosts) as zk,
        zk.semaphore(f"{base}/jobs", 2) as other,
        start_coord("lock", *where, "--limit", "2", "--", *job) as process,
    ):
        token = int(process.stdout.readline())
        assert holders() == [("semaphore", 2, other.token), ("semaphore", 2, token)]
        assert coord_here("unlock", *where, "--yes").returncode == 2
        assert coord_here("unlock", *where, "--yes", "--token", str(token)).returncode == 0
        assert process.wait(PATIENCE_S) == 69
        assert holders() == [("semaphore", 2, other.token)]
