"""Fixtures: an ensemble in memory on a clock that jumps, and real servers.

    python -m pytest tests/client --servers zookeeper

runs everything against an ensemble of three real servers, but for what only the fake can do. It
fails if no test has passed there. CI adds `--sample`.
"""

import uuid
from collections.abc import AsyncIterator, Generator, Iterator
from math import inf
from pathlib import Path

import pytest
import trio.testing

from coord import client
from coord.state.passwords import digest_id
from tests.client.support.fake import Fake, fake_ensemble
from tests.client.support.real_znodes import SUPER, OnlyTheFakeError
from tests.client.support.relay import Relay, relayed
from tests.ensemble.conftest import require_zookeeper
from tests.support.plugins.selection import uses_servers
from tests.support.servers import JVM_QUICK, CoordEnsemble, ProcessEnsemble, ZooKeeperEnsemble

PATIENCE_SECONDS = 300
"""On the clock that jumps: a test that hangs fails in no time."""

THREADS_GRACE_SECONDS = 0.005
"""The real time without work before the clock jumps: a thread that was answered comes back."""

TICK_MS = 2000
"""So sessions last as long as `tests.client.support.real_znodes` asks for: 20 ticks."""

SESSION_SECONDS = 40
"""For clients of real servers, so that a session outlasts a stall of the machine."""

MET = "servers"
"""The property of a test that has met the servers asked for."""

MEMORY = "memory"
KINDS = ("coord", "zookeeper")

at_real_servers = pytest.mark.usefixtures("real_server")
"""For tests of `fake`: they are run in memory, and with a real server of each kind."""

layouts = pytest.mark.parametrize("layout", ["coord", "kazoo", "curator"])


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Part of the protocol of pytest: which real servers there are."""
    if "real_server" in metafunc.fixturenames:
        kinds = (MEMORY, *KINDS) if "fake" in metafunc.fixturenames else KINDS
        if asked := metafunc.config.getoption("--servers"):
            kinds = (asked,)
        if metafunc.definition.get_closest_marker("coord_only"):
            kinds = tuple(kind for kind in kinds if kind != "zookeeper")
        metafunc.parametrize("real_server", kinds, indirect=True, scope="session")


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Part of the protocol of pytest: tell how many tests have met the servers asked for."""
    kind = terminalreporter.config.getoption("--servers")
    if kind is not None:
        met = count_met(terminalreporter, kind)
        terminalreporter.write_line(f"{met} tests have passed against three servers of {kind}")


def count_met(reporter: pytest.TerminalReporter, kind: str) -> int:
    return sum((MET, kind) in each.user_properties for each in reporter.stats.get("passed", ()))


def pytest_sessionfinish(session: pytest.Session) -> None:
    """Part of the protocol of pytest: fail if no test has met the servers asked for."""
    config = session.config
    kind = config.getoption("--servers")
    if kind is None or config.option.collectonly or hasattr(config, "workerinput"):
        return
    reporter = config.pluginmanager.get_plugin("terminalreporter")
    if session.exitstatus == pytest.ExitCode.OK and not count_met(reporter, kind):
        session.exitstatus = pytest.ExitCode.NO_TESTS_COLLECTED


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Part of the protocol of pytest: skip what the servers asked for cannot serve."""
    kind = item.config.getoption("--servers")
    if kind and (mark := item.get_closest_marker("fake_only")):
        pytest.skip(f"only the fake has {mark.args[0]}")
    if kind == "zookeeper" and item.get_closest_marker("coord_only"):
        pytest.skip("only coord's servers can serve it")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Function) -> Generator[None, object, object]:
    """Part of the protocol of pytest: skip what only the fake can do."""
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
    """Return the real servers that the fake ones stand for; None: these have all in memory."""
    if request.config.getoption("--servers"):
        return request.getfixturevalue("three_servers")
    return request.getfixturevalue("real_server") if "real_server" in request.fixturenames else None


@pytest.fixture
def autojump_clock(request) -> trio.testing.MockClock:
    """With real servers it does not jump by itself: see `tests.client.support.relay`."""
    is_real = "fake" in request.fixturenames and behind_fake(request) is not None
    return trio.testing.MockClock(autojump_threshold=inf if is_real else 0)


@pytest.fixture
def beside_threads(autojump_clock) -> None:
    """For a test with threads. The clock jumps on while a thread is slow, so no limit is set."""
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
    """Real servers that have a super user, and know znodes with a time to live."""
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
    """One real server, shared by all tests; the three if they were asked for."""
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
    """A connection string with an empty chroot for this test alone."""
    chroot = f"/test-{uuid.uuid4().hex}"
    with client.blocking.connect(real_server.hosts, session_timeout=SESSION_SECONDS) as root:
        root.create(chroot)
        yield real_server.hosts + chroot
        root.delete(chroot, recursive=True)
