"""`coord lock` and `coord elect`: exit statuses, signals, and what happens when a lock is lost.

One test checks that the command ends in time when the server is paused. To check that for other
ways to lose a lock, run `python -m tests.ensemble.support.lock_command_deadline`.
"""

import os
import signal
import sys
import time

import pytest
import trio

from coord.cli.locks.hold import Holding
from coord.client import blocking, connect
from tests.client.support.waiting import without_twins
from tests.ensemble.support.lock_command_deadline import lose, verify
from tests.support.commands import run_coord
from tests.support.servers import CoordEnsemble

SESSION_S = 15.0
"""The session timeout of the timed test. The margins of `coord lock` are fractions of it.

With 15 s, the guardian process, which ends the command, may be scheduled 0.3 s late.
"""


def holding(hosts, path, *command, elect=False, wait=False, **more):
    """Return the `Holding` object that carries out `coord lock` or `coord elect`, not yet run."""
    options = {"data": "me", "layout": "coord", "wait": wait, "session_timeout": None}
    what = "lead" if elect else "lock"
    return Holding(hosts=hosts, path=path, command=command, what=what, **options | more)


def status_of(hosts, path, script, **options):
    """Run a shell script under `coord lock` in this process, and return the exit status."""
    return trio.run(holding(hosts, path, "sh", "-c", script, **options).run)


@pytest.mark.parametrize(
    ("script", "status"),
    [
        ("exit 0", 0),
        ("exit 7", 7),
        ("kill -KILL $$", 137),
        # `coord lock` forwards a signal to the command, which decides how to react.
        ("trap 'exit 9' TERM; kill -TERM $PPID; while :; do sleep 0.05; done", 9),
        ("kill -USR1 $PPID; while :; do sleep 0.05; done", 138),
        ("sleep 0.2 & exit 4", 4),
    ],
)
def test_the_exit_status_is_that_of_the_command(coord, base, script, status):
    assert status_of(coord.hosts, f"{base}/lock", script) == status


@pytest.mark.parametrize("elect", [False, True])
@pytest.mark.short
def test_the_command_finds_its_token_and_the_znode_to_check(coord, base, tmp_path, elect):
    found = tmp_path / "environment"
    assert status_of(coord.hosts, f"{base}/held", f"env > {found}", elect=elect) == 0
    environment = dict(line.split("=", 1) for line in found.read_text().splitlines() if "=" in line)
    prefix = "COORD_TERM" if elect else "COORD_LOCK"
    assert int(environment[f"{prefix}_TOKEN"]) > 0
    assert environment[f"{prefix}_PATH"] == f"{base}/held"
    assert environment[f"{prefix}_ZNODE"].startswith(f"{base}/held/")
    assert environment["COORD_HOSTS"] == coord.hosts


@pytest.mark.parametrize("ending", ["exit 0", "exit 3", "kill -KILL $PPID"])
def test_lock_with_the_at_least_option_keeps_a_late_host_from_repeating_the_job(
    coord, base, ending
):
    typed = ["lock", "--hosts", coord.hosts, f"{base}/job", "--skip", "--at-least", "5m", "--"]
    began = time.monotonic()
    first, late = [run_coord(*typed, "sh", "-c", f"echo ran; {ending}") for _ in range(2)]
    assert (first.stdout, late.stdout, late.stderr, late.returncode) == ("ran\n", "", "", 0)
    with blocking.connect(coord.hosts) as zk:
        [holder] = zk.describe_lock(f"{base}/job").holders
    assert began + 300 - time.monotonic() <= holder.seconds_left <= 301


def test_a_job_longer_than_its_at_least_duration_keeps_the_lock_until_it_exits(coord, base):
    path = f"{base}/job"
    again = f"sleep 3; {sys.executable} -m coord lock --no-wait {path} -- true"
    assert status_of(coord.hosts, path, again, at_least=1) == 75
    assert status_of(coord.hosts, path, "true") == 0


async def test_no_wait_reports_that_the_lock_is_held(coord, base, capfd):
    async with connect(coord.hosts) as zk, zk.lock(f"{base}/lock"):
        assert await holding(coord.hosts, f"{base}/lock", "true").run() == 75
    assert "is held by another" in capfd.readouterr().err


async def test_a_signal_while_waiting_ends_it_and_leaves_nothing_in_the_queue(coord, base):
    waiting = holding(coord.hosts, f"{base}/lock", "true", wait=True)
    statuses: list[int] = []
    was_told = False

    async def wait_for_the_lock():
        statuses.append(await waiting.run())

    async with (
        connect(coord.hosts) as zk,
        zk.lock(f"{base}/lock"),
        zk.watch_children(f"{base}/lock") as queue,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(wait_for_the_lock)
        async for names in queue:
            waits = len(without_twins(names or ())) == 2
            if waits and not was_told:  # a second signal might find no handler, and end pytest
                was_told = True
                os.kill(os.getpid(), signal.SIGTERM)
            elif was_told and not waits:
                break
    assert statuses == [128 + signal.SIGTERM]


@pytest.mark.short
def test_a_znode_that_somebody_deletes_ends_the_command_with_69(coord, base, capfd):
    # The command deletes the znode itself. If it vanished earlier, `coord lock` would only recreate
    # it.
    delete = f'{sys.executable} -m coord shell -- delete "$COORD_LOCK_ZNODE"'
    assert status_of(coord.hosts, f"{base}/lock", f"{delete}; exec sleep 600") == 69
    assert "was lost: the holder's znode was deleted" in capfd.readouterr().err


def test_a_missing_command_or_an_impossible_lock_is_refused(coord, base, capfd):
    for path, command, status, words in [
        (f"{base}/l", "no-such-program", 127, "No such file"),
        (f"{base}/l", os.devnull, 126, "Permission denied"),
        ("relative", "true", 2, "does not begin with a slash"),
    ]:
        with pytest.raises(SystemExit) as ended:
            holding(coord.hosts, path, command).main()
        said = capfd.readouterr().err
        assert (ended.value.code, said.count("\n")) == (status, 1)
        assert words in said


def test_a_command_whose_lock_is_lost_ends_before_the_deadline_and_the_next_one_begins(tmp_path):
    with CoordEnsemble(tmp_path, 1, tick_ms=5000) as ensemble:
        verify("stop_all", SESSION_S, lose(ensemble, "stop_all", SESSION_S, tmp_path))
