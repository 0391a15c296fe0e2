"""The operations, against the fake ensemble: znodes, transactions, batches, and what errors name.

`test_servers.py` asks real servers.
"""

import datetime
from collections.abc import Awaitable, Callable

import pytest
import trio.testing

from coord import client
from coord.wire.numbers import OpCode
from tests.client.conftest import at_real_servers
from tests.client.waiting import until_quiet


@pytest.mark.parametrize(
    ("path", "meant"),
    [("", "/name"), ("a", "/a"), ("/a/", "/a"), ("//a", "/a"), ("/a//b", "/a/b"), ("a/b/", "/a/b")],
)
async def test_a_path_that_others_may_write_otherwise_is_refused_here(zk, path, meant):
    """kazoo takes these for the path named, Java's client refuses them: nobody makes two znodes."""
    with pytest.raises(ValueError, match=f"no path: write '{meant}'"):
        await zk.get(path)
    with pytest.raises(ValueError, match=f"no path: write '{meant}'"):
        zk.lock(path)


async def test_a_null_reads_as_no_bytes_and_times_are_datetimes(fake, zk):
    await zk.create("/a")
    fake.tree.put("/a", None)
    data, stat = await zk.get("/a")
    seconds = fake.tree["/a"].ctime / 1000
    assert data == b""
    assert stat.ctime == datetime.datetime.fromtimestamp(seconds, datetime.UTC)


async def test_delete_recursive_takes_all_and_does_not_mind_nothing(fake, zk):
    await zk.put_many({f"/a/{name}/{number}": b"" for name in "bcd" for number in range(300)})
    for _ in range(3):
        fake.before(OpCode.DELETE, lambda: fake.tree.put("/a/b/late", b""))
    fake.drop_reply(OpCode.DELETE)
    for _ in range(2):
        await zk.delete("/a", recursive=True)
        assert fake.tree.names("/") == []


async def test_delete_recursive_does_not_mind_another_client_that_is_quicker(fake, zk):
    await zk.create("/a/b", makepath=True)
    fake.before(OpCode.GET_CHILDREN2, lambda: [fake.tree.delete(each) for each in ("/a/b", "/a")])
    await zk.delete("/a", recursive=True)
    assert "/a" not in fake.tree


@pytest.mark.parametrize("refusal", [client.ThrottledOp, client.NotReadOnly])
async def test_a_recipe_asks_again_when_a_server_refuses_for_the_moment(fake, zk, refusal):
    fake.refuse_next(OpCode.SYNC, refusal.code)
    await zk.barrier("/open").wait()
    assert fake.requests[OpCode.SYNC] == 2


async def test_of_many_znodes_each_is_put_that_can_be(fake, zk):
    await zk.create("/a", b"1")
    await zk.create("/mine", ephemeral=True)
    wanted = {"/a": b"2"} | {f"/b/{number % 7}/{number}": b"3" for number in range(600)}
    told = []
    fake.before(OpCode.CREATE2, fake.cut)
    with pytest.raises(client.NotAllPut, match=r"2 of 603 .* /large: ") as caught:
        await zk.put_many(
            {"/large": bytes(2**20), "/mine/x": b""} | wanted,
            progress=lambda done, total: told.append((done, total)),
        )
    assert list(caught.value.failures) == ["/large", "/mine/x"]
    assert isinstance(caught.value.failures["/mine/x"], client.NoChildrenForEphemerals)
    assert told == [(500, 603), (603, 603)]
    assert {path: (await zk.get(path)).data for path in wanted} == wanted
    async with zk.lock("/lock") as held:
        await held.client.put_many([("/a", b"4"), ("/c/d", b"5")])
    assert [(await zk.get(path)).data for path in ("/a", "/c/d")] == [b"4", b"5"]


@at_real_servers
async def test_a_chroot_is_put_before_every_path_and_taken_off_again(fake, zk):
    async with fake.connect("one:1/app/x") as inner:
        await inner.create("/", makepath=True)
        await inner.create("/e", ephemeral=True)
        assert fake.tree.names("/app/x") == ["e"]
        assert await inner.get_children("/") == ["e"]
        assert await inner.get_ephemerals() == ["/e"]
        assert await inner.get_all_children_number("/") == 1
        async with inner.transaction() as both:
            both.create("/s-", sequence=True)
            both.set_data("/", b"z")
        async with inner.batch() as batch:
            made = batch.create("/s-", sequence=True)
        assert both.results[0] == "/s-0000000001"
        assert made.result() == "/s-0000000002"
    assert (await zk.get("/app/x")).data == b"z"


# Several at once.
@at_real_servers
async def test_a_transaction_is_done_as_a_whole_or_not_at_all(fake, zk):
    both = zk.transaction()
    both.create("/a", b"1")
    both.create("/a/b", b"2")
    both.set_data("/a", b"3", 0)
    both.check("/a", 1)
    both.delete("/a/b")
    path, child, stat, checked, gone = await both.commit()
    assert (path, child, stat.version, checked, gone) == ("/a", "/a/b", 1, None, None)
    with pytest.raises(client.BadVersion) as caught:
        async with zk.transaction() as both:
            both.create("/b")
            both.set_data("/a", b"", 7)
            both.create("/c")
    assert "operation 2 of 3 (set_data /a)" in caught.value.__notes__[0]
    assert fake.tree.names("/") == ["a"]


@pytest.mark.parametrize("kind", ["transaction", "batch"])
async def test_what_is_left_by_an_error_is_not_sent(fake, zk, kind):
    with pytest.raises(KeyError):
        async with getattr(zk, kind)() as several:
            several.create("/b")
            raise KeyError
    assert fake.requests[OpCode.MULTI] + fake.requests[OpCode.CREATE] == 0


@at_real_servers
async def test_a_batch_gives_each_request_its_outcome_once_it_was_sent(zk):
    await zk.create("/a", b"1")
    async with zk.batch() as batch:
        data = batch.get("/a")
        with pytest.raises(RuntimeError, match="sent"):
            data.result()
        made = batch.create("/a/n-", b"", sequence=True)
        stat = batch.set("/a", b"2", 0)
        stale = batch.set("/a", b"3", 0)
        there, missing = batch.exists("/a"), batch.exists("/b")
        none = batch.get("/b")
        names = batch.get_children("/a")
        gone = batch.delete("/a/n-0000000000")
        large = batch.create("/large", bytes(2**20))  # cannot be sent: that is its outcome alone
    assert data.result().data == b"1"
    assert made.result() == "/a/n-0000000000"
    assert stat.result().version == there.result().version == 1
    assert missing.result() is None
    assert names.result() == ["n-0000000000"]
    assert gone.result() is None
    await batch.send()  # nothing is left
    for error, answer in ((client.BadVersion, stale), (client.NoNode, none), (ValueError, large)):
        with pytest.raises(error):
            answer.result()


async def test_failures_whose_answers_nobody_has_kept_are_told_in_the_log_alone(fake, zk, caplog):
    async with zk.batch() as batch:
        kept = batch.set("/none", b"")
        batch.exists("/none")
        batch.create("/made")
        for number in range(10):
            batch.set(f"/missing/{number}", b"x")
        batch.create("/made")
    assert "never read: 10 NoNode; first /missing/0" in caplog.text
    assert "/made" in fake.tree, "the others were carried out"
    with pytest.raises(client.NoNode, match="/none"):
        kept.result()
    fake.drop_reply(OpCode.SET_DATA)
    async with zk.batch() as batch:
        batch.set("/made", b"1")
    assert "1 OutcomeUnknown; first set /made" in caplog.text


async def test_reads_of_a_batch_are_repeated_and_lost_writes_are_unknown(fake, zk):
    await zk.create("/a", b"1")
    fake.drop_reply(OpCode.SET_DATA)
    async with zk.batch() as batch:
        before = batch.get("/a")
        lost = batch.set("/a", b"2")
        after = batch.get("/a")
    assert before.result().data == b"1"
    assert after.result().data == b"2"
    with pytest.raises(client.OutcomeUnknown, match=r"^set /a:"):
        lost.result()
    assert fake.tree["/a"].version == 1


@pytest.mark.parametrize("in_flight", [1000, 3])
async def test_a_batch_that_was_never_handed_over_is_sent_again_in_its_order(fake, in_flight):
    async def open_stream(host, port):
        streams.append(await fake.open_stream(host, port))
        return streams[-1]

    streams = []
    options = {"open_stream": open_stream, "in_flight": in_flight}
    async with fake.connect(**options) as zk, trio.open_nursery() as nursery:
        await zk.create("/a")
        streams[0].send_stream.send_all_hook = trio.sleep_forever  # the network takes no more
        nursery.start_soon(zk.exists, "/")  # fills the connection
        await until_quiet()
        batch = zk.batch()
        changed = [batch.set("/a", b"") for _ in range(5)]
        nursery.start_soon(batch.send)
        await until_quiet()
        fake.cut()
    assert [each.result().version for each in changed] == [1, 2, 3, 4, 5]


# Errors name the path that the caller gave, whatever chroot stands before it at the servers.
Use = Callable[[client.Client], Awaitable[object]]


@pytest.fixture
async def inner(fake, zk):
    """A client whose chroot is named like the beginning of other znodes, and of one below it."""
    for path in ("/app", "/application", "/app/app"):
        await zk.create(path)
    await zk.create("/app/mine", ephemeral=True)
    async with fake.connect("one:1/app") as below:
        yield below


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


async def test_errors_of_recipes_caches_and_snapshots_name_it_too(fake, inner, servers):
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
async def test_an_error_for_want_of_the_chroot_says_so(fake, zk, use, is_told):
    async with fake.connect("one:1/prod/billing") as below:
        with pytest.raises(client.NoNode) as caught:
            await use(below)
        notes = " ".join(getattr(caught.value, "__notes__", ()))
        assert ("the chroot /prod/billing is not there" in notes) is is_told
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
async def test_what_is_unknown_names_the_path_of_the_caller(fake, inner, loss, can_ask):
    opcode, use, path = loss
    fake.drop_reply(opcode)
    if not can_ask:
        fake.refuse_next(OpCode.SYNC, client.ThrottledOp.code)
    with pytest.raises(client.OutcomeUnknown) as caught:
        await use(inner)
    assert caught.value.path == path


# Arguments that cannot be meant.
async def bound_permissions(zk):
    async with zk.lock("/locks/x") as lock:
        await lock.client.set_acls("/locks", client.OPEN_ACL)


OF_NO_ROOT = ("counter", "value", "lock", "lead", "queue", "barrier")


async def in_batch(zk):
    async with zk.batch() as batch:
        batch.set("/a", "text")


@pytest.mark.parametrize(
    ("call", "right"),
    [
        (lambda zk: zk.create("/a", "text"), r"data must be bytes.*'text'.encode\(\)"),
        (lambda zk: zk.set("/a", {"a": 1}), "data must be bytes, not {'a': 1}: see zk.typed"),
        (in_batch, "data must be bytes"),
        (lambda zk: zk.lock("/a", "host 7").__aenter__(), "data must be bytes"),
        (lambda zk: zk.get(b"/a"), "path must be a text"),
        (lambda zk: zk.delete("/a", "3"), "version must be a whole number"),
        (lambda zk: zk.create("/a", acl="all"), "acl must be a list of client.Acl"),
        (lambda zk: zk.create("/a", acl=client.OPEN_ACL[0]), "acl must be a list of client.Acl"),
        (lambda zk: zk.create("/a", ttl="60"), "ttl must be a number"),
        (lambda zk: zk.create("/a", ttl=datetime.timedelta(1)), "ttl must be a number"),
        (lambda zk: zk.create("/a", ephemeral=True, ttl=1.0), "ephemeral"),
        (lambda zk: zk.create("/a", container=True, sequence=True), "number"),
        (lambda zk: zk.put_many(["/a"]), "znodes must be as"),
        (lambda zk: zk.value("/b").update(lambda _data: None), "change must return bytes"),
        (lambda zk: zk.fence("/b").admit("5"), "token must be a whole number"),
        (lambda zk: zk.semaphore("/a", 2.5).__aenter__(), "limit must be a whole number"),
        (lambda zk: zk.member("/a", name=5).__aenter__(), "5 is no name for a member"),
        (lambda zk: zk.discover("/a", "fast").__aenter__(), "strategy must be one of round_robin"),
        (lambda zk: zk.lease("/a", "60").__aenter__(), "seconds must be a number"),
        (lambda zk: zk.counter("/a").add("1"), "amount must be a whole number, not '1'"),
        (lambda zk: zk.counter("/a").set(1.5), "number must be a whole number, not 1.5"),
        (lambda zk: zk.counter("/a").add(1, guard="/a"), r"must be what held.guard\(\) returns"),
        (lambda zk: zk.transaction().add("/a"), r"must be what held.guard\(\) returns"),
        (lambda zk: zk.typed("/a", int).create("5"), "an object of int is needed, not '5'"),
        (lambda zk: zk.run_leader("/a", "called"), "work must be a function"),
        (lambda zk: zk.member("/a", check="called").__aenter__(), "check must be a function"),
        (lambda zk: client.connect("a", session="0x1").__aenter__(), r"zk.export_session\(\)"),
        (lambda zk: zk.lock("/a", prove="yes").__aenter__(), 'prove must be "sync" or "ping"'),
        (lambda zk: zk.lock_all("/a").__aenter__(), r"paths must be a list: \['/a'\]"),
        (bound_permissions, "guard"),  # no transaction can hold it
        (lambda zk: zk.lock_all(["/a", "/b", "/a"]), "twice"),
        (lambda zk: zk.member("/a", name="b/c"), "no name"),
        (lambda zk: zk.lease("/a", 0), "some seconds"),
        (lambda zk: zk.queue("/a", attempts=0), "attempts must be 1 at least"),
        (lambda zk: zk.queue("/a", bucket_entries=0), "bucket_entries must be 1 at least"),
        (lambda zk: zk.read_lock("/a", layout="zk"), "coord, curator, kazoo"),
        (lambda zk: zk.semaphore("/a", 0), "admits 0"),
        (lambda zk: zk.semaphore("/a", layout="curator"), "must be given"),
        (lambda zk: zk.semaphore("/a", 1, layout="zk"), "no semaphore"),
        (lambda zk: zk.semaphore("/", 1), "root"),
        (lambda zk: zk.lease("/", 1), "root"),
        *((lambda zk, use=use: getattr(zk, use)("/"), "root") for use in OF_NO_ROOT),
    ],
)
async def test_an_argument_that_cannot_be_is_named_with_what_would_be_right(zk, call, right):
    with pytest.raises(ValueError, match=right):
        await call(zk)
    assert await zk.exists("/a") is None
