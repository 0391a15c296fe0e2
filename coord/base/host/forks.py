"""Keeps a fork from copying a C library's lock while another thread has taken it.

The child has only the thread that forked, so such a lock would stay taken for ever. OpenSSL and the
system's resolver have such locks, and Python runs both without the GIL.

1. A fork waits for the blocks of `delaying_forks` that other threads are in.
2. No new block begins until the fork is done, or 2 s old. Another fork hook or a signal handler may
   run in the middle of the fork, and wait for a connection.
3. The blocks do not wait for each other, so one that hangs on a file stops no other client.
4. A block's time limit counts from its beginning. If the block hangs, later forks do not wait.
"""

import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

from coord.base.host.clock import monotonic

WAIT_SECONDS: Final = 2.0

_forking = threading.RLock()  # reentrant: another fork hook may use TLS

_blocks: Final[dict[threading.Lock, tuple[int, float]]] = {}
"""For each block, by a lock that it holds: its thread, and the end of its time limit."""

_fork_until = 0.0
"""Until when the latest fork keeps new blocks waiting."""


@contextmanager
def delaying_forks(seconds: float = WAIT_SECONDS) -> Iterator[None]:
    """Make other threads' forks wait for the end of this block, or until it is `seconds` old."""
    running = threading.Lock()
    with running:
        has_turn = _forking.acquire(timeout=max(0.0, _fork_until - monotonic()))
        try:
            _blocks[running] = threading.get_ident(), monotonic() + seconds
        finally:
            if has_turn:
                _forking.release()
        try:
            yield
        finally:
            _blocks.pop(running, None)


def _before_fork() -> None:
    global _fork_until
    _fork_until = monotonic() + WAIT_SECONDS
    _forking.acquire(timeout=WAIT_SECONDS)
    for running, (thread, until) in _blocks.copy().items():
        if thread != threading.get_ident():
            running.acquire(timeout=max(0.0, min(until, _fork_until) - monotonic()))


def _after_fork() -> None:
    with suppress(RuntimeError):  # the wait for the lock has timed out, or was interrupted
        _forking.release()


def _in_child() -> None:
    global _forking
    _forking = threading.RLock()
    _blocks.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork, after_in_child=_in_child)
