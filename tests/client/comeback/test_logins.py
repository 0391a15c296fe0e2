"""What a client does when its login is refused, also after `add_auth` has replaced a password.

The tests check what becomes of its session, and when the client tries again.
"""

from itertools import pairwise

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode, UserAction
from coord.client._session.abilities import VISIT_FAILURES, visit
from coord.core.state.passwords import digest_id
from tests.client.comeback.mistakes import SHOP, change_user, dropped_password

with_three = pytest.mark.parametrize("servers", [3], indirect=True)


def refuse_logins(servers, zk, count):
    """Disconnect `zk`, and refuse its next `count` logins.

    Unlike dropping its password, this does not make the servers refuse to resume its session.
    """
    for _ in range(count):
        servers._plan("refuse", zk, OpCode.AUTH, client.AuthFailed.code)
    servers.disconnect(zk)


@pytest.mark.parametrize("auth", [SHOP, ["anonymous:", *SHOP]], ids=["digest", "handshake"])
async def test_the_session_of_a_refused_holder_is_neither_closed_nor_resumed(servers, root, auth):
    async with servers.connect(auth=auth, session_timeout=30, release_on_crash=True) as zk:
        with pytest.raises(client.LockLost, match="login was refused"), trio.fail_after(2):
            async with zk.lock("/shop/job"):
                refuse_logins(servers, zk, 1)
                await trio.sleep_forever()
        lost_at = trio.current_time()
        async with root.lock("/shop/job", timeout=35):
            assert trio.current_time() - lost_at >= 30
        await zk.sync()


@pytest.mark.parametrize("auth", [SHOP, ["anonymous:", *SHOP]], ids=["digest", "handshake"])
async def test_the_list_of_servers_knows_of_a_refused_login(servers, root, auth):
    """The client's list of servers sets `refuse_login` after a server has refused its login.

    That flag selects the advice in the log, and stops the client from trying read-only mode.
    """
    async with servers.connect(auth=auth) as zk:
        await zk.sync()
        refuse_logins(servers, zk, 1)
        await trio.sleep(2)
        assert zk._calls.loop.servers.refuse_login


async def test_a_close_during_a_refusal_is_quick_and_leaves_the_session_to_expire(servers, root):
    async with servers.connect(auth=SHOP) as zk:
        await zk.create("/shop/mine", ephemeral=True)
        refuse_logins(servers, zk, 1)
        await trio.sleep(2)
        began = trio.current_time()
    assert trio.current_time() == began
    assert await root.exists("/shop/mine")


@with_three
async def test_each_try_asks_every_server_once_after_5_to_20_seconds(servers, root, caplog):
    dials = []

    async def open_stream(host, port):
        dials.append((trio.current_time(), port))
        return await servers.open_stream(host, port)

    options = {"open_stream": open_stream, "read_only": True, "session_timeout": 4}
    async with servers.connect(auth=SHOP, **options) as zk:
        await zk.sync()
        async with dropped_password(servers, root):
            await trio.sleep(4)
            dials.clear()
            for _ in range(90):
                with pytest.raises(client.AuthFailed):
                    await zk.sync()
                await trio.sleep(1)
            assert "password of shop is wrong" in str(zk.standing)
        tries = [dials[first : first + 3] for first in range(0, len(dials) - 2, 3)]
        await trio.sleep(22)
        await zk.sync()  # although the servers delay its login by a quarter of its session timeout
    assert len(tries) >= 3
    assert all({port for _, port in each} == {1, 2, 3} for each in tries)
    assert all(5 <= later[0][0] - earlier[-1][0] <= 21 for earlier, later in pairwise(tries))
    assert caplog.text.count("restore this login") == 1


@with_three
async def test_one_try_finds_the_only_server_that_accepts_the_login(servers, root):
    async with servers.connect(auth=SHOP) as zk:
        await zk.sync()
        refuse_logins(servers, zk, 3)
        await trio.sleep(21)
        await zk.sync()


@pytest.mark.parametrize("when_away", ["wait", "fail"])
async def test_a_shared_client_tries_at_its_next_use_but_only_once_a_second(
    servers, root, skip, autojump_clock, when_away
):
    def call_often():
        for _ in range(5):
            with pytest.raises(client.AuthFailed):
                zk.sync()

    zk = client.blocking.shared(servers.hosts, auth=SHOP, when_away=when_away)
    await trio.to_thread.run_sync(zk.sync)
    autojump_clock.rate = 0
    refuse_logins(servers, zk._target, 2)
    await skip(2)
    await trio.to_thread.run_sync(call_often)
    await skip(1)
    await trio.to_thread.run_sync(zk.sync)


@pytest.fixture
async def added(servers, skip):
    """A shared client that has logged in by `add_auth`."""
    zk = client.blocking.shared(servers.hosts)
    await trio.to_thread.run_sync(zk.add_auth, "digest", "shop:hush")
    return zk


async def test_a_shared_client_comes_back_with_the_login_of_add_auth(servers, root, skip, added):
    async with dropped_password(servers, root):
        await skip(3)
        with pytest.raises(client.AuthFailed):
            await trio.to_thread.run_sync(added.put, "/shop/x", b"")
    await skip(23)
    await trio.to_thread.run_sync(added.put, "/shop/x", b"")


async def test_add_auth_replaces_its_earlier_logins_during_a_refusal(servers, root, skip, added):
    async with dropped_password(servers, root):
        await skip(3)
        with pytest.raises(client.AuthFailed):
            await trio.to_thread.run_sync(added.put, "/shop/x", b"")
        await trio.to_thread.run_sync(added.add_auth, "digest", "shop:new")
        await trio.to_thread.run_sync(added.put, "/shop/x", b"")


@pytest.mark.parametrize("servers", [1, 3], indirect=True)
@pytest.mark.parametrize("fate", ["refuse", "ignore"])
async def test_add_auth_outlasts_a_try_with_the_old_password_that_is_under_way(servers, root, fate):
    async with servers.connect() as zk:
        await zk.add_auth("digest", "shop:hush")
        async with dropped_password(servers, root):
            await trio.sleep(3)
            with pytest.raises(client.AuthFailed):
                await zk.sync()
            sent = servers._plan(fate, zk, OpCode.AUTH, client.AuthFailed.code)
            await sent.wait()
            await zk.add_auth("digest", "shop:new")
            await zk.put("/shop/x", b"")


async def test_a_restored_password_waits_only_once(servers, root):
    async def seconds_to_log_in():
        began = trio.current_time()
        async with servers.connect(auth=SHOP) as zk:
            await zk.sync()
            return round(trio.current_time() - began)

    async with dropped_password(servers, root):
        with pytest.raises(client.AuthFailed):
            await seconds_to_log_in()
    assert [await seconds_to_log_in() for _ in range(2)] == [1, 0]


async def change_password(root, zk, password):
    await change_user(root, UserAction.ADD_PASSWORD, password=password)
    await zk.add_auth("digest", f"shop:{password}")
    await change_user(root, UserAction.DROP_OLD_PASSWORDS)


@pytest.mark.parametrize("auth", [[], SHOP], ids=["added", "configured"])
@pytest.mark.parametrize("passwords", ["new", "a b c d e f g h", "new hush"])
async def test_replaced_passwords_cost_one_reconnect_and_no_lock(
    servers, root, auth, passwords, caplog
):
    caplog.set_level("INFO")
    async with servers.connect(auth=auth, release_on_crash=True) as zk:
        if not auth:
            await zk.add_auth("digest", "shop:hush")
        async with zk.lock("/shop/job") as held:
            for each in passwords.split():
                await change_password(root, zk, each)
            servers.disconnect(zk)
            await trio.sleep(30)
            held.check()
    assert caplog.text.count("a password that add_auth has replaced") == 1


async def test_a_waiting_write_runs_once_behind_a_replaced_password(servers, root):
    async with servers.connect(auth=SHOP) as zk:
        await zk.ensure_path("/shop")
        await change_password(root, zk, "new")
        with pytest.raises(client.AuthFailed):  # so that the next refusal takes a while
            async with servers.connect(auth=SHOP) as outdated:
                await outdated.sync()
        servers.disconnect(zk)
        await zk.session.detached.wait()
        await zk.create("/shop/order-", sequence=True)
        assert len(await zk.get_children("/shop")) == 1


async def test_a_replaced_password_that_is_not_refused_still_matches_its_acl(servers, root):
    async with servers.connect(auth=[*SHOP, "digest:ann:old"]) as zk:
        acl = [client.Acl(client.Permission.ALL, client.Id("digest", digest_id(b"ann:old")))]
        await zk.ensure_path("/shop")
        await zk.create("/shop/anns", acl=acl)
        await zk.add_auth("digest", "ann:new")
        await change_password(root, zk, "new")
        servers.disconnect(zk)
        with trio.fail_after(5):
            await zk.get("/shop/anns")


async def test_a_session_that_has_sent_both_passwords_again_outlives_the_old_one(servers, root):
    async with servers.connect(auth=SHOP) as zk, zk.lock("/shop/job") as held:
        await change_user(root, UserAction.ADD_PASSWORD, password="new")
        await zk.add_auth("digest", "shop:new")
        servers.disconnect(zk)
        await trio.sleep(2)
        await change_user(root, UserAction.DROP_OLD_PASSWORDS)
        await trio.sleep(10)
        held.check()


async def test_a_replaced_password_does_not_prolong_the_refusal_of_another_login(servers, root):
    async with servers.connect(auth=["digest:ann:secret", *SHOP]) as zk:
        await change_password(root, zk, "new")
        refuse_logins(servers, zk, 1)
        await trio.sleep(45)
        await zk.put("/shop/x", b"")


async def test_a_replaced_password_fails_only_one_visit_to_a_server(servers, root):
    async with servers.connect(auth=SHOP) as zk:
        await change_password(root, zk, "new")
        loop = zk._calls.loop
        with pytest.raises(VISIT_FAILURES):
            async with visit(loop, loop.servers.reached):
                pass
        async with visit(loop, loop.servers.reached) as server:
            assert await server.zxid()


async def test_the_last_password_is_not_forgotten_until_add_auth_gives_another(servers, root):
    async with servers.connect(auth=SHOP) as zk:
        await change_password(root, zk, "second")
        async with dropped_password(servers, root):
            await trio.sleep(30)
            with pytest.raises(client.AuthFailed):
                await zk.sync()
            await zk.add_auth("digest", "shop:new")
            await zk.put("/shop/x", b"")


async def test_a_client_still_follows_the_members_after_a_refusal(servers, root):
    async with servers.connect(auth=SHOP, follow_members=True) as zk:
        await zk.sync()
        refuse_logins(servers, zk, 1)
        await trio.sleep(2)
        servers.requests.clear()
        await trio.sleep(20)
        assert servers.requests[OpCode.GET_DATA] == 1
