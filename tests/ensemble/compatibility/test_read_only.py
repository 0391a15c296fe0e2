"""What read-only clients get from a real replica that has no quorum."""

from contextlib import suppress

import pytest

from coord.base.wire.errors import NotReadOnly
from tests.support.probe import ClosedError, Probe
from tests.support.processes import wait_for
from tests.support.servers import CoordEnsemble


@pytest.fixture
def three(tmp_path):
    with CoordEnsemble(tmp_path, tick_ms=2000) as ensemble:
        yield ensemble


def restart_alone(ensemble: CoordEnsemble, replica: int) -> None:
    ensemble.restart(replica, wait=False)
    wait_for(lambda: ensemble.mode(replica) == "read-only", "the replica is read-only")


def test_a_replica_that_restarts_alone_shows_what_it_had_served(three):
    with Probe(three.address(1), timeout_ms=40_000) as writer:
        writer.create("/a", b"old")
        writer.set("/a", b"new")
        three.agree()
        writer.drop()  # closing the session would be a later write
    leader, (follower, other) = three.leader(), three.followers()
    three.kill(other)
    for replica in (follower, leader):
        assert three.processes[replica].terminate() == 0
    for replica in (follower, leader):
        restart_alone(three, replica)
        with Probe(three.address(replica), read_only=True) as reader:
            assert reader.get("/a")[0] == b"new"
        three.kill(replica)


def test_a_client_that_dials_like_clickhouse_leaves_a_replica_without_a_quorum(three, tmp_path):
    """After refusing a client's write, a read-only replica turns its next new session away.

    ClickHouse needs this to reach another replica: it accepts read-only mode, drops its session
    when a write is refused, and always tries its servers in the same order.
    """
    three.kill(2)
    three.kill(3)
    wait_for(lambda: three.mode(1) == "read-only", "the replica is read-only")
    with CoordEnsemble(tmp_path / "others", 1) as others:

        def dial() -> Probe:
            with suppress(ClosedError):
                return Probe(three.address(1), read_only=True)
            return Probe(others.address(1), read_only=True)

        errors = []
        for _ in range(2):
            with dial() as session:
                errors.append(session.try_create("/a").error)
    assert errors == [NotReadOnly.code, 0]


def test_without_the_mode_a_replica_without_a_quorum_admits_nobody(tmp_path):
    with CoordEnsemble(tmp_path, 2, tick_ms=2000, read_only_mode=False) as ensemble:
        ensemble.kill(2)

        def is_turned_away() -> bool:
            try:
                Probe(ensemble.address(1), read_only=True).drop()
            except ClosedError:
                return True
            return False

        wait_for(is_turned_away, "a client is turned away")
        assert ensemble.ask(1, "isro").strip() == "null"
        assert is_turned_away()
