"""What a replica's log is told."""

import os
from datetime import UTC, datetime, timedelta
from itertools import count
from types import SimpleNamespace

import attrs
import pytest
import trio

from coord import credentials
from coord.config import structure
from coord.replica.messages import MemberAddresses
from coord.status.event_log import Level, Line
from coord.tasks.reporting import LOOK_EVERY_S, Reporter
from coord.tasks.service_manager import ServiceManager
from tests.certificates import LONG_AGO, Authority
from tests.replica.ensemble import ServedEnsemble

CHANGED = "the certificates have changed: new connections are made with them"
DIFFERS = (
    "the configuration file differs from the ensemble's configuration:"
    ' quorums = "simple L=2 R=1" here, "majority" in the ensemble'
)


def config(quorums, peer="p"):
    replicas = [{"id": i, "peer": f"{peer}{i}:1", "client": f"c{i}:1"} for i in (1, 2)]
    return structure({"id": 1, "data_dir": "/d", "quorums": quorums, "replicas": replicas})


def narrated(quorums, peer="p"):
    """A replica of an ensemble that is not founded yet, and what is told of it."""
    ensemble, lines = ServedEnsemble(2), []
    file = config(quorums, peer)
    reporter = Reporter(ensemble[1].replica, file, ServiceManager({}), lines.append)
    return ensemble, reporter, lines


def test_a_file_that_differs_is_told_once_and_stays_a_warning():
    ensemble, reporter, lines = narrated("simple L=2 R=1")
    for run_ms, told in ((2000, False), (6000, True), (6000, True)):
        reporter.look()
        ensemble.run(run_ms)
        reporter.look()
        found = [line for line in lines if "differs" in line.text]
        assert found == [Line(Level.WARNING, DIFFERS)] * told
        assert reporter.warnings == (DIFFERS,) * told


@pytest.mark.parametrize("seconds", [1, 9])
def test_a_file_with_the_new_address_of_a_replica_is_right_once_that_has_said_so(seconds):
    ensemble, reporter, lines = narrated("majority", "new")
    ensemble.run(2000)
    reporter.look()
    ensemble.run(1000 * seconds)
    reporter.look()
    assert len(reporter.warnings) == any("differs" in line.text for line in lines) == (seconds > 5)
    for replica in (1, 2):
        place = MemberAddresses(f"new{replica}:1", f"c{replica}:1")
        ensemble[ensemble.leader].replica.changes.placed(replica, place)
    ensemble.run(6000)
    reporter.look()
    assert reporter.warnings == ()


async def test_certificates_that_end_or_change_are_told(
    nursery, tmp_path, autojump_clock, monkeypatch
):
    def is_early(*_arguments):
        raise credentials.CredentialError(["tls_certificate: is not valid yet"])

    authority, soon = Authority(tmp_path), datetime.now(UTC) + timedelta(9)
    certificate, key = authority.sign("own", not_after=soon)
    tls = attrs.evolve(config("majority"), tls_certificate=certificate, tls_key=key)
    told, lines = trio.open_memory_channel[Line](1)
    reporter = Reporter(ServedEnsemble(2)[1].replica, tls, ServiceManager({}), told.send_nowait)
    nursery.start_soon(reporter.keep_looking_at_certificates)
    kept = "the previous certificates stay in use: tls_"
    for replace, words in (
        (lambda: None, f"tls_certificate = {certificate} ends at "),
        (lambda: authority.sign("own", not_after=LONG_AGO), f"{kept}certificate = {certificate}: "),
        (lambda: key.write_bytes(b""), f"{kept}key = {key}: holds no key in PEM"),
        (lambda: authority.sign("own"), CHANGED),
        (lambda: monkeypatch.setattr(credentials, "trouble", is_early), "tls_certificate: is not"),
        (lambda: authority.sign("own"), f"{kept}certificate: is not valid yet"),
        (monkeypatch.undo, CHANGED),
    ):
        replace()
        line = await lines.receive()
        assert line.text.startswith(words)
        assert reporter.warnings == (line.text,) * (line.level == Level.WARNING)


def test_a_disk_that_hangs_and_a_clock_that_is_wrong_are_told_once_they_have_lasted():
    ensemble, reporter, lines = narrated("majority")  # whose clocks are some years behind
    ensemble.run(2000)
    for is_writing, lasted_s, told, left in ((True, 1, 0, 0), (True, 11, 2, 2), (False, 11, 3, 1)):
        reporter._is_writing = lambda writes=is_writing: writes
        reporter._disk._lasted_s = reporter._clock._lasted_s = lasted_s
        reporter.look()
        found = [line.text for line in lines if "the disk" in line.text or "clock" in line.text]
        assert (len(found), len(reporter.warnings), reporter.disk_hangs) == (told, left, left == 2)


def test_a_fault_in_the_story_does_not_end_the_replica():
    _ensemble, reporter, lines = narrated("majority")
    looks, signs = count(), count()
    story = SimpleNamespace(look=lambda: (next(looks), os.environ["GONE"]), summary="")
    reporter._event_log = story
    reporter._service_manager = SimpleNamespace(look=lambda **_told: next(signs), beat_s=0)
    assert [reporter.report() for _ in range(11)] == [LOOK_EVERY_S] * 11
    assert next(looks) == next(signs) == 11
    [line] = lines
    assert line.text.startswith("the log is not complete: an internal error in coord")
    assert "KeyError: 'GONE'" in line.text
