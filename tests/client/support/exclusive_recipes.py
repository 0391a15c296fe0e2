"""Recipes that exclude other clients, and helpers for tests that pit them against other locks."""

import threading
from concurrent.futures import ThreadPoolExecutor, wait

import trio

from coord.client import OPEN_ACL
from tests.client.support.acls import ANN, MINE
from tests.client.support.waiting import until_contended
from tests.support.processes import PATIENCE_S, stretched, wait_for

WAITS_S = 0.3
"""A contender counts as blocked if it lacks the lock this many seconds after joining the queue."""

OURS = {
    "lock": lambda zk, path, **how: zk.lock(path, **how),
    "write_lock": lambda zk, path, **how: zk.write_lock(path, **how),
    "read_lock": lambda zk, path, **how: zk.read_lock(path, **how),
    "lead": lambda zk, path, **how: zk.lead(path, **how),
    "semaphore": lambda zk, path, **how: zk.semaphore(path, 10, **how),
    "lease": lambda zk, path, **how: zk.lease(path, 60, **how),
}


def is_kept_out(hold):
    """Return whether entering `hold`, such as a blocking lock, raises WouldBlock or ValueError.

    Some recipes raise ValueError if another kind of recipe uses the path.
    """
    try:
        with hold:
            return False
    except trio.WouldBlock, ValueError:
        return True


def take_turns_with_reservations(zk, path, hold):
    """Queue another library's lock between two reservations (TTL locks); check their order.

    `hold(callback)` must take the other library's lock, and call `callback` while holding it.
    """
    entered = threading.Event()
    may_leave = threading.Event()

    def queued(*call, **options):
        before = len(zk.get_children(path))
        future = threads.submit(*call, **options)
        wait_for(lambda: len(zk.get_children(path)) > before, "one more contender")
        return future

    with ThreadPoolExecutor() as threads:
        with zk.reservation(path, zk.reserve(path, 600).id):
            theirs = queued(hold, lambda: (entered.set(), may_leave.wait(PATIENCE_S)))
            ours = queued(zk.reserve, path, 600, timeout=PATIENCE_S)
            assert not entered.wait(WAITS_S)
        assert entered.wait(PATIENCE_S)
        assert not wait([ours], WAITS_S).done
        may_leave.set()
        theirs.result()
        with zk.reservation(path, ours.result().id):
            pass


def release_unseen(zk, path, acquire):
    """Release a lock while ACLs hide the release from another library's waiter.

    The function `acquire` is that waiter. After the release, the lock's path gets an open ACL
    again, and `acquire` must then finish. Return its result.
    """
    zk.add_auth(*ANN[0])
    with ThreadPoolExecutor() as threads:
        with zk.lock(path):
            ours = zk.get_children(path)
            waiting = threads.submit(acquire)
            until_contended(zk, path)
            assert not wait([waiting], stretched(3 * WAITS_S)).done
            for each in (path, *(f"{path}/{name}" for name in ours)):
                zk.set_acls(each, MINE)
        assert not wait([waiting], WAITS_S).done
        zk.set_acls(path, OPEN_ACL)
        return waiting.result(PATIENCE_S)
