"""A `Client` as a whole: its `with` block, its chroot, session export, and use after a fork."""

import multiprocessing
from concurrent.futures import ThreadPoolExecutor

import pytest
import trio
import trio.testing

from coord import client
from tests.client.locks.holds import PROVED
from tests.client.support.waiting import leave


async def test_an_expired_client_says_why_it_has_no_new_session(fake, zk):
    zk.session.end("expired")
    leave(fake)
    await trio.sleep(1)
    assert zk.standing.state is client.State.EXPIRED
    assert "cannot be reached" in zk.standing.reason


async def test_a_closed_client_says_why_it_is_closed(fake):
    async with fake.connect() as zk:
        pass
    assert str(zk.standing) == "closed for 0.0 s: the block of connect() has ended"


CHROOTED = PROVED | {
    "keep": lambda zk: zk.keep("/x"),
    "lease": lambda zk: zk.lease("/x", 60),
    "member": lambda zk: zk.member("/x"),
}


@pytest.mark.parametrize("block", CHROOTED.values(), ids=CHROOTED)
async def test_a_recipe_writes_only_below_the_chroot(fake, block):
    fake.tree.put("/app", b"")
    async with fake.connect("one:1/app") as zk:
        await zk.queue("/jobs").put(b"")
        await zk.barrier("/gate").close()
        await zk.counter("/count").add(1)
        async with block(zk):
            assert fake.tree.names("/") == ["app"]


async def test_paths_are_read_and_reported_below_the_chroot(fake):
    fake.tree.put("/app", b"")
    async with fake.connect("one:1/app") as zk, zk.member("/web", client.Instance("a:1").encode()):
        async with zk.discover("/web") as web, zk.transaction() as both:
            assert web.pick().address == "a:1"
            both.check("/web")
        await zk.create("/mine", ephemeral=True)
        with pytest.raises(client.NotAllPut) as caught:
            await zk.put_many({"/mine/child": b""})
    assert list(caught.value.failures) == ["/mine/child"]


async def test_the_server_that_resumes_an_exported_session_is_told_its_zxid(fake):
    async with fake.connect() as zk:
        _, stat = await zk.create("/a", include_data=True)
        exported = zk.export_session()
    async with fake.connect(session=exported):
        assert fake.zxids[-1] == exported.zxid == stat.czxid


async def test_an_exported_session_has_the_timeout_that_the_server_gave(fake):
    async with fake.connect(session_timeout=100) as zk:
        assert zk.export_session().timeout == 40


# Closing.
@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_leaving_the_block_closes_the_session_and_ends_the_client(fake, is_cancelled):
    """After the block of `connect` has ended, requests and recipes raise ClientClosed.

    Recipes with background tasks must not fail with Trio's "nursery is closed" instead.
    """
    with trio.CancelScope() as scope:
        async with fake.connect() as zk:
            await zk.create("/e", ephemeral=True)
            if is_cancelled:
                scope.cancel()
                await trio.sleep_forever()
    assert (fake.sessions, fake.tree.names("/")) == ({}, [])
    errors = set()
    for _ in "12":
        with pytest.raises(client.ClientClosed) as caught:
            await zk.exists("/")
        errors.add(caught.value)
    assert len(errors) == 2  # each has a traceback of its own
    for use in (zk.lock, zk.lead, zk.read_lock, zk.member, zk.cache, zk.discover):
        with pytest.raises(client.ClientClosed):
            await use("/a").__aenter__()


# Use in another process or another run of Trio.
async def test_a_fork_can_neither_use_the_client_nor_end_its_session(fake):
    """A forked child lacks the client's tasks, so its requests raise ForeignUse and do not hang.

    If the child also leaves the block of `connect`, as sys.exit does, it sends nothing to the
    server, and the parent's session lives on.
    """
    connected = fake.connect()
    zk = await connected.__aenter__()
    events = zk.events("/")
    await anext(events)

    def use():
        events.stop()
        zk.events("/")
        with pytest.raises(client.ForeignUse):
            zk.get("/").send(None)
        with pytest.raises(client.LockLost, match="fork"):
            held.check()  # the child would not learn of the lock's release
        connected.__aexit__(None, None, None).send(None)
        assert zk.pending() == []

    child = multiprocessing.get_context("fork").Process(target=use)
    async with zk.lock("/x") as held:
        child.start()
        child.join()
        held.check()
    assert child.exitcode == 0
    await connected.__aexit__(None, None, None)
    assert fake.sessions == {}


async def test_use_in_another_run_of_trio_raises_at_once(zk):
    with ThreadPoolExecutor() as threads, pytest.raises(client.ForeignUse):
        threads.submit(trio.run, zk.exists, "/").result()
