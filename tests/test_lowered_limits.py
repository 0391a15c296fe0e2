"""What happens when a limit is lowered below current use.

Znodes, permits and leases stay, and no more are admitted beyond the limit. But a queue entry with
too many attempts counts as dead, and surplus backups are removed.
"""

from contextlib import AsyncExitStack, closing, suppress

import pytest
import trio

from coord import client
from coord.server.backups.followed_backup import backups_in
from tests.backups.followed import Followed
from tests.operations.quotas import LIMITS, limited
from tests.operations.shell import answers

OVER = f"{limited('count=9')}; create /a/c xy; set {LIMITS} countHardLimit=1,byteHardLimit=6"
"""A `MachineShell` script that gives /a three znodes and ten bytes, then a quota below that."""

test_a_quota = answers(
    ("what is there can be read", f"{OVER}; get /a/b", "child"),
    ("an empty znode is refused", f"{OVER}; create /a/d null", "-125"),
    ("longer data is refused", f"{OVER}; set /a/c xyz", "-125"),
    ("data of the same length passes", f"{OVER}; set /a/c ab; get /a/c", "ab"),
    ("data that brings it to the limit passes", f"{OVER}; set /a/b c; get /a/b", "c"),
    ("a delete passes, though too much remains", f"{OVER}; delete /a/c; get /a/c", "-101"),
    ("one delete makes no room yet", f"{OVER}; delete /a/c; create /a/c null", "-125"),
    ("raised again, it admits", f"{OVER}; set {LIMITS} countHardLimit=4; create /a/d", "/a/d"),
)


async def is_full(zk):
    with suppress(trio.WouldBlock):
        async with zk.semaphore("/s", 3, timeout=5):
            return False
    return True


@pytest.mark.parametrize("limit", [0, 1, 2])
async def test_a_semaphore_admits_nobody_until_enough_permits_are_back(servers, limit):
    async with AsyncExitStack() as stack:
        zk, *holders = [await stack.enter_async_context(servers.connect()) for _ in range(4)]
        blocks = [holder.semaphore("/s", 3) for holder in holders]
        permits = [await block.__aenter__() for block in blocks]
        await zk.set_limit("/s", limit)
        while blocks:
            assert await is_full(zk) == (len(blocks) >= limit)
            permits.pop().check()
            await blocks.pop().__aexit__(None, None, None)
        assert await is_full(zk) == (limit == 0)


async def test_an_entry_with_more_attempts_than_a_new_worker_allows_is_dead(servers):
    async with servers.connect() as zk:
        await zk.queue("/q").put(b"tried")
        for _ in range(3):
            with suppress(OSError):
                async with zk.queue("/q", attempts=5).claim():
                    raise OSError
        await zk.queue("/q").put(b"new")
        async with zk.queue("/q", attempts=2).claim(timeout=5) as claim:
            assert claim.data == b"new"
        assert [entry.data for entry in await zk.queue("/q").dead()] == [b"tried"]


async def test_a_queue_keeps_its_order_when_its_buckets_become_smaller(servers):
    async with servers.connect() as zk:
        for number in range(10):
            await zk.queue("/q", bucket_entries=100 if number < 6 else 2).put(b"%d" % number)
        queue = zk.queue("/q", bucket_entries=2)
        assert await queue.size() == 10
        for number in range(10):
            async with queue.claim(timeout=5) as claim:
                assert claim.data == b"%d" % number


async def test_a_shorter_lease_does_not_cut_short_that_of_the_holder(servers):
    async with servers.connect() as zk, servers.connect() as other:
        began = trio.current_time()
        with suppress(client.LockLost):
            async with zk.lease("/l", 60):
                servers.partition(zk)
                async with other.lease("/l", 5):
                    raise AssertionError
        assert trio.current_time() - began > 50


def test_a_follower_that_keeps_fewer_backups_removes_all_older_ones_at_once(tmp_path):
    followed = Followed(tmp_path)
    with closing(followed.replica.storage):
        followed.replica.run("create /a 0")
        followed.back_up()
        followed.writer.go_on_after_newest()
        for value in range(1, 6):
            followed.back_up()
            followed.replica.run(f"set /a {value}")
            followed.add_log()
        followed.fall()
        with closing(followed.writer):
            followed.writer.keep(1)
        assert len(backups_in(followed.writer.folder)) == 1
        assert followed.at() == "5"
