"""Fixtures: an ensemble of three for the tests that leave it as they found it."""

import threading
from contextlib import contextmanager

import pytest

from tests.support.probe import Probe, remove_tree
from tests.support.processes import PATIENCE_S
from tests.support.servers import CoordEnsemble, ZooKeeperEnsemble, zookeeper_missing

KINDS = ("coord", "zookeeper")


def require_zookeeper() -> None:
    missing = zookeeper_missing()
    if missing:
        pytest.skip(missing)


@contextmanager
def pinging(address):
    """Ping a server of ZooKeeper twice a second.

    In 3.8.0 a commit can get stuck until the next request arrives (ZOOKEEPER-4537). A real client's
    ping frees it. A Probe sends none, so its session would expire first.
    """
    ended = threading.Event()

    def ping():
        while not ended.wait(0.5):
            probe.ping()

    with Probe(address) as probe:
        thread = threading.Thread(target=ping)
        thread.start()
        try:
            yield
        finally:
            ended.set()
            thread.join()


@pytest.fixture(autouse=True)
def patient_commands(monkeypatch):
    """A command that runs in this process waits for replicas that stand still."""
    for limit in (
        "connecting.TIMEOUT_S",
        "connecting.CONNECTED_WITHIN_S",
        "ensemble.status_queries.ANSWERED_WITHIN_S",
    ):
        monkeypatch.setattr(f"coord.cli.{limit}", PATIENCE_S)


@pytest.fixture(scope="module")
def coord(tmp_path_factory):
    """Three coord replicas for the tests of a module: idle ones cost more than new ones."""
    with CoordEnsemble(tmp_path_factory.mktemp("coord")) as ensemble:
        yield ensemble


@pytest.fixture(scope="package")
def zookeeper(tmp_path_factory):
    """Two ZooKeeper servers, of which one leads, for all tests here. Sessions may be short."""
    require_zookeeper()
    folder = tmp_path_factory.mktemp("zookeeper")
    with (
        ZooKeeperEnsemble(folder, 2, minSessionTimeout=2000) as ensemble,
        pinging(ensemble.address(1)),
        pinging(ensemble.address(2)),
    ):
        yield ensemble


@pytest.fixture(params=KINDS)
def ensemble(request):
    """Each kind of server in turn, several of them; no test kills one of these."""
    return request.getfixturevalue(request.param)


@pytest.fixture
def probe(ensemble):
    """A client of a follower."""
    with Probe(ensemble.address(ensemble.followers()[0])) as opened:
        yield opened


@pytest.fixture
def other(ensemble):
    """A client of the leader."""
    with Probe(ensemble.address(ensemble.leader())) as opened:
        yield opened


@pytest.fixture
def base(request):
    """An empty node for one test at the servers that it uses, removed with all below it."""
    servers = request.getfixturevalue("ensemble" if "ensemble" in request.fixturenames else "coord")
    path = "/" + request.node.originalname
    with Probe(servers.address(servers.leader())) as housekeeper:
        housekeeper.create(path)
    yield path
    with Probe(servers.address(servers.leader())) as housekeeper:
        remove_tree(housekeeper, path)
