"""`zk.changes` yields changes with their data: transactions, resuming, ACLs, and falling behind."""

from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode
from coord.client import Acl, EventType, Id, Permission, testing
from coord.core.operations import queries
from coord.core.state.permissions import digest_id
from coord.programs.admin_requests import set_forget_mark
from tests.client.conftest import SESSION_SECONDS

CREATED = EventType.NODE_CREATED
SET = EventType.NODE_DATA_CHANGED
DELETED = EventType.NODE_DELETED
ANN = [("digest", "ann:secret")]
ONLY_ANN = [Acl(Permission.ALL, Id("digest", digest_id(b"ann:secret")))]
LARGE = bytes(1_000_000)


@pytest.fixture
async def servers(autojump_clock):
    with trio.fail_after(3000):
        async with testing.ensemble() as running:
            yield running


@pytest.fixture
async def zk(servers):
    async with servers.connect(1, auth=ANN) as connected:
        yield connected


async def taken(stream, count=1):
    return [[change[:3] for change in (await anext(stream)).changes] for _ in range(count)]


async def is_quiet(stream):
    with trio.move_on_after(5) as waiting:
        await anext(stream)
    return waiting.cancelled_caught


def machine_of(servers, replica):
    return servers._running(replica).replica.machine


def forget(servers, *replicas):
    """Make these replicas forget their recent changes, as a restart from a checkpoint would.

    Restarting them would not do that, because the test kit's replicas replay their whole logs.
    """
    for replica in replicas:
        machine = machine_of(servers, replica)
        machine.recent.lost_zxid = machine.zxid


async def test_each_change_comes_with_its_data_and_a_transaction_as_one(zk):
    stream = zk.changes("/app")
    await zk.create("/app", b"0")
    await zk.create("/apple")
    async with zk.transaction() as both:
        both.set_data("/app", b"1")
        both.set_data("/app", b"2")
        both.create("/app/a", b"a")
    failing = zk.transaction()
    failing.set_data("/app", b"never")
    failing.delete("/missing")
    with pytest.raises(client.NoNode):
        await failing.commit()
    await zk.delete("/app/a")
    assert await taken(stream, 3) == [
        [(CREATED, "/app", b"0")],
        [(SET, "/app", b"1"), (SET, "/app", b"2"), (CREATED, "/app/a", b"a")],
        [(DELETED, "/app/a", None)],
    ]
    assert await is_quiet(stream)
    stat = await zk.set("/app", b"3")
    assert await anext(stream) == (stat.mzxid, ((SET, "/app", b"3", stat),))


@pytest.mark.parametrize("chroot", ["", "/jail"])
async def test_readers_of_a_root_and_of_its_subtree_go_beside_other_watches(servers, zk, chroot):
    await zk.create("/jail")
    async with servers.connect(chroot=chroot) as inner, inner.cache("/") as cache:
        alone = inner.changes("/", recursive=False)
        below = inner.changes("/")
        assert await is_quiet(alone)
        assert await is_quiet(below)
        await inner.create("/a", b"a")
        await inner.set("/", b"root")
        assert await taken(alone) == [[(SET, "/", b"root")]]
        assert await taken(below, 2) == [[(CREATED, "/a", b"a")], [(SET, "/", b"root")]]
        await cache.sync()
        assert cache["/a"].data == b"a"


async def test_nothing_is_missed_across_a_new_leader_a_new_session_and_a_new_reader(servers, zk):
    async with servers.connect() as reader:
        stream = reader.changes("/a")
        assert await is_quiet(stream)
        servers.partition(reader)
        await zk.create("/a", b"1")
        await servers.expire(reader)
        await servers.restart(servers.leader)
        await zk.set("/a", b"2")
        servers.heal()
        assert await taken(stream) == [[(CREATED, "/a", b"1")]]
        since = stream.zxid
    assert await taken(zk.changes("/a", since=since)) == [[(SET, "/a", b"2")]]


async def test_the_marks_of_an_update_are_hidden(zk):
    await zk.create("/a", b"1")
    stream = zk.changes("/a")
    await zk.typed("/a", int).update(lambda old: old + 1)
    [[(kind, path, data)]] = await taken(stream)
    assert (kind, path, int(data)) == (SET, "/a", 2)
    assert await is_quiet(stream)
    assert stream.stale_since is None


async def test_the_end_of_a_session_is_one_write(servers, zk):
    async with servers.connect() as owner:
        await owner.create("/a", ephemeral=True)
        await owner.create("/b", ephemeral=True)
        await zk.sync()
        stream = zk.changes("/")
        await zk.sync()
    assert await taken(stream) == [[(DELETED, "/a", None), (DELETED, "/b", None)]]


async def test_a_large_transaction_takes_several_replies_and_comes_whole(servers, zk):
    stream = zk.changes("/")
    async with zk.transaction() as many:
        for number in range(2000):
            many.create(f"/{number}")
    [changes] = await taken(stream)
    assert changes == [(CREATED, f"/{number}", b"") for number in range(2000)]
    assert servers.requests[OpCode.CHANGES] > 3


async def test_a_reader_that_falls_behind_gets_an_error_and_holds_nothing(servers, zk):
    await zk.create("/a")
    stream = zk.changes("/a")
    assert await is_quiet(stream)
    for _ in range(40):
        await zk.set("/a", LARGE)
    machine = machine_of(servers, 1)
    assert (machine.watches.count, servers.requests[OpCode.CHANGES]) == (0, 1)
    with pytest.raises(client.StartTooOld, match="no longer kept") as raised:
        await anext(stream)
    assert await taken(zk.changes("/a", since=raised.value.oldest)) == [[(SET, "/a", LARGE)]]


@pytest.mark.parametrize("reconnects", [False, True])
async def test_the_reader_of_a_quiet_path_does_not_fall_behind(servers, zk, reconnects):
    stream = zk.changes("/quiet")
    assert await is_quiet(stream)
    _, stat = await zk.create("/busy", include_data=True)
    assert stream.zxid == stat.czxid
    forget(servers, 1, 2, 3)
    if reconnects:
        servers.disconnect(zk)
        await trio.sleep(1)
    await zk.create("/quiet")
    assert await taken(stream) == [[(CREATED, "/quiet", b"")]]


@pytest.mark.parametrize("keeper", [1, 2, 3])
async def test_any_replica_that_has_the_start_zxid_can_serve_a_reader(servers, zk, keeper):
    await zk.create("/a", b"1", acl=ONLY_ANN)
    await zk.set("/a", b"2")
    async with servers.connect(auth=ANN) as reader:
        forget(servers, *{1, 2, 3} - {keeper})
        await zk.set("/a", b"3")
        session = reader.session
        found = await taken(reader.changes("/a", since=0), 3)
        assert [data for [(_kind, _path, data)] in found] == [b"1", b"2", b"3"]
        assert reader.session is session
        assert machine_of(servers, keeper).session_count == 2


@asynccontextmanager
async def listing_a_drill(servers, drill):
    """Yield a client whose connection string also names a server of another ensemble."""

    async def open_stream(host, port):
        if port not in answering:
            raise ConnectionRefusedError
        return await answering[port].open_stream(host, 1)

    answering = {1: servers}
    async with servers.connect(1, 2, open_stream=open_stream) as zk:
        await zk.sync()
        answering.clear()
        answering[2] = drill
        yield zk


@pytest.mark.parametrize("writes", range(1, 6))
async def test_a_reader_takes_no_changes_from_another_ensemble(servers, caplog, writes):
    async with testing.ensemble(1) as drill, drill.connect() as stranger:
        for _ in range(writes):
            await stranger.put("/a", b"drill")
        async with listing_a_drill(servers, drill) as zk:
            for _ in range(3):
                await zk.put("/a", b"production")
            forget(servers, 1)
            with pytest.raises(client.StartTooOld):
                await anext(zk.changes("/a", since=0))
    assert "replica:2 belongs to another ensemble" in caplog.text


async def test_another_ensemble_is_not_asked_to_forget(servers):
    async with testing.ensemble(1) as drill, listing_a_drill(servers, drill) as zk:
        await zk.put("/db", b"secret")
        with pytest.raises(client.Away):
            await set_forget_mark(zk, "/db", is_recursive=False)
        assert not drill.requests[OpCode.FORGET]


async def test_a_replica_that_lags_behind_the_start_catches_up(servers):
    late = next(each for each in servers.replicas if each != servers.leader)
    async with servers.connect(late) as reader, servers.connect(servers.leader) as writer:
        servers.cut(late, *set(servers.replicas) - {late})
        _, stat = await writer.create("/a", include_data=True)
        await writer.set("/a", b"1")
        stream = reader.changes("/a", since=stat.czxid)
        with trio.move_on_after(0.1):
            await anext(stream)
        servers.heal()
        assert await taken(stream) == [[(SET, "/a", b"1")]]


@pytest.mark.parametrize(
    ("since", "said"), [(1 << 40, "in the future"), (-1, "a zxid"), ("7", "since"), (1.5, "since")]
)
async def test_an_impossible_start_zxid_is_refused(zk, since, said):
    with pytest.raises(ValueError, match=said):
        await anext(zk.changes("/a", since=since))


async def test_a_reader_needs_the_right_to_read_then_and_now(servers, zk):
    await zk.create("/app")
    async with servers.connect() as stranger:
        stream = stranger.changes("/app")
        await stranger.sync()
        await zk.create("/app/opened", b"secret", acl=ONLY_ANN)
        await zk.set_acls("/app/opened", client.OPEN_ACL)
        await zk.create("/app/closed", b"secret")
        await zk.set_acls("/app/closed", ONLY_ANN)
        await zk.set("/app/opened", b"public")
        assert await taken(stream) == [[(SET, "/app/opened", b"public")]]
        assert await is_quiet(stream)
        await zk.set_acls("/app", ONLY_ANN)
        await zk.set("/app", b"secret")
        with pytest.raises(client.NoAuth):
            await anext(stream)


@pytest.mark.parametrize("closed", ["/app/dir", "/app/dir/db"])
async def test_changes_of_a_read_protected_znode_stay_hidden_after_it_is_deleted(
    servers, zk, closed
):
    start = (await zk.put("/app/dir", b"")).mzxid
    await zk.create("/app/dir/db", b"secret")
    await zk.set_acls(closed, ONLY_ANN)
    steps = (
        zk.sync,
        partial(zk.delete, closed, recursive=True),
        partial(zk.put, "/app/dir/db", b""),
    )
    async with servers.connect() as stranger:
        for step in steps:
            await step()
            await zk.set("/app", b"end")
            [first] = await taken(stranger.changes("/app", since=start))
            assert first == [(SET, "/app", b"end")]
    assert await taken(zk.changes("/app", since=start)) == [[(CREATED, "/app/dir/db", b"secret")]]


async def test_starting_before_a_value_erased_by_history_forget_raises_start_too_old(zk):
    start = (await zk.put("/other", b"0")).mzxid
    await zk.create("/db", b"secret")
    await zk.set("/other", b"1")
    mark = await set_forget_mark(zk, "/db", is_recursive=False)
    await zk.set("/db", b"new")
    with pytest.raises(client.StartTooOld):
        await anext(zk.changes("/db", since=start))
    assert await taken(zk.changes("/db", since=mark.zxid)) == [[(SET, "/db", b"new")]]
    assert await taken(zk.changes("/other", since=start)) == [[(SET, "/other", b"1")]]


async def test_an_older_replica_is_never_sent_the_request(servers, zk, monkeypatch):
    monkeypatch.setattr(queries, "_ABILITIES_PATH", b"")
    with pytest.raises(client.Unimplemented, match="needs a newer coord"):
        await anext(zk.changes("/a", since=0))
    assert not servers.requests[OpCode.CHANGES]


def test_threads_get_the_changes_from_coord_and_a_reason_from_zookeeper(request, hosts):
    with client.blocking.connect(hosts, session_timeout=SESSION_SECONDS) as zk:
        stream = zk.changes("/a")
        zk.create("/a", b"1", ephemeral=True)
        if request.node.callspec.params["real_server"] == "coord":
            assert next(stream).changes[0].data == b"1"
        else:
            with pytest.raises(client.Unimplemented, match="needs a newer coord"):
                next(stream)
        assert zk.exists("/a").ephemeral_owner == zk.session.id


@pytest.mark.parametrize("missed", [None, "set", "create", "delete", "both", "restore"])
async def test_a_change_stream_starts_at_an_evicted_zxid_only_if_the_subtree_is_unchanged_since(
    servers, zk, missed, monkeypatch
):
    await zk.put_many({"/a/b/c": b"", "/a/d": b""})
    since = (await zk.put("/elsewhere", b"")).mzxid
    if missed == "set":
        await zk.set("/a/b/c", b"1")
    if missed in ("create", "both"):
        await zk.create("/a/b/c/new")
    if missed in ("delete", "both"):
        await zk.delete("/a/b/c/new" if missed == "both" else "/a/b/c")
    if missed == "restore":
        monkeypatch.setattr("coord.client._requests.unchanged.RESTORED", 1)
    await zk.set("/elsewhere", b"1")
    await trio.sleep(1)
    forget(servers, 1, 2, 3)
    stream = zk.changes("/a", since=since)
    if missed is None:
        assert await is_quiet(stream)
        await zk.set("/a/d", b"1")
        assert await taken(stream) == [[(SET, "/a/d", b"1")]]
    else:
        with pytest.raises(client.StartTooOld):
            await anext(stream)
