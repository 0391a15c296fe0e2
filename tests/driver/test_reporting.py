"""The warnings that a replica logs about its configuration file, certificates, disk and clock."""

import os
import time
from datetime import UTC, datetime, timedelta
from itertools import count
from types import SimpleNamespace

import attrs
import pytest
import trio

from coord.core.replica.messages import MemberAddresses
from coord.core.status.event_log import Level, Line
from coord.server.config import credentials, structure
from coord.server.driver import commit_stall, reporting
from coord.server.driver.chores import IDLE_TIMES
from coord.server.driver.reporting import (
    LASTING_S,
    LOOK_EVERY_S,
    FileComparison,
    LastingTrouble,
    Reporter,
)
from coord.server.driver.service_manager import ServiceManager
from tests.replica.ensemble import ServedEnsemble
from tests.replica.narrow_lines import Burst, NarrowEnsemble
from tests.support.certificates import LONG_AGO, Authority
from tests.support.episodes import twice

CHANGED = "the certificates have changed: new connections use the new ones"
DIFFERS = (
    "the configuration file differs from the ensemble's configuration:"
    ' quorums = "simple L=2 R=1" in the file, "majority" in the ensemble'
    ". The ensemble's values apply: correct the file, or change the ensemble with `coord member`,"
    " `coord quorum` or `coord settings`"
)


@pytest.fixture(autouse=True)
def _clock_stands(monkeypatch):
    """Freeze the monotonic clock, so that a slow test machine cannot cause a timed warning."""
    monkeypatch.setattr(time, "monotonic", lambda: 1000.0)


def config(quorums, peer="p"):
    replicas = [{"id": i, "peer": f"{peer}{i}:1", "client": f"c{i}:1"} for i in (1, 2)]
    return structure({"id": 1, "data_dir": "/d", "quorums": quorums, "replicas": replicas})


def narrated(quorums, peer="p"):
    """Return an ensemble that is not founded yet, a `Reporter` of replica 1, and its log lines."""
    ensemble, lines = ServedEnsemble(2), []
    file = config(quorums, peer)
    reporter = Reporter(ensemble[1].replica, file, ServiceManager({}), lines.append)
    return ensemble, reporter, lines


def test_a_security_warning_is_logged_once():
    ensemble, lines = ServedEnsemble(2), []
    file = attrs.evolve(config("majority"), require_auth=("digest",))
    reporter = Reporter(ensemble[1].replica, file, ServiceManager({}), lines.append)
    for _ in range(3):
        reporter.log_changes()
        ensemble.run(2000)
        assert [line.level for line in lines if "invented password" in line.text] == [Level.WARNING]


def test_a_file_that_differs_from_the_log_is_logged_once_and_stays_a_warning():
    ensemble, reporter, lines = narrated("simple L=2 R=1")
    for run_ms, told in ((2000, False), (6000, True), (6000, True)):
        reporter.log_changes()
        ensemble.run(run_ms)
        reporter.log_changes()
        found = [line for line in lines if "differs" in line.text]
        assert found == [Line(Level.WARNING, DIFFERS)] * told
        assert reporter.warnings == (DIFFERS,) * told


@pytest.mark.parametrize("seconds", [1, 9])
def test_a_file_with_the_new_address_of_a_replica_is_right_once_that_has_said_so(seconds):
    ensemble, reporter, lines = narrated("majority", "new")
    ensemble.run(2000)
    reporter.log_changes()
    ensemble.run(1000 * seconds)
    reporter.log_changes()
    assert len(reporter.warnings) == any("differs" in line.text for line in lines) == (seconds > 5)
    for replica in (1, 2):
        place = MemberAddresses(f"new{replica}:1", f"c{replica}:1")
        ensemble[ensemble.leader].replica.changes.placed(replica, place)
    ensemble.run(6000)
    reporter.log_changes()
    assert reporter.warnings == ()


async def test_expiring_and_changed_certificates_are_logged(
    nursery, tmp_path, autojump_clock, monkeypatch
):
    def is_early(*_arguments):
        raise credentials.CredentialError(["tls_certificate: is not valid yet"])

    authority, soon = Authority(tmp_path), datetime.now(UTC) + timedelta(9)
    certificate, key = authority.sign("own", not_after=soon)
    tls = attrs.evolve(config("majority"), tls_certificate=certificate, tls_key=key)
    told, lines = trio.open_memory_channel[Line](1)
    reporter = Reporter(ServedEnsemble(2)[1].replica, tls, ServiceManager({}), told.send_nowait)
    nursery.start_soon(reporter.watch_certificates)
    kept = "the previous certificates stay in use: tls_"
    for replace, words in (
        (lambda: None, f"tls_certificate = {certificate} ends at "),
        (lambda: authority.sign("own", not_after=LONG_AGO), f"{kept}certificate = {certificate}: "),
        (lambda: key.write_bytes(b""), f"{kept}key = {key}: the file holds no key in PEM"),
        (lambda: authority.sign("own"), CHANGED),
        (lambda: monkeypatch.setattr(credentials, "trouble", is_early), "tls_certificate: is not"),
        (lambda: authority.sign("own"), f"{kept}certificate: is not valid yet"),
        (monkeypatch.undo, CHANGED),
    ):
        replace()
        line = await lines.receive()
        assert line.text.startswith(words)
        assert reporter.warnings == (line.text,) * (line.level == Level.WARNING)


@pytest.mark.parametrize("disk", ["_log_disk", "_tree_disk"])
def test_a_hung_disk_and_a_wrong_clock_are_logged_once_they_have_lasted(disk):
    ensemble, reporter, lines = narrated("majority")  # the simulated clocks are some years behind
    ensemble.run(2000)
    for is_writing, lasted_s, told, left in ((True, 1, 0, 0), (True, 11, 2, 2), (False, 11, 3, 1)):
        hang = getattr(reporter, disk)
        hang._progress = lambda writes=is_writing: (writes, 0)
        hang._lasted_s = reporter._clock._lasted_s = lasted_s
        reporter.log_changes()
        found = [line.text for line in lines if "the disk" in line.text or "clock" in line.text]
        assert (len(found), len(reporter.warnings), reporter.disk_hangs) == (told, left, left == 2)


def test_an_error_in_the_event_log_does_not_end_the_replica():
    _ensemble, reporter, lines = narrated("majority")
    looks, signs = count(), count()
    story = SimpleNamespace(due_lines=lambda: (next(looks), os.environ["GONE"]), summary="")
    reporter._event_log = story
    reporter._service_manager = SimpleNamespace(notify=lambda **_told: next(signs), beat_s=0)
    assert [reporter.report() for _ in range(11)] == [LOOK_EVERY_S] * 11
    assert next(looks) == next(signs) == 11
    [line] = lines
    assert line.text.startswith("the log is not complete: an internal error in coord")
    assert "KeyError: 'GONE'" in line.text


def test_short_troubles_do_not_add_up_and_each_lasting_one_is_logged():
    seconds = count(1)

    def come_and_go(trouble):
        seen = [*[True] * 6, False, *[True] * 6, False, *[True] * 12, False]
        lines = [(at, *trouble.observe(is_seen=x, now=next(seconds))) for at, x in enumerate(seen)]
        return [(at, line.text) for at, *logged in lines for line in logged]

    trouble = LastingTrouble("bad", "good")
    logged = twice(trouble, come_and_go, may_differ={"LastingTrouble.<number>": "a clock"})
    assert logged == [(14 + LASTING_S, "bad"), (26, "good")]


@pytest.mark.parametrize(
    ("cause", "warning"),
    [("hang", "the disk"), ("busy", ""), ("pause", ""), ("ahead", "clock"), ("behind", "clock")],
)
def test_only_a_stuck_write_or_a_wrong_clock_is_a_trouble_of_the_host(monkeypatch, cause, warning):
    offset_ms = {"ahead": 6000, "behind": -6000}.get(cause, 0)
    syncs = SimpleNamespace(count=0)
    replica = SimpleNamespace(paused_ms=0, now_ms=1000, serves=True)
    replica.sessions = SimpleNamespace(leaders_time_ms=lambda now_ms: now_ms)
    monkeypatch.setattr(time, "monotonic", lambda: replica.now_ms / 1000)
    monkeypatch.setattr(time, "time_ns", lambda: (replica.now_ms + offset_ms) * 10**6)
    _ensemble, reporter, _lines = narrated("majority")
    reporter._replica = replica
    reporter._log_disk._progress = lambda: (not offset_ms, syncs.count)
    for _ in range(5):
        list(reporter._host())
        replica.now_ms += 4000
        replica.paused_ms += 4000 * (cause == "pause")
        syncs.count += cause == "busy"
    assert [warning in text for text in reporter.warnings] == [True] * bool(warning)


def test_after_the_end_nothing_is_logged_and_the_console_has_the_same_lines():
    ensemble, reporter, lines = narrated("majority")
    reporter.end("ending")
    ensemble.run(2000)
    reporter.report()
    assert lines == [line for _ms, line in reporter.events] == [Line(Level.INFO, "ending")]


def test_a_short_watchdog_is_served_in_time_by_an_idle_replica():
    _ensemble, reporter, _lines = narrated("majority")
    reporter._service_manager = ServiceManager({"WATCHDOG_USEC": "2000000"})
    assert reporter.report() * IDLE_TIMES == 1


def test_the_service_manager_hears_of_readiness_only_when_the_replica_has_caught_up():
    ensemble, told = NarrowEnsemble(), []
    ensemble.stop(ensemble.far)
    ensemble.narrow(ensemble.far, 1)
    ensemble.overfill(Burst(1, 100_000, 1), seconds=4)
    ensemble.start(ensemble.far)
    manager = SimpleNamespace(notify=lambda **said: told.append(said), beat_s=0)
    reporter = Reporter(ensemble[ensemble.far].replica, config("majority"), manager, print)
    for _ in range(3):
        ensemble.run(1800)
        reporter.report()
    assert [said["serves"] for said in told] == [False, False, True]
    assert told[1]["status"].startswith("this replica is behind its leader")


def test_a_replica_that_joined_does_not_compare_its_file():
    ensemble, file = ServedEnsemble.led(2), attrs.evolve(config("simple L=2 R=1"), join="a:1")
    comparison = FileComparison(file, ensemble[1].replica)
    for _ in range(2):
        assert list(comparison.compare()) == []
        ensemble.run(6000)


async def test_certificates_count_as_changed_once_all_files_have_stopped_changing(
    monkeypatch, autojump_clock
):
    looks = iter(["old", "half", "new", "new"])
    monkeypatch.setattr(reporting, "stamps", lambda _paths: next(looks))
    assert await reporting._changed(SimpleNamespace(paths=()), "old") == "new"
    assert trio.current_time() == 4 * reporting.CHANGES_EVERY_S


def test_a_stall_of_commits_is_reported_and_logged(monkeypatch):
    ensemble = ServedEnsemble.led(3)
    replica = ensemble[ensemble.leader].replica
    lines = []
    reporter = Reporter(replica, config("majority"), ServiceManager({}), lines.append)
    monkeypatch.setattr(time, "monotonic", lambda: replica.now_ms / 1000)
    client = ensemble.client(ensemble.leader)
    one, other = ensemble.followers
    with ensemble.stuck_disk(one), ensemble.stuck_disk(other):
        client.create("/a")
        assert not reporter.commits_stall
        for _ in range(13):
            ensemble.run(1000)
            reporter.log_changes()
        assert reporter.commits_stall
    assert lines.count(Line(Level.WARNING, commit_stall.BEGINS)) == 1
