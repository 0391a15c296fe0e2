"""Which arguments the client accepts, and what its errors say about invalid ones."""

import datetime
import pickle
from datetime import timedelta
from decimal import Decimal
from math import inf

import pytest
import trio

from coord import client
from coord.client import testing
from tests.client.conftest import at_real_servers
from tests.client.support.waiting import enter, told

HOLDS = {
    "lock": lambda zk, **how: zk.lock("/a", **how),
    "read_lock": lambda zk, **how: zk.read_lock("/a", **how),
    "write_lock": lambda zk, **how: zk.write_lock("/a", **how),
    "lock_all": lambda zk, **how: zk.lock_all(["/a", "/b"], **how),
    "lead": lambda zk, **how: zk.lead("/a", **how),
    "semaphore": lambda zk, **how: zk.semaphore("/a", 1, **how),
    "lease": lambda zk, **how: zk.lease("/a", 60, **how),
    "claim": lambda zk, **how: zk.queue("/all").claim(**how),
}


OF_NO_ROOT = ("counter", "value", "lock", "lead", "queue", "barrier")


@pytest.mark.parametrize("name", HOLDS)
async def test_a_timeout_limits_only_the_wait(fake, zk, name):
    hold, rival = HOLDS[name], {"read_lock": "write_lock", "claim": "lock"}.get(name, name)
    async with fake.connect() as other, HOLDS[rival](other):
        began = trio.current_time()
        with pytest.raises(trio.WouldBlock, match=r"timed out after 3 s: waited for .*/a"):
            await enter(hold(zk, timeout=3))
        assert trio.current_time() - began == pytest.approx(3, abs=0.5)
        with pytest.raises(TypeError, match="unexpected keyword argument 'wait'"):
            hold(zk, wait=False)
    if name == "claim":
        await zk.queue("/all").put(b"")
    async with hold(zk, timeout=timedelta(seconds=3)):
        await trio.sleep(5)  # the limit applies only to the wait, not to the body


async def test_any_kind_of_number_is_a_timeout(zk, other):
    async with other.read_lock("/a"):
        with pytest.raises(client.Taken, match=r"timed out after 2\.5 s"):
            await enter(zk.lock("/a", timeout=Decimal("2.5")))
        async with zk.read_lock("/a") as reading:
            with pytest.raises(client.Taken, match=r"timed out after 0\.5 s"):
                await enter(reading.upgrade(timeout=0.5))


FLAGS = {
    "create": "ephemeral sequence makepath include_data container idempotent marked",
    "delete": "recursive idempotent",
    "set": "idempotent",
    "put": "idempotent",
    "get_children": "include_data",
    "add_watch": "recursive",
    "events": "recursive fill",
}


@pytest.mark.parametrize("odd", ["false", "0", 30, 0.5])
async def test_a_number_or_a_text_that_is_no_flag_is_refused(zk, odd):
    await zk.create("/a/b", makepath="yes", ephemeral=1, sequence=0)
    for method, flags in FLAGS.items():
        for flag in flags.split():
            with pytest.raises(ValueError, match=f"{flag} must be True or False, not {odd!r}"):
                await getattr(zk, method)("/a", *[b""] * (method in ("set", "put")), **{flag: odd})
    for many in (zk.batch(), zk.transaction()):
        with pytest.raises(ValueError, match="ephemeral must be"):
            many.create("/c", ephemeral=odd)
    assert await zk.exists("/a/b")


@at_real_servers
async def test_a_refused_path_says_which_character_and_why(fake, zk):
    names = {"🚀": "U+1F680 ROCKET), which is beyond U+FFFF", "a\n": "U+000A), which is a control"}
    for name, why in {**names, "\uf8ff": "private-use", "..": "the name '..'"}.items():
        transaction = zk.transaction()
        transaction.create(f"/{name}")
        for call in (
            zk.create(f"/{name}"),
            zk.create(f"/{name}/a", makepath=True),
            zk.put(f"/{name}", b""),
            zk.get(f"/{name}"),
            enter(zk.lock(f"/{name}")),
            transaction.commit(),
        ):
            with pytest.raises((client.BadArguments, client.NoNode)) as caught:
                await call
            assert why in str(pickle.loads(pickle.dumps(caught.value)))
            assert caught.value.args[0].startswith(f"/{name}")


async def test_a_path_that_is_not_sent_says_why(zk):
    faults = {
        "a": "not begin with",
        "/a/": "ends with",
        "/a//b": "two slashes",
        "/\udce4": "U.DCE4",
    }
    for path, why in faults.items():
        with pytest.raises(ValueError, match=why):
            await zk.create(path)


@at_real_servers
@pytest.mark.parametrize("call", ["exists", "create", "ensure_path"])
async def test_an_identity_without_a_scheme_is_named_and_not_shown(fake, call, caplog):
    with pytest.raises(client.ZooKeeperError, match="COORD_AUTH=digest:USER:PASSWORD") as caught:
        async with fake.connect(auth="ann:hush") as zk:
            await getattr(zk, call)("/a")
    assert not {"ann", "hush"} & set((told(caught.value) + caplog.text).replace(":", " ").split())


async def test_a_flag_takes_true_in_any_case(zk):
    assert await zk.create("/a/b", makepath="TRUE") == "/a/b"


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda zk: zk.set_limit("/a", -1), "limit must be at least 0, not -1"),
        (lambda zk: zk.semaphore("/a", 0), "limit must be at least 1, not 0"),
        (lambda zk: zk.keep("/a", seconds=0), "above 0, not 0"),
        (lambda zk: zk.keep("/a", seconds=inf), "above 0, not inf"),
        (lambda zk: zk.put_many(5), "znodes must map paths to data"),
        (lambda zk: zk.put_many([("/a", b"1", 0)]), "znodes must map paths to data"),
        (lambda zk: zk.add_auth("sasl", "ann:secret"), r"to connect\(\)"),
        (
            lambda _: client.ClientConfig("a", tls="yes"),
            "tls: .*must be true, false or .* not 'yes'",
        ),
    ],
)
async def test_an_invalid_argument_is_named_and_nothing_is_written(fake, zk, call, message):
    with pytest.raises(ValueError, match=message):
        await call(zk)
    assert fake.tree.names("/") == []


async def test_the_invalid_argument_of_a_transaction_is_named(zk):
    with pytest.raises(ValueError, match=r"write text\.encode\(\)"):
        async with zk.transaction() as both:
            both.check("/")
            both.create("/a", "text")


@pytest.mark.parametrize(
    ("path", "meant"),
    [("", "/name"), ("a", "/a"), ("/a/", "/a"), ("//a", "/a"), ("/a//b", "/a/b"), ("a/b/", "/a/b")],
)
async def test_a_path_that_is_not_canonical_is_refused(zk, path, meant):
    """A path such as "a" or "/a//b" is refused, and the error suggests the canonical path.

    kazoo takes it for the canonical path, and Java's client refuses it. So none of the three
    clients makes two znodes out of two spellings.
    """
    with pytest.raises(ValueError, match=f": write '{meant}'"):
        await zk.get(path)
    with pytest.raises(ValueError, match=f": write '{meant}'"):
        zk.lock(path)


# Arguments of the wrong type or value.
async def bound_permissions(zk):
    async with zk.lock("/locks/x") as lock:
        await lock.client.set_acls("/locks", client.OPEN_ACL)


async def in_batch(zk):
    async with zk.batch() as batch:
        batch.set("/a", "text")


@pytest.mark.parametrize(
    ("call", "right"),
    [
        (lambda zk: zk.create("/a", "text"), r"data must be bytes.*text.encode\(\)"),
        (lambda zk: zk.set("/a", {"a": 1}), "data must be bytes, not dict: .*zk.typed"),
        (in_batch, "data must be bytes"),
        (lambda zk: zk.lock("/a", "host 7").__aenter__(), "data must be bytes"),
        (lambda zk: zk.get(b"/a"), "path must be a string"),
        (lambda zk: zk.delete("/a", "3"), "version must be a whole number"),
        (lambda zk: zk.create("/a", acl="all"), "acl must be a list of client.Acl"),
        (lambda zk: zk.create("/a", acl=client.OPEN_ACL[0]), "acl must be a list of client.Acl"),
        (lambda zk: zk.create("/a", ttl="60"), "ttl must be a number"),
        (lambda zk: zk.create("/a", ephemeral=True, ttl=1.0), "ephemeral"),
        (lambda zk: zk.create("/a", container=True, sequence=True), "cannot be combined"),
        (lambda zk: zk.put_many(["/a"]), "znodes must map paths to data"),
        (lambda zk: zk.value("/b").update(lambda _data: None), "must return the new bytes"),
        (lambda zk: zk.fence("/b").admit("5"), "token must be a whole number"),
        (lambda zk: zk.semaphore("/a", 2.5).__aenter__(), "limit must be a whole number"),
        (
            lambda zk: zk.member("/a", name=5).__aenter__(),
            "name must be a string without slashes, not 5",
        ),
        (lambda zk: zk.discover("/a", "fast").__aenter__(), "strategy must be one of round_robin"),
        (lambda zk: zk.lease("/a", "60").__aenter__(), "seconds must be a number"),
        (lambda zk: zk.counter("/a").add("1"), "amount must be a whole number, not '1'"),
        (lambda zk: zk.counter("/a").set(1.5), "number must be a whole number, not 1.5"),
        (lambda zk: zk.counter("/a").add(1, guard="/a"), r"must be the result of held.guard\(\)"),
        (lambda zk: zk.transaction().add("/a"), r"must be the result of held.guard\(\)"),
        (lambda zk: zk.typed("/a", int).create("5"), "must be an instance of int, not '5'"),
        (lambda zk: zk.run_leader("/a", "called"), "work must be a function"),
        (lambda zk: zk.member("/a", check="called").__aenter__(), "check must be a function"),
        (lambda zk: client.connect("a", session="0x1").__aenter__(), r"zk.export_session\(\)"),
        (lambda zk: zk.lock("/a", prove="yes").__aenter__(), 'prove must be "sync" or "ping"'),
        (lambda zk: zk.lock_all("/a").__aenter__(), r"not one string: write \['/a'\]"),
        (bound_permissions, "cannot send set_acl"),  # a transaction cannot contain it
        (lambda zk: zk.lock_all(["/a", "/b", "/a"]), "only once"),
        (lambda zk: zk.member("/a", name="b/c"), "without slashes"),
        (lambda zk: zk.lease("/a", 0), "above 0"),
        (lambda zk: zk.queue("/a", attempts=0), "attempts must be at least 1"),
        (lambda zk: zk.queue("/a", bucket_entries=0), "bucket_entries must be at least 1"),
        (lambda zk: zk.read_lock("/a", layout="zk"), "coord, curator, kazoo"),
        (lambda zk: zk.semaphore("/a", 0), "limit must be at least 1, not 0"),
        (lambda zk: zk.semaphore("/a", layout="curator"), "must be given"),
        (lambda zk: zk.semaphore("/a", 1, layout="zk"), "for this semaphore, not"),
        (lambda zk: zk.semaphore("/", 1), "root"),
        (lambda zk: zk.lease("/", 1), "root"),
        *((lambda zk, use=use: getattr(zk, use)("/"), "root") for use in OF_NO_ROOT),
    ],
)
async def test_an_invalid_argument_is_named_with_what_is_allowed(zk, call, right):
    with pytest.raises(ValueError, match=right):
        await call(zk)
    assert await zk.exists("/a") is None


async def test_a_duration_may_be_a_timedelta(autojump_clock):
    minute = datetime.timedelta(minutes=1)
    async with testing.ensemble(1) as servers, servers.connect(session_timeout=minute / 4) as zk:
        assert zk.session.timeout == 15
        ticket = await zk.reserve("/reserved", 2 * minute)
        async with zk.reservation("/reserved", ticket.id, takeover=minute) as held:
            assert held.seconds == 120
            assert 50 < held.seconds_left() < 60
        async with zk.lease("/leased", minute) as lease, zk.keep("/kept", b"", minute) as kept:
            assert (lease.seconds, kept.seconds) == (60, 60)
        async with zk.member("/group", check=lambda: None, check_seconds=minute):
            pass
        async with zk.discover("/group", eject_seconds=minute):
            pass
        await zk.create("/timed", ttl=minute)
        await trio.sleep(50)
        assert await zk.exists("/timed")
        await trio.sleep(80)
        assert not await zk.exists("/timed")
    assert client.Backoff(minute, 2 * minute) == client.Backoff(60, 120)


@pytest.mark.parametrize("odd", ["yaml", None, pickle])
async def test_a_formats_name_or_module_is_no_codec(zk, odd):
    for method in (zk.config, zk.typed):
        with pytest.raises(ValueError, match=r"codec must be .*client\.YAML"):
            method("/a", dict, codec=odd)


@pytest.mark.parametrize("odd", [True, False, 5, client.Backoff])
async def test_a_leaders_restart_must_be_a_backoff(zk, odd):
    async def work(_term):
        pass

    with pytest.raises(ValueError, match=r"restart must be a client\.Backoff\(\) or None"):
        await zk.run_leader("/a", work, restart=odd)
    assert not await zk.exists("/a")
