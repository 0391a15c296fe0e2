"""Errors below a chroot: they name the caller's path, and say when the chroot does not exist."""

from collections.abc import Awaitable, Callable

import pytest

from coord import client
from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import SyncRequest
from coord.client._base.errors import refusal

# Errors name the path that the caller gave, without the chroot that the servers see before it.
Use = Callable[[client.Client], Awaitable[object]]


@pytest.fixture
async def inner(fake, zk):
    """A client with the chroot /app, where /application and /app/app exist too.

    Those names would expose a client that strips the chroot from a path wrongly.
    """
    for path in ("/app", "/application", "/app/app"):
        await zk.create(path)
    await zk.create("/app/mine", ephemeral=True)
    async with fake.connect("one:1/app") as below:
        yield below


def test_a_missing_znode_blames_the_chroot_only_at_the_root_and_names_a_faulty_path():
    def missing(path):
        return refusal(client.NoNode.code, SyncRequest(f"/app{path}"), lambda full: full[4:])

    assert not hasattr(missing("/a"), "__notes__")
    assert (bool(missing("/a").reason), bool(missing("/a\x01").reason)) == (False, True)


async def test_without_a_chroot_no_error_blames_one(zk):
    with pytest.raises(client.NoNode) as raised:
        await zk.create("/a/b")
    for error in (raised.value, refusal(client.NoNode.code, SyncRequest("/"), str)):
        assert not hasattr(error, "__notes__")


async def batched(zk):
    async with zk.batch() as batch:
        answer = batch.get("/none")
    return answer.result()


async def transacted(zk):
    async with zk.transaction() as both:
        both.set_data("/app", b"")
        both.delete("/none")
    return both.results


async def transacted_alone(zk):
    async with zk.transaction() as one:
        one.create("/rate", b"5")
    return one.results


async def held(zk):
    async with zk.lock("/locks/x") as lock:
        return await lock.client.delete("/none")


FAILURES: dict[str, tuple[Use, type[client.ZooKeeperError], str]] = {
    "get": (lambda zk: zk.get("/none"), client.NoNode, "/none"),
    "set": (lambda zk: zk.set("/app", b"", 7), client.BadVersion, "/app"),
    "create": (lambda zk: zk.create("/app"), client.NodeExists, "/app"),
    "create at the root": (lambda zk: zk.create("/"), client.NodeExists, "/"),
    "of an ephemeral": (lambda zk: zk.create("/mine/x"), client.NoChildrenForEphemerals, "/mine/x"),
    "delete": (lambda zk: zk.delete("/"), client.NotEmpty, "/"),
    "children": (lambda zk: zk.get_children("/none/app"), client.NoNode, "/none/app"),
    "permissions": (lambda zk: zk.get_acls("/none"), client.NoNode, "/none"),
    "watches": (lambda zk: zk.remove_watches("/none"), client.NoWatcher, "/none"),
    "batch": (batched, client.NoNode, "/none"),
    "transaction": (transacted, client.NoNode, "/none"),
    "bound to a lock": (held, client.NoNode, "/none"),
}


@pytest.mark.parametrize(("use", "kind", "path"), FAILURES.values(), ids=FAILURES)
async def test_an_error_names_the_path_of_the_caller(inner, use, kind, path):
    with pytest.raises(kind) as caught:
        await use(inner)
    assert caught.value.args == (path,)
    if use is transacted:
        assert "(delete /none)" in caught.value.__notes__[0]


async def test_errors_of_recipes_caches_and_snapshots_name_the_callers_path(fake, inner, servers):
    async with inner.lock("/locks/x") as lock:
        guard = lock.guard()
    with pytest.raises(client.NoNode, match=r"^/locks/x/"):
        await inner.value("/n").set(b"1", guard=guard)
    fake.refuse_next(OpCode.GET_DATA, client.NoAuth.code)
    with pytest.raises(client.NoAuth, match=r"^/none$"):
        await inner.cache("/none").__aenter__()
    async with servers.connect(chroot="/app") as zk:
        snapshot = zk.snapshot()
        snapshot.get("/none")
        (error,) = await snapshot.read()
        assert (type(error), error.args) == (client.NoNode, ("/none",))


@pytest.mark.parametrize(
    ("use", "is_told"),
    [
        (lambda zk: zk.create("/rate", b"5"), True),
        (lambda zk: zk.create("/"), True),
        (lambda zk: zk.get_children("/"), True),
        (transacted_alone, True),
        (lambda zk: zk.get("/rate"), False),
        (lambda zk: zk.create("/a/b"), False),
    ],
)
async def test_an_error_caused_by_a_missing_chroot_says_so(fake, zk, use, is_told):
    async with fake.connect("one:1/prod/billing") as below:
        with pytest.raises(client.NoNode) as caught:
            await use(below)
        notes = " ".join(getattr(caught.value, "__notes__", ()))
        assert ("the chroot /prod/billing does not exist" in notes) is is_told
        await below.create("/rate", b"5", makepath=True)
    assert await zk.exists("/prod/billing/rate")


LOSSES: dict[str, tuple[OpCode, Use, str]] = {
    "set": (OpCode.SET_DATA, lambda zk: zk.set("/app", b"1", 0), "/app"),
    "create": (OpCode.CREATE2, lambda zk: zk.create("/new"), "/new"),
    "numbered": (OpCode.CREATE2, lambda zk: zk.create("/n-", sequence=True), "/n-"),
    "delete": (OpCode.DELETE, lambda zk: zk.delete("/app"), "/app"),
    "permissions": (OpCode.SET_ACL, lambda zk: zk.set_acls("/app", client.OPEN_ACL), "/app"),
}


@pytest.mark.parametrize("loss", LOSSES.values(), ids=LOSSES)
@pytest.mark.parametrize("can_ask", [True, False], ids=["by reading", "nothing can be read"])
async def test_outcome_unknown_names_the_callers_path(fake, inner, loss, can_ask):
    opcode, use, path = loss
    fake.drop_reply(opcode)
    if not can_ask:
        fake.refuse_next(OpCode.SYNC, client.ThrottledOp.code)
    with pytest.raises(client.OutcomeUnknown) as caught:
        await use(inner)
    assert caught.value.path == path
