"""Keeps a fork from copying a C library's lock while another thread has taken it.

The child has only the thread that forked, so such a lock would stay taken for ever. OpenSSL and the
system's resolver have such locks, and Python runs both without the GIL.

1. A fork waits for the blocks of `delaying_forks` that other threads are in.
2. No new block begins until the fork is done.
3. The blocks do not wait for each other, so one that hangs on a file stops no other client.
4. A block's time limit counts from its beginning. If the block hangs, later forks do not wait.
"""

import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from coord.host.clock import monotonic

WAIT_SECONDS: Final = 2.0

_FORKING: Final = threading.RLock()  # reentrant: another fork hook may use TLS

_blocks: Final[dict[threading.Lock, tuple[int, float]]] = {}
"""For each block, by a lock that it holds: its thread, and the end of its time limit."""


@contextmanager
def delaying_forks(seconds: float = WAIT_SECONDS) -> Iterator[None]:
    """Make other threads' forks wait for the end of this block, or until it is `seconds` old."""
    running = threading.Lock()
    with running:
        try:
            with _FORKING:
                _blocks[running] = threading.get_ident(), monotonic() + seconds
            yield
        finally:
            _blocks.pop(running, None)


def _await_blocks() -> None:
    for running, (thread, until) in _blocks.copy().items():
        if thread != threading.get_ident():
            running.acquire(timeout=max(0.0, until - monotonic()))


if hasattr(os, "register_at_fork"):
    # Python calls the `before` hooks in reverse order.
    os.register_at_fork(before=_await_blocks, after_in_child=_blocks.clear)
    os.register_at_fork(
        before=_FORKING.acquire, after_in_parent=_FORKING.release, after_in_child=_FORKING.release
    )
