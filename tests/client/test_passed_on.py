"""An argument, such as an ACL, a version or a session, reaches every request that a call makes."""

import pytest
import trio

from coord import client
from coord.client.calls import MANY_LEVELS
from coord.client.transactions import commit
from coord.wire.numbers import OpCode, WatcherType
from coord.wire.requests import ReconfigRequest
from tests.client.waiting import contenders, says_nothing

ACL = [client.Acl(client.Permission.READ | client.Permission.CREATE, client.OPEN_ACL[0].id)]

CREATING = {
    "create": lambda zk, path: zk.create(path, acl=ACL, makepath=True),
    "ttl": lambda zk, path: zk.create(path, acl=ACL, makepath=True, ttl=60),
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


async def test_a_znode_of_a_transaction_or_a_batch_gets_its_acl(zk):
    async with zk.transaction() as both, zk.batch() as batch:
        both.create("/a", acl=ACL)
        both.create("/b", acl=ACL, ttl=60)
        batch.create("/c", acl=ACL)
    assert [(await zk.get_acls(path))[0] for path in ("/a", "/b", "/c")] == [ACL] * 3


async def test_a_write_with_a_wrong_version_is_refused(zk):
    await zk.create("/a")
    async with zk.batch() as batch:
        answers = batch.set("/a", b"", 7), batch.delete("/a", 7)
    assert [each.error for each in answers] == [client.BadVersion.code] * 2
    (both := zk.transaction()).delete("/a", 7)
    for write in (both.commit, lambda: zk.set_acls("/a", ACL, 7), lambda: zk.delete("/a", 7)):
        with pytest.raises(client.BadVersion):
            await write()


async def test_a_reconfiguration_names_the_version_that_it_expects(fake, zk):
    fake.mute = {OpCode.RECONFIG}
    with trio.move_on_after(1):
        await zk.reconfig("joins", "leaves", "members", 7)
    (sent,) = zk._calls.loop._connection._pending
    assert sent.request == ReconfigRequest("joins", "leaves", "members", 7)


async def test_watches_are_added_checked_and_removed_by_their_kind(fake, zk):
    await zk.add_watch("/a", recursive=True)
    assert fake.connections[0].watched(WatcherType.PERSISTENT_RECURSIVE) == {"/a"}
    assert not await zk.check_watches("/a", WatcherType.CHILDREN)
    with pytest.raises(client.NoWatcher):
        await zk.remove_watches("/a", WatcherType.CHILDREN)


READS = ("exists", "get", "find", "get_or_create", "names", "children")
PINNED = {name: lambda calls, name=name, **pin: getattr(calls, name)("/a", **pin) for name in READS}
PINNED |= {
    "create": lambda calls, **pin: calls.create("/b", b"", **pin),
    "ttl": lambda calls, **pin: calls.create("/b", b"", ttl_ms=60, **pin),
    "set": lambda calls, **pin: calls.set("/a", b"", **pin),
    "delete": lambda calls, **pin: calls.delete("/a", **pin),
    "transaction": commit,
    "proof by ping": lambda calls, **pin: calls.loop.prove(prove="ping", **pin),
    "proof by sync": lambda calls, **pin: calls.loop.prove(prove="sync", **pin),
}


@pytest.mark.parametrize("ask", PINNED.values(), ids=PINNED)
async def test_a_pinned_request_does_not_run_in_the_next_session(fake, zk, ask):
    await zk.create("/a")
    fake.expire((ended := zk.session).id)
    await trio.sleep(1)
    fake.mute = {OpCode.PING, OpCode.SYNC}  # a proof would be asked for without end
    with pytest.raises(client.SessionChanged):
        await ask(zk._calls, session=ended)


CONTENDING = {
    "lock": lambda zk, **how: zk.lock("/x", **how),
    "read_lock": lambda zk, **how: zk.read_lock("/x", **how),
    "write_lock": lambda zk, **how: zk.write_lock("/x", **how),
    "lock_all": lambda zk, **how: zk.lock_all(["/x"], **how),
    "semaphore": lambda zk, **how: zk.semaphore("/x", 1, **how),
    "lead": lambda zk, **how: zk.lead("/x", **how),
}


@pytest.mark.parametrize("hold", CONTENDING.values(), ids=CONTENDING)
async def test_a_contender_has_its_data_and_its_layout(fake, zk, hold):
    async with hold(zk, data=b"me", layout="curator"):
        found = {
            (path.rpartition("/")[2][:3], it.data) for path, it in fake.tree.items() if it.owner
        }
    assert found == {("_c_", b"me")}


PROVED = CONTENDING | {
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


async def test_an_exported_session_has_the_timeout_that_the_server_gave(fake):
    async with fake.connect(session_timeout=100) as zk:
        assert zk.export_session().timeout == 40


@pytest.mark.parametrize("alone", [set(), {1, 2, 3}], ids=["with a quorum", "read-only"])
async def test_a_client_logs_in_at_any_server(fake, alone):
    fake.alone = alone
    fake.refuse_next(OpCode.SASL, client.AuthFailed.code)
    with pytest.raises(client.AuthFailed, match="refuses the login"):
        await fake.connect(read_only=True, auth=[("sasl", "ann:guess")]).__aenter__()
