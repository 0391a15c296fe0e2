"""The errors that a program gets when a grant is missing or revoked."""

import re
from contextlib import nullcontext

import pytest
import trio

from coord.base.wire.errors import SessionClosedRequireSaslAuth
from coord.base.wire.numbers import OpCode, UserAction
from coord.base.wire.requests import ChangeUserRequest
from coord.cli.ensemble.reconfiguration import ReconfigClient
from coord.cli.ensemble.user_requests import UsersClient
from coord.cli.locks.report import LockReport
from coord.cli.server_errors import refusal_text
from coord.cli.shell.output import Output
from coord.client import Acl, AuthFailed, Id, LockLost, NoAuth, Permission, testing
from coord.core.state.passwords import SALT_BYTES, proof_of, salted
from tests.cli.in_memory import SUPER
from tests.support.super_user import with_super_user

__all__ = ["with_super_user"]

SHOP = ["digest:shop:hush"]
TIMEOUT_S = 10


async def change(root, action, name="shop", *, read="", write="", password=""):
    hashed = salted(proof_of(f"{name}:{password}".encode()), bytes(SALT_BYTES))
    request = ChangeUserRequest(action, name, hashed, read, write)
    await UsersClient(ReconfigClient(root)).change(request)


@pytest.fixture
async def servers(with_super_user, autojump_clock):
    async with testing.ensemble(3) as made:
        yield made


@pytest.fixture
async def root(servers):
    """A super user's client. Grants are enforced, and the user shop may write /teams/shop."""
    async with servers.connect(auth=SUPER) as zk:
        await change(zk, UserAction.ADD, write="/teams/shop", password="hush")
        await zk.create("/teams/pay/it's", b"{}", makepath=True)
        await ReconfigClient(zk).change("access=closed")
        yield zk


async def entered(block):
    async with block:
        pass


async def in_transaction(zk, path):
    transaction = zk.transaction()
    transaction.set_data("/shop", b"")
    transaction.set_data(path, b"")
    await transaction.commit()


async def in_batch(zk, path):
    async with zk.batch() as batch:
        answers = [batch.get(path), *(batch.get("/shop") for _ in range(50))]
    answers[0].result()


async def in_snapshot(zk, path):
    snapshot = zk.snapshot()
    snapshot.get(path)
    if isinstance(found := (await snapshot.read())[0], Exception):
        raise found


async def in_hold(zk, path):
    async with zk.lock("/shop/lock") as held:
        await held.client.set(path, b"")


async def configured(zk, path):
    async with zk.config(path, dict) as config:
        await config.ready()


WORK = {
    "get": lambda zk, path: zk.get(path),
    "synced get": lambda zk, path: zk.get(path, sync=True),
    "exists": lambda zk, path: zk.exists(path),
    "set": lambda zk, path: zk.set(path, b""),
    "put": lambda zk, path: zk.put(f"{path}/a/b", b""),
    "create": lambda zk, path: zk.create(f"{path}/a", b"1"),
    "sequence": lambda zk, path: zk.create(f"{path}/a", sequence=True, ephemeral=True),
    "delete": lambda zk, path: zk.delete(path, recursive=True),
    "transaction": in_transaction,
    "batch": in_batch,
    "snapshot": in_snapshot,
    "hold": in_hold,
    "config": configured,
    "watch": lambda zk, path: anext(zk.watch(path)),
    "tree": lambda zk, path: anext(zk.watch_tree(path)),
    "members": lambda zk, path: anext(zk.members(path)),
    "observe": lambda zk, path: anext(zk.observe(path)),
    "cache": lambda zk, path: entered(zk.cache(path)),
    "lock": lambda zk, path: entered(zk.lock(path)),
    "zk's lock": lambda zk, path: entered(zk.lock(path, layout="zk")),
    "lead": lambda zk, path: entered(zk.lead(path)),
    "semaphore": lambda zk, path: entered(zk.semaphore(f"{path}/s", 2)),
    "lease": lambda zk, path: entered(zk.lease(f"{path}/lease", 10)),
    "member": lambda zk, path: entered(zk.member(path)),
    "keep": lambda zk, path: entered(zk.keep(f"{path}/k", b"1")),
    "barrier": lambda zk, path: entered(zk.double_barrier(path, 1)),
    "queue": lambda zk, path: zk.queue(path).put(b""),
    "counter": lambda zk, path: zk.counter(f"{path}/n").add(1),
    "reserve": lambda zk, path: zk.reserve(f"{path}/a/b", 5),
}
LOCKS = ("lock", "zk's lock", "lead", "semaphore", "lease", "reserve")


@pytest.mark.parametrize("work", WORK)
async def test_no_auth_names_the_missing_right_but_suggests_no_grant_command(
    servers, root, work, caplog
):
    async with servers.connect(chroot="/teams", auth=SHOP) as zk:
        with pytest.raises(NoAuth) as refused:
            await WORK[work](zk, "/pay/it's")
        said = str(refused.value)
        assert not re.search("hush|coord user|[Ll]og in", said)
        right = re.search("shop may not (read|write) /teams/pay/it's", said)[1]
        assert right == "read" or work not in ("observe", "members", "config")
        await change(root, UserAction.GRANT, **{right: "/teams/pay/it's"})
        await zk.sync()
        await WORK[work](zk, "/pay/it's")
    assert "stays behind" not in caplog.text


@pytest.mark.parametrize("work", LOCKS)
@pytest.mark.parametrize("auth", [[], SHOP])
async def test_a_lock_rejected_by_an_acl_logs_no_warning_about_a_leftover_znode(
    servers, work, auth, caplog
):
    async with servers.connect(auth=auth) as zk:
        await zk.create("/a", acl=[Acl(Permission.ADMIN, Id("world", "anyone"))])
        with pytest.raises(NoAuth) as refused:
            await WORK[work](zk, "/a")
    assert ("To log in" in refusal_text(refused.value, "/a")) == (not auth)
    assert "stays behind" not in caplog.text


@pytest.mark.parametrize("work", WORK)
async def test_a_client_that_require_auth_refuses_is_told_how_to_log_in(servers, work, caplog):
    for number in (1, 2, 3):
        servers._running(number).replica.clients.require_auth = frozenset({"digest"})
    async with servers.connect() as zk:
        with trio.fail_after(60), pytest.raises(SessionClosedRequireSaslAuth, match="COORD_AUTH="):
            await WORK[work](zk, "/a")
    assert "stays behind" not in caplog.text


@pytest.mark.parametrize("run", [LockReport.show, LockReport.follow])
async def test_coord_locks_suggests_naming_a_path_if_the_user_may_not_read_the_root(
    servers, root, run
):
    refused = pytest.RaisesExc(NoAuth, match="Name a path .* `coord locks /shop`$")
    async with servers.connect(auth=SHOP) as zk:
        with pytest.RaisesGroup(refused, allow_unwrapped=True):
            await run(LockReport("/", Output(as_json=False, colours=False)), zk)


async def test_no_auth_mentions_grants_only_when_they_are_enforced(servers, root):
    await ReconfigClient(root).change("access=warn")
    await root.set_acls("/teams/shop", [Acl(Permission.READ, Id("world", "anyone"))])
    async with servers.connect(auth=SHOP) as zk:
        with pytest.raises(NoAuth, match=r"^/teams/shop$"):
            await zk.set("/teams/shop", b"")
        await ReconfigClient(root).change("access=closed")
        with pytest.raises(NoAuth, match="lacks a grant, or an ACL forbids it"):
            await zk.set("/teams/shop", b"")


@pytest.mark.parametrize("auth", [[], ["digest:hush"]])
async def test_no_auth_advises_a_client_without_a_user_name_to_log_in(servers, root, auth):
    async with servers.connect(auth=auth) as zk:
        with pytest.raises(NoAuth, match=r"Log in with COORD_AUTH=digest:USER:PASSWORD$") as told:
            await zk.get("/teams/shop")
    assert "hush" not in str(told.value)


async def test_replies_after_a_no_auth_keep_their_order(servers, root):
    async with servers.connect(auth=SHOP) as zk:
        servers.drop_next_reply(zk, OpCode.EXISTS)
        async with zk.batch() as batch:
            refused = batch.get("/teams/pay")
            written = batch.set("/teams/shop", b"1")
            read = batch.get("/teams/shop")
    with pytest.raises(NoAuth, match="shop may not read /teams/pay"):
        refused.result()
    assert read.result().stat == written.result()


async def test_the_error_for_a_wrong_password_names_the_user_but_not_the_password(servers, root):
    with pytest.raises(AuthFailed, match="the password of shop is wrong") as told:
        async with servers.connect(auth=["digest:shop:guess"]) as zk:
            await zk.get("/teams/shop")
    assert "guess" not in str(told.value)


async def followed(states):
    async for _ in states:
        pass


async def stayed(block):
    async with block:
        await trio.sleep_forever()


async def followed_config(zk):
    async with zk.config("/teams/shop", dict) as config:
        await followed(config)


FOLLOW = {
    "watch": lambda zk: followed(zk.watch("/teams/shop")),
    "children": lambda zk: followed(zk.watch_children("/teams/shop")),
    "tree": lambda zk: followed(zk.watch_tree("/teams/shop")),
    "events": lambda zk: followed(zk.events("/teams/shop", recursive=True)),
    "changes": lambda zk: followed(zk.changes("/teams/shop")),
    "members": lambda zk: followed(zk.members("/teams/shop")),
    "observe": lambda zk: followed(zk.observe("/teams/shop")),
    "config": followed_config,
    "cache": lambda zk: stayed(zk.cache("/teams/shop")),
    "discover": lambda zk: stayed(zk.discover("/teams/shop")),
    "member": lambda zk: stayed(zk.member("/teams/shop")),
    "keep": lambda zk: stayed(zk.keep("/teams/shop/k", b"", 5)),
    "lock": lambda zk: stayed(zk.lock("/teams/shop")),
    "lease": lambda zk: stayed(zk.lease("/teams/shop", 5)),
    "claim": lambda zk: stayed(zk.queue("/teams/shop").claim()),
    "barrier": lambda zk: stayed(zk.double_barrier("/teams/shop", 2)),
    "leader": lambda zk: zk.run_leader("/teams/shop", lambda _term: stayed(nullcontext())),
}


async def revoke(root):
    await change(root, UserAction.REVOKE, write="/teams/shop")


async def remove(root):
    await change(root, UserAction.REMOVE)


async def drop_password(root):
    await change(root, UserAction.ADD_PASSWORD, password="new")
    await change(root, UserAction.DROP_OLD_PASSWORDS)


@pytest.mark.parametrize("take", [revoke, remove, drop_password])
@pytest.mark.parametrize("follow", FOLLOW)
async def test_watches_and_locks_end_with_an_error_when_their_access_is_revoked(
    servers, root, nursery, follow, take
):
    async def later():
        await trio.sleep(3)
        servers.requests.clear()
        await take(root)

    await root.set("/teams/shop", b"" if follow == "lease" else b"{}")
    ends = (LockLost,) if follow in ("lock", "lease") else (NoAuth, AuthFailed)
    async with servers.connect(auth=SHOP, session_timeout=TIMEOUT_S) as zk:
        nursery.start_soon(later)
        with trio.fail_after(3 * TIMEOUT_S), pytest.raises(ends):
            await FOLLOW[follow](zk)
    assert servers.requests.total() < 100


async def test_the_anonymous_scheme_drops_the_ip_identity_on_every_connection(servers, root):
    address = dict(await root.who_am_i())["ip"]
    await root.create("/teams/shop/a", acl=[Acl(Permission.ALL, Id("ip", f"{address}/0"))])
    async with servers.connect(auth=SHOP) as zk:
        await zk.get("/teams/shop/a", sync=True)
        with pytest.raises(ValueError, match="must begin a connection"):
            await zk.add_auth("anonymous", b"")
    async with servers.connect(auth=[*SHOP, "anonymous:"]) as zk:
        for _ in range(2):
            with pytest.raises(NoAuth):
                await zk.get("/teams/shop/a")
            assert [*dict(await zk.who_am_i())] == ["anonymous", "digest"]
            servers.disconnect(zk)


async def test_a_super_user_login_still_works_after_the_anonymous_scheme(servers, root):
    async with servers.connect(auth=["anonymous:", *SUPER]) as zk, zk.lock("/teams/pay/l"):
        session = zk.session.id
        await change(root, UserAction.REVOKE, write="/teams/shop")
        await trio.sleep(2 * TIMEOUT_S)
        assert zk.session.id == session


async def test_connect_fails_if_the_server_lacks_the_anonymous_scheme(servers, monkeypatch):
    monkeypatch.setattr("coord.core.operations.acls.ANONYMOUS", "unknown to ZooKeeper")
    with pytest.raises(AuthFailed, match="connect to replicas of coord"):
        await entered(servers.connect(auth=["anonymous:"]))


async def test_revoking_a_grant_stops_renewals_but_the_reservation_lasts_its_ttl(servers, root):
    async with servers.connect(auth=SHOP) as zk:
        with pytest.raises(NoAuth, match="grant"):
            await zk.reserve("/teams/pay/job", 60)
        ticket = await zk.reserve("/teams/shop/a/job", 60)
        with pytest.raises(LockLost, match="cannot be renewed"):
            async with zk.reservation(ticket.path, ticket.id):
                await change(root, UserAction.REVOKE, write="/teams/shop")
                await trio.sleep_forever()
    assert (await root.describe_lock(ticket.path)).holders[0].seconds_left > 40


async def test_a_removed_users_reservation_lasts_its_time_and_no_longer(servers, root):
    async with servers.connect(auth=SHOP) as zk:
        began = trio.current_time()
        await zk.reserve("/teams/shop/l", 60)
    await change(root, UserAction.REMOVE)
    async with root.lock("/teams/shop/l"):
        assert 60 <= trio.current_time() - began < 65
