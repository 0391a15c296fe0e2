"""Ends the wait of a worker that imports the main script again, for a hold of its own parent.

A script without a `__main__` guard takes a lock and starts a process pool. Each worker runs the
script, and waits for the lock, while the parent waits for the worker. Other waits must go on:

1. Only a wait that stops the import counts. A background thread may wait as long as it likes.
2. Only a hold of the parent counts, and only once two looks have shown it. The parent may be
   taking the lock briefly while its workers start.
3. Another process may release its permit of a semaphore, so the parent must have all of them.
4. A short timeout ends the wait by itself, and the script may handle that. The missing guard is
   named only if the worker dies.
"""

import threading
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

import trio

from coord.client._base.diagnosis import standstill
from coord.client._base.diagnosis.self_deadlock import ASKER
from coord.client._locks.description import LockDescription, describe
from coord.client._locks.queue.holding import Acquirer
from coord.client._locks.queue.layouts import LOCKS
from coord.client._locks.queue.lock_queue import LockQueue
from coord.client._process import lineage

LOOK_SECONDS = 2.5
"""The interval of the looks, and the wait before the first."""
SHORT_TIMEOUT_SECONDS: Final = 10.0
LAST_LOOK_SECONDS: Final = 5.0

Look = Callable[[], Awaitable[LockDescription]]


class MissingGuardError(RuntimeError):
    """A worker's import of the main script would wait for the worker's parent."""


def look_at(source: Acquirer, path: str) -> Look:
    """Return a function that lists the holders at a user's path."""
    full = source.calls.loop.config.hosts.chroot + path
    shared = source.calls, source.janitor, source.local_queues, source.queues, source.nursery
    return partial(describe, LockQueue(*shared, source.prove, full, LOCKS["coord"], b""), path, 0)


async def unless_parent_holds[T](
    wait: Callable[[], Awaitable[T]], path: str, look: Look, until: float
) -> T:
    """Return the result of a wait for a hold, or raise MissingGuardError.

    until: when the wait times out, by Trio's clock.
    """
    if not lineage.is_importing_script():
        return await wait()
    asker = ASKER.get(None)
    thread = threading.get_ident() if asker is None else asker.thread
    parents = partial(_parents_tokens, look, thread)
    waiting, watching = trio.CancelScope(), trio.CancelScope()
    text = (
        f"a worker of multiprocessing imports your script again and asks for {path}, which its"
        ' parent holds: move the code that takes it below `if __name__ == "__main__":`'
    )
    if until - trio.current_time() > SHORT_TIMEOUT_SECONDS:
        trio.lowlevel.spawn_system_task(_cancel_if_stuck, parents, waiting, watching)
    try:
        with waiting:
            return await wait()
    except trio.WouldBlock:
        left = trio.current_effective_deadline() - trio.current_time()
        with trio.move_on_after(max(0, min(left / 2, LAST_LOOK_SECONDS))):
            if await parents():
                lineage.explain_failed_import(text)
        raise
    finally:
        watching.cancel()
    lineage.explain_failed_import(text)
    raise MissingGuardError(text)


async def _cancel_if_stuck(
    parents: Callable[[], Awaitable[set[int]]],
    waiting: trio.CancelScope,
    watching: trio.CancelScope,
) -> None:
    earlier: set[int] = set()
    tokens: set[int] = set()
    with watching:
        while not earlier & tokens:
            await trio.sleep(LOOK_SECONDS)
            earlier, tokens = tokens, await parents()
        waiting.cancel()


def _stops_import(thread: int) -> bool:
    """Whether the thread imports the script, or the importing one waits for a thread."""
    main = threading.main_thread().ident or 0
    frame = standstill.frame_of(main)
    is_joining = frame is not None and frame.f_globals is vars(threading)
    return lineage.is_importing_script() and (thread == main or is_joining)


async def _parents_tokens(look: Look, thread: int) -> set[int]:
    """Return the tokens of the parent's holds that keep the import from going on."""
    if not _stops_import(thread):
        return set()
    try:
        lock = await look()
    except Exception:  # noqa: BLE001  (it would end Trio, and the wait reports its own errors)
        return set()
    parent = lineage.parent_pid()
    tag = lineage.tag_of(parent)
    tokens = {
        each.token
        for each in lock.holders
        if tag in each.name or lineage.shows_reservation(parent, each.token)
    }
    has_other_permit = any(e.kind == "write" and e.token not in tokens for e in lock.holders)
    return set() if has_other_permit else tokens
