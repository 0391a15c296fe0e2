"""A worker that takes over a ticket gets a greater token, whatever happens to it meanwhile."""

from contextlib import suppress

import pytest
import trio

from coord import client
from coord.client import Acl, Id, Permission, testing


@pytest.fixture
async def servers(autojump_clock):
    async with testing.ensemble(1, latency=0.01) as made:
        yield made


@pytest.fixture
async def zk(servers):
    async with servers.connect() as zk:
        yield zk


@pytest.fixture
async def ticket(servers, zk):
    """A ticket of /x whose worker has crashed inside its block, long enough ago for a takeover."""
    ticket = await zk.reserve("/x", 60, b"export")
    with suppress(client.LockLost):
        async with servers.connect() as doomed, doomed.reservation("/x", ticket.id, takeover=2):
            servers.crash(doomed)
            await trio.sleep_forever()
    await trio.sleep(4)
    return ticket


async def start_waiter(nursery, zk, tokens, seconds):
    async def wait():
        async with zk.lock("/x") as held:
            tokens.append(held.token)
            await trio.sleep(seconds)

    nursery.start_soon(wait)
    await trio.sleep(1)


async def test_a_takeover_has_a_greater_token_and_the_same_data_and_time(zk, ticket):
    async with zk.reservation("/x", ticket.id) as held:
        lock = await zk.describe_lock("/x")
        assert (held.token > ticket.token, held.seconds) == (True, 60)
        assert ([each.data for each in lock.holders], len(lock.waiting)) == ([b"export"], 0)
    assert await zk.get_children("/x") == []
    with pytest.raises(client.LockLost):
        async with zk.reservation("/x", ticket.id):
            pytest.fail("a finished task ran again")


async def test_a_kept_ticket_keeps_its_token_and_its_place(zk, nursery):
    ticket, tokens = await zk.reserve("/x", 600), []
    await start_waiter(nursery, zk, tokens, 0)
    for _ in range(3):
        async with zk.reservation("/x", ticket.id) as held:
            held.keep()
            assert (held.token, tokens) == (ticket.token, [])


async def test_a_kept_ticket_keeps_its_token_if_its_retry_waits_out_an_outage(servers, zk, nursery):
    async def heal():
        await trio.sleep(6)
        servers.heal()

    ticket = await zk.reserve("/x", 600)
    async with zk.reservation("/x", ticket.id) as held:
        held.keep()
    servers.partition(zk)
    nursery.start_soon(heal)
    async with zk.reservation("/x", ticket.id, timeout=60, takeover=5) as held:
        assert held.token == ticket.token


async def test_a_takeover_goes_behind_the_waiters_and_keeps_its_turn(zk, ticket, nursery):
    tokens = [ticket.token]
    await start_waiter(nursery, zk, tokens, 30)
    for timeout in (0, 10):
        with pytest.raises(client.TimedOut) as late:
            async with zk.reservation("/x", ticket.id, timeout=timeout):
                pytest.fail("two holders")
        assert not isinstance(late.value, client.Taken), "the worker would drop the task"
    await start_waiter(nursery, zk, tokens, 0)
    await trio.sleep(40)
    async with zk.reservation("/x", ticket.id) as held:
        tokens.append(held.token)
    await trio.sleep(1)
    assert (len(tokens), tokens) == (4, sorted({*tokens}))


async def test_a_ticket_outlasts_a_worker_that_gives_up_after_a_long_wait(zk, ticket, nursery):
    await start_waiter(nursery, zk, [], 110)
    with trio.move_on_after(100):
        async with zk.reservation("/x", ticket.id, timeout=None):
            pytest.fail("two holders")
    await trio.sleep(20)
    async with zk.reservation("/x", ticket.id) as held:
        assert held.token > ticket.token


@pytest.mark.parametrize("fault", ["crash", "cancel", "disconnect"])
@pytest.mark.parametrize("requests", range(1, 17))
async def test_no_fault_in_a_takeover_voids_the_ticket_or_repeats_a_token(
    servers, zk, ticket, fault, requests
):
    async def work(worker):
        with scope, suppress(client.ClientClosed, client.LockLost):
            async with worker.reservation("/x", ticket.id, takeover=2) as held:
                held.keep()
                assert held.token > ticket.token

    scope = trio.CancelScope()
    async with servers.connect() as worker, trio.open_nursery() as nursery:
        servers.requests.clear()
        nursery.start_soon(work, worker)
        while servers.requests.total() < requests and nursery.child_tasks:  # noqa: ASYNC110
            await trio.sleep(0.0005)
        scope.cancel() if fault == "cancel" else getattr(servers, fault)(worker)
    async with zk.reservation("/x", ticket.id, timeout=10) as held:
        assert held.token > ticket.token
    assert await zk.get_children("/x") == []


@pytest.mark.parametrize("after_ms", range(0, 240, 20))
async def test_of_two_workers_that_take_over_together_one_enters_after_the_other(
    servers, zk, ticket, after_ms
):
    async def work(worker):
        async with worker.reservation("/x", ticket.id, timeout=10) as held:
            held.keep()
            steps.append(held.token > ticket.token)
            await trio.sleep(1)
            steps.append("left")

    steps = []
    async with servers.connect() as other, trio.open_nursery() as nursery:
        nursery.start_soon(work, zk)
        await trio.sleep(after_ms / 1000)
        nursery.start_soon(work, other)
    assert steps == [True, "left"] * 2


async def test_a_worker_without_rights_takes_over_with_the_same_token_and_a_warning(
    zk, ticket, caplog
):
    await zk.set_acls("/x", [Acl(Permission.READ, Id("world", "anyone"))])
    async with zk.reservation("/x", ticket.id) as held:
        assert held.token == ticket.token
    assert "a fence cannot tell them apart" in caplog.text
