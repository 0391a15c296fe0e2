"""Makes a test that exceeds its time limit fail with the stacks of all threads and Trio tasks.

pytest-timeout provides the settings, and this plugin replaces its timer. The original timer fires
only once, prints the stacks where pytest-xdist discards them, and raises inside Trio's run loop,
which abandons tasks.
"""

import gc
import os
import signal
import sys
import threading
import traceback
from collections.abc import Generator, Iterator
from contextlib import suppress
from types import FrameType

import pytest
import trio
from pytest_timeout import Settings, is_debugging

from tests.support.plugins.leaks import descendants

CLEANUP_S = 30
"""A test that was interrupted is interrupted again after this time: its cleanup can hang, too."""

SETTINGS = pytest.StashKey[Settings]()
STACKS = pytest.StashKey[str]()


def stacks(interrupted: FrameType | None) -> Iterator[str]:
    frames = sys._current_frames() | {threading.get_ident(): interrupted}
    for thread in threading.enumerate():
        if frame := frames.get(thread.ident):
            stack = traceback.extract_stack(frame)
            ours = [
                each for each in stack if not {"_pytest", "pluggy"} & {*each.filename.split("/")}
            ]
            yield f"Thread {thread.name}:\n{''.join(traceback.format_list(ours))}"
    for task in gc.get_objects():  # this finds the tasks of other threads, too
        if type(task) is trio.lowlevel.Task and task.coro.cr_frame:
            stack = traceback.StackSummary.extract(task.iter_await_frames())
            yield f"Task {task.name}:\n{''.join(stack.format())}"
    yield from (text for _, text in descendants(os.getpid()))


def cancel_trio() -> bool:
    """Cancel the main task if the signal has interrupted Trio's own code; return whether it has."""
    with suppress(RuntimeError):  # Trio does not run in this thread
        nurseries = trio.lowlevel.current_root_task().child_nurseries
        if nurseries and trio.lowlevel.currently_ki_protected():
            trio.lowlevel.current_trio_token().run_sync_soon(nurseries[-1].cancel_scope.cancel)
            return True
    return False


def pytest_timeout_set_timer(item: pytest.Item, settings: Settings) -> bool:
    def interrupt(_number: int, frame: FrameType | None) -> None:
        if is_debugging():
            return
        if STACKS not in item.stash:
            item.stash[STACKS] = "\n".join(stacks(frame))
            if cancel_trio():
                return
        pytest.fail("the time limit has passed")

    item.stash[SETTINGS] = settings
    signal.signal(signal.SIGALRM, interrupt)
    signal.setitimer(signal.ITIMER_REAL, settings.timeout, min(settings.timeout, CLEANUP_S))
    return True


def pytest_timeout_cancel_timer() -> bool:
    signal.setitimer(signal.ITIMER_REAL, 0)
    return True


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> Generator[None]:
    """Time setup, call and teardown separately: a timeout between two of them would end pytest."""
    if settings := item.stash.get(SETTINGS, None):
        pytest_timeout_set_timer(item, settings)
    try:
        return (yield)
    finally:
        pytest_timeout_cancel_timer()


pytest_runtest_call = pytest_runtest_teardown = pytest_runtest_setup


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Fail a test that has timed out, even if it has caught the timeout's exception."""
    report = yield
    if STACKS in item.stash:
        report.outcome = "failed"
        seconds = item.stash[SETTINGS].timeout
        report.longrepr = f"Timeout: no end after {seconds:g} s\n\n{item.stash[STACKS]}"
        del item.stash[STACKS]
    return report
