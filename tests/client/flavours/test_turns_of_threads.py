"""Threads of one client wait in the servers' queue, and still enter one at a time."""

from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest
from click.testing import CliRunner

from coord import client
from coord.cli.locks.unlock import unlock
from coord.client import blocking, testing
from tests.client.conftest import SESSION_SECONDS
from tests.support.processes import PATIENCE_S, wait_for
from tests.support.servers import kazoo


def until_waiting(zk, count):
    wait_for(lambda: len(zk.describe_lock("/x").waiting) == count, f"{count} callers wait")


def story_of_a_loss(zk, other, lose):
    """Let a thread lose its lock and run on; return the order of the callers' entries and exits.

    Two threads of `zk` and then one of the client `other` queue for the lock. When the first thread
    has entered, `lose` takes the lock from it.
    """
    story = []
    may_end = Event()

    def work(name):
        with zk.lock("/x"):
            story.append(f"{name} in")
            may_end.wait(PATIENCE_S)
            story.append(f"{name} out")

    def work_elsewhere():
        with other.lock("/x"):
            story.append("other client")

    with ThreadPoolExecutor() as threads:
        try:
            with other.lock("/x"):
                first = threads.submit(work, "first")
                until_waiting(other, 1)
                second = threads.submit(work, "second")
                until_waiting(other, 2)
                third = threads.submit(work_elsewhere)
                until_waiting(other, 3)
            wait_for(lambda: story, "the first thread enters")
            [local_queue] = zk._target._local_queues._by_path.values()
            lose()
            wait_for(
                lambda: local_queue.has_lost_holder or "second in" in story,
                "the second has its turn",
            )
            third.result(PATIENCE_S)
        finally:
            may_end.set()
    with pytest.raises(client.LockLost):
        first.result()
    second.result()
    return story


STORY = ["first in", "other client", "first out", "second in", "second out"]


def test_after_an_expiry_a_thread_waits_for_the_block_of_its_sibling():
    with (
        blocking.entered(testing.ensemble(replicas=1)) as servers,
        servers.connect(session_timeout=40) as zk,
        servers.connect(session_timeout=40) as other,
    ):
        assert story_of_a_loss(zk, other, lambda: servers.expire(zk)) == STORY


def test_after_coord_unlock_a_thread_waits_for_the_block_of_its_sibling(hosts, zk):
    def break_lock():
        result = CliRunner().invoke(unlock, ["--hosts", hosts, "--yes", "/x"])
        assert result.exit_code == 0, result.output

    with blocking.connect(hosts, session_timeout=SESSION_SECONDS) as other:
        assert story_of_a_loss(zk, other, break_lock) == STORY


@pytest.mark.parametrize("layout", ["coord", "kazoo"])
def test_our_threads_and_kazoos_enter_in_the_order_in_which_they_asked(hosts, zk, layout):
    def work(number):
        with theirs.Lock("/x") if number % 3 == 2 else zk.lock("/x", layout=layout):
            came.append(number)

    came = []
    with (
        kazoo(hosts, timeout=SESSION_SECONDS) as theirs,
        ThreadPoolExecutor(7) as threads,
        theirs.Lock("/x"),
    ):
        for number in range(7):
            threads.submit(work, number)
            until_waiting(zk, number + 1)
    assert came == list(range(7))
