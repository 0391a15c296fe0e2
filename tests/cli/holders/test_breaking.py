"""What `coord unlock` and recursive deletes do to the holders and waiters of locks."""

from contextlib import AsyncExitStack, suppress

import pytest
import trio

from coord.base.wire.locks.strays import SHIELD
from coord.cli.holders import breaking
from coord.cli.holders.survey import Survey
from coord.cli.shell.output import Output
from coord.cli.shell.shell import Shell
from coord.cli.shell.table import COMMANDS
from coord.client import BadArguments, BadVersion, LockLost, testing
from coord.client._requests import subtree_delete

pytestmark = [pytest.mark.costly, pytest.mark.usefixtures("autojump_clock")]

RECIPES = [
    *(("lock", (), layout) for layout in ("coord", "kazoo", "curator", "zk")),
    *(
        (recipe, arguments, layout)
        for recipe, arguments in [("lead", ()), ("write_lock", ()), ("semaphore", (1,))]
        for layout in ("coord", "kazoo", "curator")
    ),
]


async def holders(zk, path="/app/x"):
    return [each for lock in await Survey(zk).of(path) for each in breaking.blockers(lock)]


async def queue_up(servers, take, operate):
    """Call `operate` while the job "stuck" holds a lock and three other jobs wait for it.

    Return "NAME done" or "NAME lost" for each job, in the order in which the jobs ended.
    """
    ends = []

    async def job(zk, name, seconds):
        try:
            async with take(zk, name.encode()):
                await trio.sleep(seconds)
            ends.append(f"{name} done")
        except LockLost:
            ends.append(f"{name} lost")

    async with AsyncExitStack() as stack:
        zk, *clients = [await stack.enter_async_context(servers.connect()) for _ in range(5)]
        async with trio.open_nursery() as nursery:
            for client, name in zip(clients, ["stuck", "a", "b", "c"], strict=True):
                nursery.start_soon(job, client, name, 600 if name == "stuck" else 30)
                await trio.sleep(1)
            await operate(zk)
    return ends


@pytest.mark.parametrize(("recipe", "arguments", "layout"), RECIPES)
async def test_unlock_deletes_all_znodes_of_the_holder_and_the_waiters_keep_their_order(
    servers, recipe, arguments, layout
):
    async def unlock(zk):
        [holder] = await holders(zk)
        async with zk.changes("/app") as changes:
            assert await breaking.evict(zk, "/app/x", holder)
            async for change_set in changes:
                if holder[0].path in (paths := {each.path for each in change_set.changes}):
                    break
        owner = holder[0].znode.stat.ephemeral_owner
        assert all(f"{owner:016x}" in path for path in paths - {holder[0].path})
        assert not [name for name in await zk.get_children("/app/x") if f"{owner:016x}" in name]

    def take(zk, name):
        return getattr(zk, recipe)("/app/x", *arguments, name, layout=layout)

    assert await queue_up(servers, take, unlock) == ["stuck lost", "a done", "b done", "c done"]


async def test_another_client_can_take_a_lease_as_soon_as_its_holder_is_evicted(servers):
    async with servers.connect() as zk, servers.connect() as stuck:
        with pytest.raises(LockLost):  # noqa: PT012
            async with stuck.lease("/app/x", 60):
                assert await breaking.evict(zk, "/app/x", *await holders(zk))
                assert await zk.get_children("/app/x") == ["clock"]
                async with zk.lease("/app/x", 60, timeout=0):
                    await trio.sleep(60)


async def test_evict_deletes_nothing_if_the_holder_has_already_released_the_lock(servers):
    async with servers.connect() as zk:
        async with zk.lock("/app/x"):
            [former] = await holders(zk)
        async with zk.lock("/app/x"):
            assert not await breaking.evict(zk, "/app/x", former)
            assert len(await holders(zk)) == 1


@pytest.mark.parametrize("is_read_again", [True, False])
async def test_evict_keeps_a_kazoo_permit_that_was_recreated_under_the_same_name(
    servers, monkeypatch, is_read_again
):
    permit = f"/app/x/{'a' * 32}"
    add_deletes = breaking._add_deletes

    async def take_again():
        await zk.delete(permit)
        await zk.create(permit, ephemeral=True)

    async def overtaken(*arguments):
        await take_again()
        await add_deletes(*arguments)

    async with servers.connect() as zk:
        await zk.put_many({"/app/x": b"1", "/app/x-__lock__": b""})
        await zk.create(permit, ephemeral=True)
        [former] = await holders(zk)
        if is_read_again:
            await take_again()
        else:
            monkeypatch.setattr(breaking, "_add_deletes", overtaken)
        assert not await breaking.evict(zk, "/app/x", former)
        assert await zk.exists(permit)


async def test_the_two_znodes_of_an_upgraded_read_lock_are_evicted_as_one_holder(servers):
    async with servers.connect() as zk:
        with pytest.raises(LockLost):  # noqa: PT012
            async with zk.read_lock("/app/x") as reading, reading.upgrade():
                [holder] = await holders(zk)
                assert len(holder) == 2
                await breaking.evict(zk, "/app/x", holder)
                await trio.sleep(5)


async def test_the_znode_of_a_failed_go_client_can_be_removed(servers):
    async with servers.connect() as zk:
        await zk.put(f"/app/x/{SHIELD}", b'{"first": 0}')
        await zk.create(f"/app/x/_c_{'f' * 32}-lock-", ephemeral=True, sequence=True)
        assert await breaking.evict(zk, "/app/x", *await holders(zk))
        assert await zk.get_children("/app/x") == [SHIELD]


@pytest.mark.parametrize("root", ["/app/x", "/app"])
@pytest.mark.parametrize(("recipe", "arguments", "layout"), RECIPES)
async def test_after_a_recursive_delete_only_the_holder_loses_the_lock_and_all_waiters_get_it(
    servers, capfd, root, recipe, arguments, layout
):
    async def remove(zk):
        await zk.put(f"{root}/other/data", b"")
        assert "`coord unlock /app/x`" in await breaking.advice_for_rm(zk, root)
        assert await breaking.delete_with_locks(zk, root, -1)
        assert not await zk.exists(f"{root}/other")

    def take(zk, name):
        return getattr(zk, recipe)("/app/x", *arguments, name, layout=layout)

    ends = await queue_up(servers, take, remove)
    assert sorted(ends) == ["a done", "b done", "c done", "stuck lost"]
    assert "use `coord unlock`" in capfd.readouterr().err


@pytest.mark.parametrize("line", ["delete -r /app", "deleteall /app", "deleteall /app -b 1"])
@pytest.mark.parametrize(("recipe", "arguments"), [("lock", ()), ("semaphore", (1,))])
async def test_after_a_recursive_delete_in_the_shell_all_waiters_still_get_the_lock(
    servers, capfd, recipe, arguments, line
):
    async def remove(zk):
        async def own_client():
            return zk

        async with trio.open_nursery() as nursery:
            shell = Shell(nursery, COMMANDS, "one:1", Output(as_json=False, colours=False))
            shell.zk = own_client
            await shell.run_line(line)
        assert shell.status == 0

    def take(zk, name):
        return getattr(zk, recipe)("/app/x", *arguments, name)

    ends = await queue_up(servers, take, remove)
    assert sorted(ends) == ["a done", "b done", "c done", "stuck lost"]
    assert "use `coord unlock`" in capfd.readouterr().err


@pytest.mark.parametrize("is_large", [False, True])
@pytest.mark.parametrize(
    ("recipe", "arguments"), [("lock", ()), ("lead", ()), ("semaphore", (1,)), ("lease", (9,))]
)
async def test_rm_refuses_a_subtree_for_as_long_as_its_lock_is_in_use(
    servers, monkeypatch, capfd, recipe, arguments, is_large
):
    if is_large:
        monkeypatch.setattr("coord.client._requests.subtree_delete.FRAME_BYTES_MAX", 10)
    async with servers.connect() as zk:
        await zk.put("/app/other", b"")
        async with getattr(zk, recipe)("/app/x", *arguments):
            with pytest.raises(breaking.InUseError, match="`coord unlock /app/x`"):
                await breaking.delete_unless_in_use(zk, "/app", -1)
            assert await zk.exists("/app/other")
        await breaking.delete_unless_in_use(zk, "/app", -1)
        assert not await zk.exists("/app")
        assert ("deleted in steps" in capfd.readouterr().err) == is_large


async def test_rm_in_steps_checks_the_version_and_refuses_the_root(servers, monkeypatch):
    monkeypatch.setattr("coord.client._requests.subtree_delete.FRAME_BYTES_MAX", 10)
    async with servers.connect() as zk:
        await zk.put("/app/other", b"")
        with pytest.raises(BadVersion):
            await breaking.delete_unless_in_use(zk, "/app", 7)
        with pytest.raises(BadArguments):
            await breaking.delete_unless_in_use(zk, "/", -1)
        assert await zk.exists("/app/other")


@pytest.mark.parametrize("delay_ms", range(0, 200, 20))
async def test_rm_never_deletes_a_lock_that_is_taken_while_it_runs(delay_ms):
    async def remove():
        with suppress(breaking.InUseError):
            await breaking.delete_unless_in_use(other, "/app", -1)

    async with (
        testing.ensemble(1, latency=0.02) as far,
        far.connect() as zk,
        far.connect() as other,
        trio.open_nursery() as nursery,
    ):
        await zk.put("/app/x", b"")
        nursery.start_soon(remove)
        await trio.sleep(delay_ms / 1000)
        async with zk.lock("/app/x") as held:
            await trio.sleep(5)
            assert held.lost is None


@pytest.mark.parametrize(
    ("recipe", "arguments"), [("lock", ()), ("lead", ()), ("semaphore", (1,)), ("lease", (9,))]
)
async def test_rm_spares_a_lock_that_is_taken_between_its_listing_and_its_steps(
    servers, monkeypatch, recipe, arguments
):
    step = subtree_delete._step
    is_listed, is_taken = trio.Event(), trio.Event()

    async def late_step(*arguments):
        is_listed.set()
        await is_taken.wait()
        return await step(*arguments)

    async def hold(zk):
        await is_listed.wait()
        async with getattr(zk, recipe)("/app/x", *arguments) as held:
            is_taken.set()
            await trio.sleep(5)
            assert held.lost is None

    monkeypatch.setattr(subtree_delete, "FRAME_BYTES_MAX", 10)
    monkeypatch.setattr(subtree_delete, "_step", late_step)
    async with servers.connect() as zk, servers.connect() as other, trio.open_nursery() as nursery:
        await zk.put("/app/other/data", b"")
        async with getattr(zk, recipe)("/app/x", *arguments):
            pass  # it leaves its folders
        nursery.start_soon(hold, other)
        with pytest.raises(breaking.InUseError, match=r"only a part .* `coord unlock /app/x`"):
            await breaking.delete_unless_in_use(zk, "/app", -1)
        assert await zk.get_children("/app") == ["x"]


def kazoos_lease(end_year):
    return b'{"version": 1, "holder": "kazoo", "end": "%d-01-01T00:00:00"}' % end_year


async def take_as_kazoo(zk, _stack):
    await zk.delete("/app/x/lease_holder")
    await zk.create("/app/x/lease_holder", kazoos_lease(2999))


async def take_as_coord(zk, stack):
    await stack.enter_async_context(zk.lease("/app/x", 30))


@pytest.mark.parametrize("take", [take_as_kazoo, take_as_coord])
async def test_rm_in_steps_spares_an_expired_lease_that_is_taken_again(servers, monkeypatch, take):
    """The new holder's znode for kazoo has the name that `rm` has listed."""
    step = subtree_delete._step
    is_listed, is_taken = trio.Event(), trio.Event()

    async def late_step(*arguments):
        is_listed.set()
        await is_taken.wait()
        return await step(*arguments)

    async def remove():
        with pytest.raises(breaking.InUseError, match="/app/x is in use as a lease"):
            await breaking.delete_unless_in_use(other, "/app", -1)

    monkeypatch.setattr(subtree_delete, "FRAME_BYTES_MAX", 10)
    monkeypatch.setattr(subtree_delete, "_step", late_step)
    async with servers.connect() as zk, servers.connect() as other, trio.open_nursery() as nursery:
        await zk.put("/app/x/lease_holder", kazoos_lease(1999))
        nursery.start_soon(remove)
        await is_listed.wait()
        async with AsyncExitStack() as stack:
            await take(zk, stack)
            is_taken.set()
            await trio.sleep(5)
            assert await zk.exists("/app/x/lease_holder")


async def test_rm_in_steps_deletes_expired_leases(servers, monkeypatch):
    monkeypatch.setattr(subtree_delete, "FRAME_BYTES_MAX", 10)
    async with servers.connect() as zk:
        for lease in ("/app", "/app/x", "/app/x/y"):
            await zk.put(f"{lease}/lease_holder", kazoos_lease(1999))
        await breaking.delete_unless_in_use(zk, "/app", -1)
        assert await zk.exists("/app") is None


async def test_delete_with_locks_deletes_a_plain_subtree_but_declines_on_a_version_mismatch(
    servers,
):
    async with servers.connect() as zk, zk.lock("/app/x"):
        await zk.put("/data/a", b"")
        assert await breaking.advice_for_rm(zk, "/data") == ""
        assert await breaking.delete_with_locks(zk, "/data", -1)
        assert not await breaking.delete_with_locks(zk, "/app", 7)
