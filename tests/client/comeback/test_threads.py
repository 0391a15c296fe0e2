"""How the blocking client's `member`, `keep`, `cache` and `discover` handle a refused access.

A `with` block that has begun reports the refusal while it lasts, and then recovers. A refusal at
the start ends the block.
"""

from contextlib import contextmanager
from functools import partial

import pytest
import trio

from coord import client
from tests.client.comeback.mistakes import SHOP, dropped_password, revoked_grant


@contextmanager
def during(mistake):
    trio.from_thread.run(mistake.__aenter__)
    yield
    trio.from_thread.run(mistake.__aexit__, None, None, None)


@pytest.mark.parametrize(
    ("mistake", "error"),
    [(revoked_grant, client.NoAuth), (dropped_password, client.AuthFailed)],
    ids=["grant", "password"],
)
async def test_waits_and_updates_raise_a_refusal_only_while_it_lasts(
    servers, root, skip, caplog, mistake, error
):
    def serve():
        with (
            client.blocking.connect(servers.hosts, auth=SHOP) as zk,
            zk.member("/shop/web", mine := client.Instance("a:1").encode()) as me,
            zk.keep("/shop/kept") as kept,
            zk.cache("/shop/web") as cache,
            zk.discover("/shop/web") as web,
        ):
            calls = [me.registered, partial(me.update, mine), partial(kept.update, b"")]
            calls += [cache.sync, partial(cache.wait_until, len), web.wait]
            with during(mistake(servers, root)):
                trio.from_thread.run(skip, 20)
                assert {type(each.failure) for each in (me, kept, cache)} == {error}
                assert None not in (cache.stale_since, web.stale_since)
                assert web.pick().address == "a:1"
                for call in calls:
                    with pytest.raises(error):
                        call()
            trio.from_thread.run(skip, 21)
            assert {me.failure, kept.failure, cache.failure, web.stale_since} == {None}
            for call in calls:
                call()

    await trio.to_thread.run_sync(serve)
    assert caplog.text.count("retries until the block is left") == 4


async def test_a_refusal_at_the_start_still_ends_a_block(servers, skip):
    def enter():
        with client.blocking.connect(servers.hosts, auth=SHOP) as zk:
            for block in (zk.member, zk.keep, zk.cache, zk.discover):
                with pytest.raises(client.NoAuth), block("/other/web"):
                    pytest.fail("the body has begun")

    await trio.to_thread.run_sync(enter)
