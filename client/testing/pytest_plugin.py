"""A fixture for pytest: `servers`, an ensemble in memory.

Load it in the topmost conftest.py; it needs no other plugin, and no setting:

    pytest_plugins = ["coord.client.testing.pytest_plugin"]

The form of the test selects the client's flavour:

    async def test_it(servers):     # with Trio, on a clock that jumps

    @pytest.mark.asyncio
    async def test_it(servers):     # with asyncio, as `client.asyncio`: in real time

    @pytest.mark.anyio
    async def test_it(servers):     # with what `anyio_backend` says: in real time

    def test_it(servers):           # without either, as `client.blocking`: in real time

An async method of a `unittest.TestCase`, as in Django, counts as a test for asyncio.

If pytest-trio, pytest-asyncio or anyio is installed, that plugin runs the tests of its kind, and
async fixtures can use `servers` too. With pytest-trio you can override the fixture, for other
replicas, latency or quorums:

    @pytest.fixture
    async def servers(autojump_clock):
        async with client.testing.ensemble(replicas=5, latency=0.002) as servers:
            yield servers

A test runs on the `autojump_clock` even if only one of its fixtures asks for it. Without this
plugin, pytest-trio looks for a clock only among the test's own arguments.

`pytest --ensemble-seed 7` runs the same tests with other elections, delays and orders of tasks.
"""

import asyncio  # noqa: TID251  (it runs the tests of others)
import contextlib
import traceback
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from functools import partial, wraps
from inspect import isasyncgenfunction, iscoroutinefunction, isgeneratorfunction, signature, unwrap
from typing import Any
from unittest import TestCase

import pytest
import trio
import trio.testing

from coord.client.testing.servers import Ensemble, ensemble
lazy from coord.client._flavours.asyncio_tasks import ASYNCIO
lazy from coord.client.blocking import entered

PATIENCE_SECONDS = 300.0
"""A test's time limit. The autojump clock skips waits, so a Trio test that hangs fails at once."""

_USERS = pytest.StashKey[set[str]]()
"""The fixtures of a Trio test that depend on `servers`. pytest-trio defers these."""

_SURROUNDING = pytest.StashKey[list[str]]()
"""Those of them that may hold a block of `intercept` around the test and its later fixtures."""

_DEFERRED = pytest.StashKey[dict[str, "_NotedFixture"]]()
"""A test's fixtures that use the kit, and that pytest-trio has deferred, by name."""

_IS_UNITTESTS = pytest.StashKey[bool]()
"""Whether a test is a method of a `TestCase` that its author has not marked for Trio."""


class TookTooLong(TimeoutError, trio.TooSlowError):  # noqa: N818  (it says what happened)
    """A test has outlasted PATIENCE_SECONDS."""


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add `--ensemble-seed`."""
    parser.addoption(
        "--ensemble-seed",
        type=int,
        default=0,
        help=(
            "Seed for the in-memory ensembles of coord's test kit. Another seed gives other"
            " elections, delays and orders of tasks (default: 0)."
        ),
    )


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker `asyncio`."""
    config.addinivalue_line("markers", "asyncio: run this async test with asyncio instead of Trio")


def pytest_report_header(config: pytest.Config) -> str:
    """Show the seed."""
    return f"ensemble seed: {config.getoption('--ensemble-seed')}"


def _is_of_test_case(item: pytest.Item) -> bool:
    return issubclass(getattr(item, "cls", None) or object, TestCase)


def _is_for_trio(item: pytest.Item) -> bool:
    if item.stash.get(_IS_UNITTESTS, default=False):
        return False  # unittest and Django run their coroutines with asyncio
    is_async = iscoroutinefunction(getattr(item, "obj", None))
    backend = getattr(item, "funcargs", {}).get("anyio_backend", "trio")
    is_trios = backend == "trio" or backend[0] == "trio"  # a name, or a name and options
    return is_async and item.get_closest_marker("asyncio") is None and is_trios


def _plugin_for(item: pytest.Item) -> str:
    """Return the name of the plugin that runs this async test, if it is installed."""
    if "anyio_backend" in getattr(item, "fixturenames", ()):
        return "anyio"
    return "trio" if _is_for_trio(item) else "asyncio"


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Hand the tests for Trio to pytest-trio, whatever its `trio_mode`."""
    for item in items:  # before `trio_mode` marks every coroutine
        item.stash[_IS_UNITTESTS] = _is_of_test_case(item) and not item.get_closest_marker("trio")
    if config.pluginmanager.hasplugin("trio"):
        for item in items:
            if "servers" in getattr(item, "fixturenames", ()) and _plugin_for(item) == "trio":
                item.add_marker("trio")


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(fixturedef: Any, request: Any) -> Generator[None, object, object]:
    """Start a Trio fixture after those that surround it; pytest-trio would start all at once."""
    item, function, names = request.node, fixturedef.func, fixturedef.argnames
    is_deferring = request.config.pluginmanager.hasplugin("trio") and _is_for_trio(item)
    if not is_deferring or item.get_closest_marker("trio") is None:
        return (yield)
    users = item.stash.setdefault(_USERS, {"servers"})
    surrounding = item.stash.setdefault(_SURROUNDING, [])
    is_user = not users.isdisjoint(names)
    if is_user or iscoroutinefunction(function) or isasyncgenfunction(function):
        earlier = [name for name in surrounding if name not in (*names, fixturedef.argname)]
        if earlier:  # as its arguments, they also make pytest-trio defer the plain wrapper
            fixturedef.func, fixturedef.argnames = _ignoring(earlier, function), (*names, *earlier)
    try:
        value = yield
    finally:
        fixturedef.func, fixturedef.argnames = function, names
    if is_user and _is_deferred(value):
        users.add(fixturedef.argname)
        if isgeneratorfunction(function) or not _names(item, fixturedef.argname):
            surrounding.append(fixturedef.argname)
    return value


def _is_deferred(value: object) -> bool:
    return type(value).__module__.startswith("pytest_trio")


class _NotedFixture(partial[Any]):
    """A fixture's function that notes its call. As a `partial`, an async one still looks async."""

    has_run = False

    def __call__(self, /, *arguments: Any, **options: Any) -> Any:
        self.has_run = True
        return super().__call__(*arguments, **options)


@pytest.hookimpl(wrapper=True, trylast=True, specname="pytest_fixture_setup")
def pytest_note_deferred(fixturedef: Any, request: Any) -> Generator[None, object, object]:
    """Observe a fixture that uses the kit, if pytest-trio is about to defer it."""
    function = fixturedef.func
    if not _will_be_deferred(fixturedef, request):
        return (yield)
    deferred = request.node.stash.setdefault(_DEFERRED, {})
    code = getattr(unwrap(function), "__code__", None)
    intercepts = code is not None and "intercept" in code.co_names  # with an ensemble of its own
    if intercepts or not {"servers", *deferred}.isdisjoint(signature(function).parameters):
        fixturedef.func = deferred[fixturedef.argname] = _NotedFixture(function)
    try:
        return (yield)
    finally:
        fixturedef.func = function


def _will_be_deferred(fixturedef: Any, request: Any) -> bool:
    has_plugin = request.config.pluginmanager.hasplugin("trio")
    if not has_plugin or request.node.get_closest_marker("trio") is None:
        return False
    if iscoroutinefunction(fixturedef.func) or isasyncgenfunction(fixturedef.func):
        return True
    return any(_is_deferred(request.getfixturevalue(name)) for name in fixturedef.argnames)


@pytest.hookimpl(wrapper=True, specname="pytest_runtest_call")
def pytest_check_deferred(item: pytest.Item) -> Generator[None, object, object]:
    """Fail a test that would pass although such a fixture never ran."""
    if _is_of_test_case(item):  # unittest passes no fixtures, so fail before the test does harm
        _demand_deferred_fixtures(item)
    result = yield
    _demand_deferred_fixtures(item)
    return result


def _demand_deferred_fixtures(item: pytest.Item) -> None:
    for name, fixture in item.stash.get(_DEFERRED, {}).items():
        if not fixture.has_run:
            pytest.fail(
                f"the fixture {name!r} was deferred by pytest-trio and never ran, so this test's"
                " clients may reach real servers: name the fixture as a parameter of the test. In a"
                " TestCase, use plain fixtures and no mark `trio`",
                pytrace=False,
            )


def _names(item: Any, fixture: str) -> bool:
    return fixture in signature(item.obj).parameters


def _ignoring(names: list[str], function: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(function)
    def call(**given: object) -> Any:
        return function(**{key: given[key] for key in given if key not in names})

    return call


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_call(item: Any) -> Generator[None, object, object]:
    """Run a test on the clock that a fixture has asked for, and with fixtures it does not name."""
    own: trio.testing.MockClock | None = getattr(item, "funcargs", {}).get("autojump_clock")
    marker = item.get_closest_marker("trio")
    if own is not None and marker is not None:
        run = partial(_run_on, own, marker.kwargs.get("run", trio.run))
        item.add_marker(pytest.mark.trio(run=run), append=False)
    if not (unnamed := _unnamed(item)):
        return (yield)
    test = item.obj

    @wraps(test)
    async def with_unnamed(**given: object) -> object:
        return await _ignoring(unnamed, test)(**given)

    item.obj = with_unnamed
    try:
        return (yield)
    finally:
        item.obj = test
        del item.stash[_SURROUNDING]  # a plugin may run the test again


def _unnamed(item: pytest.Item) -> list[str]:
    """Return the users of `servers`, such as autouse fixtures, that pytest-trio would skip."""
    given = getattr(item, "funcargs", {})
    surrounding = item.stash.get(_SURROUNDING, [])
    return [name for name in surrounding if name in given and not _names(item, name)]


def _run_on(
    own: trio.testing.MockClock,
    run: Callable[..., object],
    test: Callable[..., object],
    *,
    clock: trio.abc.Clock | None,
    **options: Any,
) -> object:
    return run(test, clock=clock or own, **options)


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    """Run an async test whose own plugin is not installed; give pytest-trio unnamed fixtures."""
    test, given = pyfuncitem.obj, pyfuncitem.funcargs
    if unnamed := _unnamed(pyfuncitem):
        pyfuncitem.obj = partial(test, **{name: given[name] for name in unnamed})
        return None
    if not iscoroutinefunction(test) or "servers" not in given:
        return None
    if pyfuncitem.config.pluginmanager.hasplugin(_plugin_for(pyfuncitem)):
        return None
    wanted = [name for name, it in signature(test).parameters.items() if it.default is it.empty]
    arguments = {name: given[name] for name in wanted if name in given}
    if not _is_for_trio(pyfuncitem):
        asyncio.run(test(**arguments))
        return True

    async def run() -> None:
        async with in_memory(pyfuncitem.config, str(pyfuncitem.path)) as servers:
            await test(**arguments | {"servers": servers})

    trio.run(run, clock=trio.testing.MockClock(autojump_threshold=0))
    return True


@contextlib.asynccontextmanager
async def in_memory(config: pytest.Config, path: str = "a test") -> AsyncIterator[Ensemble]:
    """Run three replicas; raise TookTooLong if the test in `path` outlasts PATIENCE_SECONDS."""
    place = path
    with trio.move_on_after(PATIENCE_SECONDS) as scope:
        async with ensemble(seed=config.getoption("--ensemble-seed")) as servers:
            try:
                yield servers
            except BaseException as error:
                place = _place(error, path)
                raise
    if scope.cancelled_caught:
        place = place.rpartition("/")[2]
        raise TookTooLong(
            f"{place} still waits after {PATIENCE_SECONDS:.0f} s on the test's clock, so the test"
            " has hung: look for a wait that nothing ends"
        )


def _place(error: BaseException, path: str) -> str:
    """Return the innermost line of that file in the traceback; under pytest-trio there is none."""
    lines = [
        f":{frame.lineno}"
        for frame in traceback.extract_tb(error.__traceback__)
        if frame.filename == path
    ]
    return "".join([path, *lines[-1:]])


class _NotStarted:
    """What the fixtures of a Trio test get as `servers` if no plugin runs them inside Trio."""

    def __getattr__(self, name: str) -> object:
        raise AttributeError(
            f"a fixture of a Trio test cannot use servers.{name} without pytest-trio: install"
            " pytest-trio, or use `servers` in the test itself"
        )


@pytest.fixture
def servers(request: pytest.FixtureRequest) -> Iterator[Any]:
    """Three replicas in memory, in the flavour of the test."""
    # An autouse fixture may ask for `servers` before pytest has set up `anyio_backend`.
    if "anyio_backend" in request.fixturenames:
        request.node.funcargs["anyio_backend"] = request.getfixturevalue("anyio_backend")
    if not _is_for_trio(request.node):
        blocking: Any  # its private attributes are in no stub
        with entered(in_memory(request.config, str(request.path))) as blocking:
            is_async = iscoroutinefunction(request.node.obj)
            yield ASYNCIO.wrap(blocking._target, blocking._thread) if is_async else blocking  # noqa: SLF001
    elif request.config.pluginmanager.hasplugin(plugin := _plugin_for(request.node)):
        if plugin == "trio":  # anyio's runner has a clock of its own
            clock = request.getfixturevalue("autojump_clock")
            request.node.funcargs.setdefault("autojump_clock", clock)
        yield request.getfixturevalue("servers_for_trio")
    else:
        yield _NotStarted()  # `pytest_pyfunc_call` starts the ensemble inside Trio


@pytest.fixture
async def servers_for_trio(request: pytest.FixtureRequest) -> AsyncIterator[Ensemble]:
    """Three replicas in memory, for pytest-trio."""
    async with in_memory(request.config, str(request.path)) as servers:
        yield servers
