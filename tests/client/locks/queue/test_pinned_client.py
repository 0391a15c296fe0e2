"""Requests made through a held lock (`held.client`, `held.transaction()`), also after its end."""

from typing import Any

import pytest
import trio
import trio.testing

from coord import client
from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import RemoveWatchesRequest
from tests.client.locks.holds import KINDS, held_once, zk

__all__ = ["zk"]


async def test_the_bound_client_takes_no_batch_and_removes_watches_without_a_guard(fake, zk):
    async with zk.lock("/x") as held:
        with pytest.raises(ValueError, match="cannot send a batch"):
            async with held.client.batch() as batch:
                batch.create("/a")
        assert await zk.exists("/a") is None
        with pytest.raises(client.NoWatcher):
            await held.client._calls.write(OpCode.REMOVE_WATCHES, RemoveWatchesRequest("/a", 3))


async def late(bound):
    async with bound:
        bound.set_data("/state", b"late")


@pytest.mark.parametrize(
    "write",
    [
        lambda held: held.client.create("/b"),
        lambda held: held.client.set("/state", b"late"),
        lambda held: held.client.delete("/state"),
        lambda held: late(held.transaction()),
    ],
)
async def test_a_bound_client_writes_nothing_once_the_holds_znode_is_gone(fake, zk, write):
    with pytest.raises(client.LockLost, match="deleted") as caught:
        async with zk.lock("/x") as held:
            fake.before(OpCode.MULTI, lambda: fake.tree.delete(held.guard().path))
            with trio.CancelScope(shield=True), pytest.raises(client.LockLost, match="gone"):
                await write(held)
            await trio.sleep_forever()
    assert caught.value.__cause__ is None  # no exception left the body
    assert (await zk.get("/state")).data == b""
    assert await zk.exists("/b") is None


async def test_a_transaction_of_a_hold_gives_the_results_of_its_writes(zk):
    async with zk.lock("/x") as held:
        async with held.transaction() as both:
            both.create("/a", b"1")
            both.set_data("/a", b"2")
        assert both.results[0] == "/a"
        assert len(both.results) == 2
        with pytest.raises(client.BadVersion) as caught:
            async with held.transaction() as both:
                both.check("/a")
                both.delete("/a", 9)
        assert "operation 2 of 2 (delete /a)" in caught.value.__notes__[0]


async def test_a_bound_client_sends_nothing_in_another_session(fake, zk):
    with pytest.raises(client.LockLost) as caught:
        async with zk.lock("/x") as held:
            fake.expire(zk.session.id)
            with trio.CancelScope(shield=True):
                await zk.set("/state", b"a plain client goes on in a new session")
                for request in (held.client.set("/state", b"late"), held.client.get("/state")):
                    with pytest.raises(client.SessionChanged):
                        await request
    assert caught.value.__cause__ is None
    with pytest.raises(client.SessionChanged):
        await held.client.exists("/state")
    assert (await zk.get("/state")).data.startswith(b"a plain client")


@pytest.mark.parametrize(
    ("drop", "outcome", "data"),
    [("drop_reply", client.OutcomeUnknown, b"1"), ("drop_request", client.SessionChanged, b"")],
)
async def test_a_lost_reply_is_decided_though_the_session_ended(fake, zk, drop, outcome, data):
    # The client finds out in the new session whether the write was applied, and never repeats it.
    with pytest.raises(client.LockLost) as caught:
        async with zk.lock("/x") as held:
            getattr(fake, drop)(OpCode.MULTI, lambda number=zk.session.id: fake.expire(number))
            with trio.CancelScope(shield=True), pytest.raises(outcome):
                await held.client.set("/state", b"1", 0)
    assert caught.value.__cause__ is None
    assert (await zk.get("/state")).data == data


@pytest.mark.parametrize("take", [t for k, t in KINDS.items() if k != "lease"])
async def test_a_bound_client_sends_nothing_after_the_release(fake, zk, take):
    bound: list[Any] = []
    await held_once(zk, take, lambda held: bound.extend([held, held.client]))
    held, operations = bound
    sent = fake.requests.total()
    for ask in (operations.get("/state"), operations.set("/state", b"1"), held.suspended()):
        with pytest.raises(client.LockLost, match="block has ended"):
            await ask
    with pytest.raises(client.LockLost):
        await held.transaction().commit()
    assert fake.requests.total() == sent
    assert held.is_suspended
