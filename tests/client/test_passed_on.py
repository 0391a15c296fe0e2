"""An ACL, a session, a guard or a way of proof reaches every request that a call makes."""

import pytest
import trio

from coord import client
from coord.client.calls import MANY_LEVELS
from coord.wire.numbers import OpCode
from tests.client.waiting import contenders, says_nothing

ACL = [client.Acl(client.Permission.READ | client.Permission.CREATE, client.OPEN_ACL[0].id)]

CREATING = {
    "create": lambda zk, path: zk.create(path, acl=ACL, makepath=True),
    "ensure_path": lambda zk, path: zk.ensure_path(path, ACL),
    "put": lambda zk, path: zk.put(path, b"", ACL),
    "put_many": lambda zk, path: zk.put_many({path: b""}, ACL),
    "typed": lambda zk, path: zk.typed(path, int).create(7, ACL, makepath=True),
    "container": lambda zk, path: zk._calls.ensure(path, tuple(ACL), container=True),
}


@pytest.mark.parametrize("create", CREATING.values(), ids=CREATING)
@pytest.mark.parametrize("levels", [2, MANY_LEVELS + 2])
async def test_every_new_znode_gets_the_acl(fake, zk, create, levels):
    for _ in range(2):  # before and after the ancestors: as a server without containers
        fake.refuse_next(OpCode.CREATE_CONTAINER, client.Unimplemented.code)
    await create(zk, "/a" * levels)
    for level in range(1, levels + 1):
        assert (await zk.get_acls("/a" * level))[0] == ACL


@pytest.mark.parametrize(
    "method", ["exists", "get", "find", "get_or_create", "names", "children", "delete"]
)
async def test_a_pinned_request_does_not_run_in_the_next_session(fake, zk, method):
    await zk.create("/a")
    fake.expire((ended := zk.session).id)
    await zk.sync()
    with pytest.raises(client.SessionChanged):
        await getattr(zk._calls, method)("/a", session=ended)


PROVED = {
    "lock": lambda zk, **how: zk.lock("/x", **how),
    "read_lock": lambda zk, **how: zk.read_lock("/x", **how),
    "write_lock": lambda zk, **how: zk.write_lock("/x", **how),
    "lock_all": lambda zk, **how: zk.lock_all(["/x", "/y"], **how),
    "semaphore": lambda zk, **how: zk.semaphore("/x", 1, **how),
    "lead": lambda zk, **how: zk.lead("/x", **how),
    "double_barrier": lambda zk, **how: zk.double_barrier("/x", 1, **how),
    "claim": lambda zk, **how: zk.queue("/jobs", **how).claim(),
}


@pytest.mark.parametrize("hold", PROVED.values(), ids=PROVED)
@pytest.mark.parametrize("prove", [None, "sync"])
async def test_a_hold_is_proved_as_its_call_says_or_else_as_its_client_does(fake, hold, prove):
    async with fake.connect(prove="ping") as zk:
        await zk.queue("/jobs").put(b"")
        async with hold(zk, prove=prove):
            assert {each.prove for each in zk.session.holds} == {prove or "ping"}


async def test_run_leader_stands_with_its_data_layout_and_way_of_proof(fake, zk):
    async def work(term):
        (name,) = contenders(fake, "/svc")
        return name[:3], fake.tree[f"/svc/{name}"].data, term.prove

    found = await zk.run_leader("/svc", work, b"me", layout="curator", prove="ping")
    assert found == ("_c_", b"me", "ping")


@pytest.mark.parametrize("ephemeral", [False, True])
async def test_an_update_writes_nothing_once_the_servers_have_ended_its_guard(fake, zk, ephemeral):
    def lose(number):
        for name in fake.tree.names("/x"):
            fake.tree.delete(f"/x/{name}")
        return number + 1

    await zk.create("/number", b"7", ephemeral=ephemeral)
    with pytest.raises(client.LockLost):
        async with zk.lock("/x") as held:
            with trio.CancelScope(shield=True), pytest.raises(client.NoNode):
                await zk.typed("/number", int).update(lose, guard=held.guard())
    assert fake.tree["/number"].data == b"7"


@pytest.mark.parametrize("method", ["add_watch", "remove_watches"])
async def test_below_a_chroot_a_watch_is_set_again_after_the_programs_own_call(fake, method):
    fake.tree.put("/app", b"")
    async with fake.connect("one:1/app") as zk, zk.events("/a") as events:
        await anext(events)
        await getattr(zk, method)("/a")
        assert not await says_nothing(events)  # the gap
        await zk.create("/a")
        assert (await anext(events)).path == "/a"


async def test_the_server_that_resumes_an_exported_session_is_told_its_zxid(fake):
    async with fake.connect() as zk:
        _, stat = await zk.create("/a", include_data=True)
        exported = zk.export_session()
    async with fake.connect(session=exported):
        assert fake.zxids[-1] == exported.zxid == stat.czxid


@pytest.mark.parametrize("alone", [set(), {1, 2, 3}], ids=["with a quorum", "read-only"])
async def test_a_client_logs_in_at_any_server(fake, alone):
    fake.alone = alone
    fake.refuse_next(OpCode.SASL, client.AuthFailed.code)
    with pytest.raises(client.AuthFailed, match="refuses the login"):
        await fake.connect(read_only=True, auth=[("sasl", "ann:guess")]).__aenter__()
