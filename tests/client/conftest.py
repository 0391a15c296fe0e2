"""Fixtures for the client's tests: a fake ensemble in memory on a virtual clock, and real servers.

`python -m pytest tests/client --servers zookeeper` runs the tests that use `fake` or `real_server`
against three real servers instead, and skips those that need a feature of the fake. It fails if no
test has passed against the real servers. CI adds `--sample`, to run only some of those tests.
"""

import uuid
from collections.abc import AsyncIterator, Generator, Iterator
from math import inf
from pathlib import Path

import pytest
import trio.testing

from coord import client
from coord.core.state.passwords import digest_id
from tests.client.support.fake import Fake, fake_ensemble
from tests.client.support.real_znodes import SUPER, OnlyTheFakeError
from tests.client.support.relay import Relay, relayed
from tests.ensemble.conftest import require_zookeeper
from tests.support.plugins.selection import uses_servers
from tests.support.servers import JVM_QUICK, CoordEnsemble, ProcessEnsemble, ZooKeeperEnsemble

PATIENCE_SECONDS = 300
"""The time limit of a test that uses `fake`, in virtual time, so that a hung test fails at once."""

THREADS_GRACE_SECONDS = 0.005
"""In a test with threads, how much real time Trio must be idle before the virtual clock jumps.

It gives a thread that has just got an answer the time to make its next call.
"""

TICK_MS = 2000
"""The real servers' tick.

A session timeout is at most 20 ticks, and `tests.client.support.real_znodes` asks for that much.
"""

SESSION_SECONDS = 40
"""The session timeout at real servers: long enough for a session to outlast a machine's stall."""

MET = "servers"
"""The key in pytest's `user_properties` under which a test records the value of `--servers`."""

MEMORY = "memory"
KINDS = ("coord", "zookeeper")

at_real_servers = pytest.mark.usefixtures("real_server")
"""Marks a test that uses `fake` to run in memory, and also on a real server of each kind."""

layouts = pytest.mark.parametrize("layout", ["coord", "kazoo", "curator"])


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """A pytest hook: parametrize the fixture `real_server` with the kinds of server to test on."""
    if "real_server" in metafunc.fixturenames:
        kinds = (MEMORY, *KINDS) if "fake" in metafunc.fixturenames else KINDS
        if asked := metafunc.config.getoption("--servers"):
            kinds = (asked,)
        if metafunc.definition.get_closest_marker("coord_only"):
            kinds = tuple(kind for kind in kinds if kind != "zookeeper")
        metafunc.parametrize("real_server", kinds, indirect=True, scope="session")


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """A pytest hook: print how many tests have passed against the servers of `--servers`."""
    kind = terminalreporter.config.getoption("--servers")
    if kind is not None:
        met = count_met(terminalreporter, kind)
        terminalreporter.write_line(f"{met} tests have passed against three servers of {kind}")


def count_met(reporter: pytest.TerminalReporter, kind: str) -> int:
    return sum((MET, kind) in each.user_properties for each in reporter.stats.get("passed", ()))


def pytest_sessionfinish(session: pytest.Session) -> None:
    """A pytest hook: fail if `--servers` was given, but no test has passed against them."""
    config = session.config
    kind = config.getoption("--servers")
    if kind is None or config.option.collectonly or hasattr(config, "workerinput"):
        return
    reporter = config.pluginmanager.get_plugin("terminalreporter")
    if session.exitstatus == pytest.ExitCode.OK and not count_met(reporter, kind):
        session.exitstatus = pytest.ExitCode.NO_TESTS_COLLECTED


def pytest_runtest_setup(item: pytest.Item) -> None:
    """A pytest hook: with `--servers`, skip the tests marked as unable to run on those servers."""
    kind = item.config.getoption("--servers")
    if kind and (mark := item.get_closest_marker("fake_only")):
        pytest.skip(f"only the fake has {mark.args[0]}")
    if kind == "zookeeper" and item.get_closest_marker("coord_only"):
        pytest.skip("only coord's servers can serve it")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Function) -> Generator[None, object, object]:
    """A pytest hook: skip a test that asks real servers for something that only the fake can do.

    Also mark each test that uses servers, so that the summary can count those tests.
    """
    if uses_servers(item):
        item.user_properties.append((MET, item.config.getoption("--servers")))
    try:
        return (yield)
    except OnlyTheFakeError as error:
        pytest.skip(str(error))
    except BaseExceptionGroup as group:
        found, rest = group.split(OnlyTheFakeError)
        if rest is not None:  # pytest-trio blames the other fixtures that the error has cancelled
            _, rest = rest.split(RuntimeError)
        if found is None or rest is not None:
            raise
        pytest.skip(_sentence(found))


def _sentence(group: BaseExceptionGroup[OnlyTheFakeError]) -> str:
    first = group.exceptions[0]
    return _sentence(first) if isinstance(first, BaseExceptionGroup) else str(first)


def behind_fake(request: pytest.FixtureRequest) -> ProcessEnsemble | None:
    """Return the real servers to which this test's `fake` relays, or None if it is in memory."""
    if request.config.getoption("--servers"):
        return request.getfixturevalue("three_servers")
    return request.getfixturevalue("real_server") if "real_server" in request.fixturenames else None


@pytest.fixture
def autojump_clock(request) -> trio.testing.MockClock:
    """Trio's virtual clock, which jumps to the next timer whenever all tasks wait.

    If `fake` relays to real servers, the relay moves the clock instead: see
    `tests.client.support.relay`.
    """
    is_real = "fake" in request.fixturenames and behind_fake(request) is not None
    return trio.testing.MockClock(autojump_threshold=inf if is_real else 0)


@pytest.fixture
def beside_threads(autojump_clock) -> None:
    """For a test with threads: let the virtual clock wait a moment of real time before it jumps.

    The clock still jumps while a thread is slow, so `fake` sets no time limit for such a test.
    """
    autojump_clock.autojump_threshold = THREADS_GRACE_SECONDS


@pytest.fixture
async def fake(request, autojump_clock) -> AsyncIterator[Fake | Relay]:
    with trio.fail_after(inf if "beside_threads" in request.fixturenames else PATIENCE_SECONDS):
        if (servers := behind_fake(request)) is not None:
            async with relayed(servers, autojump_clock) as relay:
                yield relay
            return
        async with fake_ensemble() as ensemble:
            yield ensemble


async def connected(fake) -> AsyncIterator[client.Client]:
    async with fake.connect() as zk:
        yield zk


zk = pytest.fixture(connected, name="zk")
other = pytest.fixture(connected, name="other")


def ensemble_of(kind: str, folder: Path, size: int) -> ProcessEnsemble:
    """Return an ensemble of real servers that has a super user and supports TTL znodes."""
    if kind == "zookeeper":
        require_zookeeper()
        super_user = f"-Dzookeeper.DigestAuthenticationProvider.superDigest={digest_id(SUPER)}"
        jvm = (*JVM_QUICK, "-Dzookeeper.extendedTypesEnabled=true", super_user)
        return ZooKeeperEnsemble(folder, size, jvm=jvm, tick_ms=TICK_MS)
    return CoordEnsemble(folder, size, tick_ms=TICK_MS, ttl=True, super_digest=digest_id(SUPER))


@pytest.fixture(scope="session")
def three_servers(request, tmp_path_factory) -> Iterator[ProcessEnsemble]:
    kind: str = request.config.getoption("--servers")
    with ensemble_of(kind, tmp_path_factory.mktemp(kind), 3) as ensemble:
        yield ensemble


@pytest.fixture(scope="session")
def real_server(request, tmp_path_factory) -> Iterator[ProcessEnsemble | None]:
    """One real server that the tests share, or the three of `--servers`; None if in memory."""
    kind: str = request.param
    if kind == MEMORY:
        yield None
        return
    if request.config.getoption("--servers"):
        yield request.getfixturevalue("three_servers")
        return
    with ensemble_of(kind, tmp_path_factory.mktemp(kind), 1) as ensemble:
        yield ensemble


@pytest.fixture
def hosts(real_server) -> Iterator[str]:
    """A connection string whose chroot is a new znode for this test alone."""
    chroot = f"/test-{uuid.uuid4().hex}"
    with client.blocking.connect(real_server.hosts, session_timeout=SESSION_SECONDS) as root:
        root.create(chroot)
        yield real_server.hosts + chroot
        root.delete(chroot, recursive=True)
