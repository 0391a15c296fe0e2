"""Fails a test that leaves a thread, a process or a task of the client's Trio thread running.

A leftover disturbs later tests, which then fail at random. While a module or class fixture is
active, the check is put off until that fixture ends: a test may have restarted one of its servers.
The check ignores what session and package fixtures start, and what libraries keep for reuse
(`RESIDENT`).
"""

import os
import re
import signal
import threading
from collections.abc import Generator, Iterator
from contextlib import suppress
from pathlib import Path

import pytest
import trio

from coord.client._flavours import bridge
from tests.support.processes import wait_for

RESIDENT = re.compile(
    r"thread (Trio thread \d+|Dummy-\d+|coord client)$"
    r"|process .* multiprocessing\.(forkserver|resource_tracker) import main"
)
"""Threads and processes that libraries keep for reuse, and that are therefore no leaks.

A worker thread of Trio has the name `Trio thread N` only while it is idle.
"""

Running = threading.Thread | trio.lowlevel.Task | int

_accepted: set[Running] = set()
"""Threads, tasks and processes that the leak check ignores.

They ran before the tests, belong to a session fixture, or have already been reported.
"""
_started_by: dict[Running, str] = {}
_module_fixtures: set[pytest.FixtureDef] = set()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addini("leak_grace", "seconds that a thread or process has to end", default="30")


def descendants(pid: int, depth: int = 0) -> Iterator[tuple[int, str]]:
    """Yield the pid and a description of each live descendant of a process. Needs Linux's /proc."""
    with suppress(OSError):
        for thread in os.listdir(f"/proc/{pid}/task"):
            with suppress(OSError):
                for child in Path(f"/proc/{pid}/task/{thread}/children").read_text().split():
                    words = Path(f"/proc/{child}/cmdline").read_bytes().replace(b"\0", b" ")
                    if is_fork := depth and b"multiprocessing.forkserver" in words:
                        yield int(child), f"process {child}, forked"
                    if words and not is_fork:  # a zombie has none
                        yield int(child), f"process {child}: {words.decode(errors='replace')}"
                    yield from descendants(int(child), depth + 1)


def running() -> dict[Running, str]:
    """Return the running threads, tasks and processes that may be leaks, with descriptions."""
    found: dict[Running, str] = {each: f"thread {each.name}" for each in threading.enumerate()}
    if bridge._thread is not None and not bridge._thread.has_failed:  # a crash abandons its tasks
        found |= {each: f"task {each.name}" for each in bridge._thread._nursery.child_tasks}
    found.update(descendants(os.getpid()))
    return {
        each: text
        for each, text in found.items()
        if not (each in _accepted or RESIDENT.match(text))
    }


def pytest_collection_finish() -> None:
    _accepted.update(running())


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(fixturedef: pytest.FixtureDef) -> Generator[None, object, object]:
    if fixturedef.scope in ("class", "module"):
        _module_fixtures.add(fixturedef)
    if fixturedef.scope not in ("package", "session"):
        return (yield)
    before = running()
    value = yield
    _accepted.update(running().keys() - before.keys())
    return value


def pytest_fixture_post_finalizer(fixturedef: pytest.FixtureDef) -> None:
    _module_fixtures.discard(fixturedef)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None]:
    try:
        yield
    finally:
        left = running()
        for each in left:
            _started_by.setdefault(each, item.name)
    if left and not _module_fixtures:
        with suppress(TimeoutError):
            wait_for(
                lambda: not running(), "all end", seconds=float(item.config.getini("leak_grace"))
            )
        if left := running():
            _fail(left)


def _fail(left: dict[Running, str]) -> None:
    _accepted.update(left)
    for pid in (each for each in left if isinstance(each, int)):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    lines = [f"{_started_by.get(each, 'a test')} left {text[:200]}" for each, text in left.items()]
    pytest.fail("\n".join(lines), pytrace=False)
