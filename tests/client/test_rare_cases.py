"""Bounds and rare branches of the client, below its recipes."""

import logging
import os
import threading
from contextvars import Context
from datetime import timedelta
from logging.handlers import BufferingHandler
from types import SimpleNamespace
from uuid import UUID

import pytest
import trio
import trio.testing

from coord import client, jute
from coord.client.administration import backup_pieces
from coord.client.askers import PARENTS, PARENTS_MAX, note_parent
from coord.client.calls import OPEN_ACL, ms_of_ttl
from coord.client.client import running
from coord.client.connection import XID_MAX, Pending, SessionConnection, log_in
from coord.client.ending import ProcessClients
from coord.client.errors import ReplyLost, refusal
from coord.client.logs import LibraryLog
from coord.client.parallel import for_each
from coord.client.recipes.lines import Lines
from coord.client.servers import ATTEMPT_SECONDS, ServerList, await_names
from coord.client.session import Proofs, Watchdog
from coord.client.shared import _Lasting
from coord.client.standstill import Lookout
from coord.client.watch_registry import EventQueue, WatchRegistry, WatchSet
from coord.client.watches import Iteration
from coord.client.znodes import new_marker, writing
from coord.wire.connection import Reply
from coord.wire.digest_md5 import REALM
from coord.wire.numbers import OpCode, WatcherType
from coord.wire.requests import BackupReply, SaslReply, SyncRequest
from tests.client.fake import FakeConnection
from tests.client.waiting import is_waited_for, leave, says_nothing, until_quiet


def another_session():
    return client.ExportedSession(1, bytes(16), 10, 0).resumable()


def test_a_late_reply_does_not_move_the_proof_back():
    proofs = Proofs(10, heard=7, ordered=7)
    proofs.add(5, ordered=True)
    assert (proofs.latest("ping"), proofs.latest("sync")) == (7, 7)


def test_the_first_reason_for_the_end_of_a_session_stays():
    session = another_session()
    session.end("expired")
    session.end("closed")
    assert session.ended == "expired"


async def test_a_hold_is_lost_at_once_if_its_session_has_just_ended():
    class ListedLosses(list):
        lose = list.append

    session, hold = another_session(), ListedLosses()
    session.end("expired")
    Watchdog(trio.current_time).hold(hold, session)
    assert (hold, session.holds) == (["expired"], set())


async def test_a_lock_of_a_later_session_is_lost_in_time_too(fake, zk):
    for _ in range(2):
        with pytest.raises(client.LockLost, match="no server proved in time"):
            async with zk.lock("/x"):
                leave(fake, 2 * zk.session.timeout)
                await trio.sleep(zk.session.timeout)
                pytest.fail("the session has expired, and the body goes on")


async def test_a_request_of_an_ended_session_leaves_its_room_to_the_next(fake):
    async def pinned():
        with pytest.raises(client.SessionChanged):
            await zk._calls.sync(session)

    session = another_session()
    async with fake.connect(in_flight=1) as zk, trio.open_nursery() as nursery:
        nursery.start_soon(pinned)
        await until_quiet()
        session.end("expired")
        zk._calls.loop.post(OpCode.SYNC, SyncRequest("/"))
        with trio.fail_after(0.5):
            await zk.exists("/")


async def test_a_watch_moves_along_from_a_read_only_server(fake):
    fake.tree.put("/a", b"1")
    fake.alone = {1, 2, 3}
    async with fake.connect(read_only=True) as zk, zk.watch("/a") as states:
        assert (await anext(states)).data == b"1"
        fake.alone = set()
        await trio.sleep(3)
        assert zk.state is client.State.CONNECTED
        await zk.set("/a", b"2")
        with trio.fail_after(1):
            assert (await anext(states)).data == b"2"


async def test_a_write_is_not_repeated_because_a_ping_has_overtaken_its_reply(fake, zk):
    await zk.create("/a")
    fake.mute = {OpCode.SET_DATA}
    async with trio.open_nursery() as nursery:
        nursery.start_soon(zk.set, "/a", b"1")
        await until_quiet()
        fake.tree.put("/a", b"1")  # the write is done, and the next ping has its zxid
        await trio.sleep(6)
        fake.mute = set()
        fake.cut()
    assert (await zk.exists("/a")).version == 1


async def test_xids_wrap_around_on_the_same_connection(fake, zk):
    connection = zk._calls.loop._connection
    connection._xid = XID_MAX - 2
    async with zk.batch() as batch:
        answers = [batch.exists("/none") for _ in range(5)]
    assert ([each.result() for each in answers], connection.lost) == ([None] * 5, None)


async def test_a_resumed_session_has_the_timeout_that_the_new_server_gives(fake, zk):
    fake.sessions[zk.session.id].timeout_ms = 4000
    fake.cut()
    await zk.sync()
    assert zk.session.timeout == 4


async def test_a_large_request_gets_time_to_travel_before_its_server_counts_as_silent(fake):
    async with fake.connect(session_timeout=40) as zk:
        connection = zk._calls.loop._connection
        fake.mute = {OpCode.SET_DATA, OpCode.PING}
        with trio.move_on_after(12):
            await zk.set("/", bytes(320 * 1024))  # 10 s at the slowest rate
        assert connection.lost is None
        await trio.sleep(8)
        assert connection.lost == "the server has fallen silent"


async def test_a_login_refuses_a_server_that_does_not_know_the_password():
    tokens, sent = [b'realm="%s",nonce="abc"' % REALM, b"rspauth=guessed"], []

    class GuessingServer:
        async def ask_first(self, opcode, request):
            sent.append(request.token)
            return Reply(1, 0, 0, jute.encode(SaslReply(tokens.pop(0))))

    with pytest.raises(client.AuthFailed, match="does not know the password"):
        await log_in(GuessingServer(), b"ann:with:colons")
    assert b'username="ann",' in sent[-1]


async def test_a_connection_that_has_lasted_resets_the_backoff():
    servers = ServerList((("a", 1),), trio.open_tcp_stream)
    assert servers.failed("refused")
    assert servers.patience(session_timeout=60) == 2 * ATTEMPT_SECONDS
    servers.worked()
    assert servers.patience(session_timeout=60) == ATTEMPT_SECONDS


async def test_an_expired_client_says_why_it_has_no_new_session(fake, zk):
    zk.session.end("expired")
    leave(fake)
    await trio.sleep(1)
    assert zk.standing.state is client.State.EXPIRED
    assert "cannot be reached" in zk.standing.reason


async def test_a_closed_client_says_why_it_is_closed(fake):
    async with fake.connect() as zk:
        pass
    assert str(zk.standing) == "closed for 0.0 s: the block of connect has ended"


async def test_the_wait_for_names_ends_with_the_first_address(autojump_clock, monkeypatch):
    async def look_up(host):
        await trio.sleep({"unknown": 1, "quick": 2, "slow": 30}[host])
        if host == "unknown":
            raise OSError

    monkeypatch.setattr("coord.names.look_up", look_up)
    await await_names([("unknown", 1), ("slow", 2), ("quick", 3)])
    assert trio.current_time() == 2


async def test_a_release_that_finds_the_session_expired_reports_the_loss(fake, zk):
    with pytest.raises(client.LockLost, match="had gone before it was released"):
        async with zk.lock("/x"):
            await until_quiet()
            fake.expire(zk.session.id, quietly=True)


async def test_a_member_is_not_registered_in_a_new_session_until_it_has_a_znode(fake, zk):
    async with zk.member("/group") as member:
        fake.mute = {OpCode.EXISTS}
        fake.expire(zk.session.id)
        await trio.sleep(1)
        assert (zk.state, member.is_registered) == (client.State.CONNECTED, False)


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_a_member_is_not_registered_while_its_znode_is_gone(fake, zk, is_replaced):
    async with zk.member("/group", name="me") as member:
        await until_quiet()
        fake.mute = {OpCode.CREATE2}
        fake.tree.delete("/group/me")
        if is_replaced:
            fake.tree.put("/group/me", b"", owner=99)
        await until_quiet()
        assert not member.is_registered


async def test_a_closing_client_does_not_wait_to_release_the_holds_of_an_earlier_one(fake):
    async with fake.connect() as earlier:
        exported = earlier.export_session()
    fake.mute = {OpCode.SYNC}
    async with fake.connect(session=exported):
        leave(fake)
        await until_quiet()
        began = trio.current_time()
    assert trio.current_time() == began


async def test_no_body_begins_while_its_client_is_closing(fake, other):
    async def delay_the_close(task_status):
        with pytest.raises(client.LockLost):
            async with zk.lock("/x"):
                task_status.started()
                with trio.CancelScope(shield=True):
                    await trio.sleep(0.8)

    async def release_meanwhile(task_status):
        async with other.lock("/y"):
            task_status.started()
            await trio.sleep(0.4)

    async def wait_in_vain():
        with pytest.raises(client.ClientClosed):
            async with zk.lock("/y"):
                pytest.fail("nobody would cancel this body")

    async with trio.open_nursery() as tasks, fake.connect() as zk:
        await tasks.start(delay_the_close)
        await tasks.start(release_meanwhile)
        tasks.start_soon(wait_in_vain)
        await until_quiet()


@pytest.mark.parametrize("step", ["_end_bodies", "_close_if_free"])
async def test_no_body_begins_once_the_process_is_ending(zk, step):
    process = ProcessClients()
    process.ended_by = threading.current_thread()
    async with zk.lock("/x"):  # the ending thread keeps this hold, so the session stays
        await getattr(process, step)(zk._calls.loop, process.ended_by)
        assert zk.state is client.State.CONNECTED
        with pytest.raises(client.ClientClosed):
            async with zk.lock("/y"):
                pass


async def test_a_member_is_not_seen_before_its_first_check_nor_checked_after_its_block(fake, zk):
    async def check():
        checks.append(trio.current_time())
        await trio.sleep(0.5)
        return True

    checks = []
    async with zk.member("/group", name="me", check=check):
        await until_quiet()
        assert "/group/me" not in fake.tree
        await trio.sleep(0.6)
        assert "/group/me" in fake.tree
    await trio.sleep(60)
    assert checks == [0]


async def test_a_busy_line_keeps_nothing_of_the_tasks_that_have_left_it():
    async def pass_through():
        (await lines.take("/x", alone=False, wait=False)).leave()

    lines = Lines()
    staying = await lines.take("/x", alone=False, wait=False)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(pass_through)
    assert list(lines._lines["/x"].by_asker.values()) == [[staying]]


@pytest.mark.parametrize("is_idle", [True, False])
def test_trio_counts_as_blocked_only_while_it_runs_a_task(monkeypatch, is_idle):
    monkeypatch.setattr("coord.client.standstill.monotonic", lambda: 0)
    monkeypatch.setattr("coord.client.standstill.line_of", lambda thread: "line 7")
    lookout, is_over = Lookout(), iter([False, False, True])
    lookout._is_needed = True
    lookout._over = SimpleNamespace(wait=lambda seconds: next(is_over))
    lookout.before_io_wait(0)
    lookout.after_io_wait(0)
    if is_idle:
        lookout.before_io_wait(60)
    lookout._look()
    assert (lookout.explain("lost") == "lost") is is_idle


async def test_a_turn_that_was_taken_without_waiting_keeps_the_next_out():
    lines = Lines()
    await lines.take("/x", alone=True, wait=False)
    with pytest.raises(trio.WouldBlock):
        await lines.take("/x", alone=True, wait=False)


async def test_a_release_is_waited_for_again_after_an_outage(fake, zk):
    async with zk.lock("/x"):
        leave(fake, 2)
    await trio.sleep(4)
    async with zk.lock("/x"):
        pass
    assert fake.tree.names("/x") == []


async def test_a_lock_goes_on_as_soon_as_its_session_is_no_longer_inherited(zk, nursery):
    zk.session.is_inherited = True
    nursery.start_soon(is_waited_for, zk.lock("/x"), 60)
    await until_quiet()
    assert await zk.exists("/x") is None
    zk._calls.loop.own(zk.session)
    await until_quiet()
    assert await zk.exists("/x") is not None


async def test_a_client_pauses_when_its_connections_break_at_once(fake, zk):
    for _ in range(10):
        fake.drop_request(OpCode.EXISTS)
    await zk.exists("/")
    assert trio.current_time() > 0


async def test_a_client_keeps_its_read_only_connection_while_it_searches(fake):
    fake.alone = {1, 2, 3}
    async with fake.connect(read_only=True) as zk:
        connection = zk._calls.loop._connection
        await trio.sleep(5)
        assert zk._calls.loop._connection is connection


async def test_requests_fail_when_the_first_connection_has_timed_out(fake):
    leave(fake)
    config = client.ClientConfig("one:1", connect_timeout=1)
    async with running(config, open_stream=fake.open_stream, clock=trio.current_time) as zk:
        for wait in (zk._calls.loop.connected, zk.sync):
            with pytest.raises(client.Away, match="no connection within 1 s"):
                await wait()


async def test_a_session_that_a_server_silently_replaces_has_ended(fake, zk):
    session, fake.greet_with_new_session = zk.session, True
    fake.cut()
    await zk.sync()
    assert session.ended == "the server has expired the session"


async def test_a_leader_that_stands_again_logs_its_loss(fake, zk, caplog):
    async def work(term):
        if zk.session is first:
            fake.expire(zk.session.id)
            await trio.sleep(20)

    first = zk.session
    await zk.run_leader("/svc", work)
    assert caplog.text.count("leadership lost") == 1


def test_a_missing_znode_blames_the_chroot_only_at_the_root_and_names_a_faulty_path():
    def missing(path):
        return refusal(client.NoNode.code, SyncRequest(f"/app{path}"), lambda full: full[4:])

    assert not hasattr(missing("/a"), "__notes__")
    assert (bool(missing("/a").reason), bool(missing("/a\x01").reason)) == (False, True)


# Watches.


def test_a_gap_is_queued_behind_the_events_that_were_not_taken_yet():
    queue, change = EventQueue("/a", recursive=False), object()
    queue.push(change)
    queue.on_added(Reply(1, 0, 0, b""))
    assert [queue.take(), queue.take()] == [change, None]


async def test_an_event_without_a_zxid_is_not_repeated_after_a_gap(fake, zk, monkeypatch):
    """ZooKeeper before 3.9 sends such events."""
    tell = FakeConnection.tell
    monkeypatch.setattr(FakeConnection, "tell", lambda *event: tell(*event[:-1], -1))
    await zk.create("/a")
    async with zk.events("/a", fill=True) as events:
        await anext(events)
        await zk.set("/a", b"1")
        assert (await anext(events)).zxid == -1
        assert await says_nothing(events)
        assert not events._feed.changed
        fake.cut()
        assert await anext(events) == client.Resynced(gap=True)
        assert await says_nothing(events)


async def test_an_event_that_is_later_than_the_compared_state_follows_the_gap(fake, zk):
    await zk.create("/a/b", makepath=True)
    fake.before(OpCode.GET_CHILDREN2, lambda: None)  # the first pass reads /a
    fake.before(OpCode.GET_CHILDREN2, lambda: fake.tree.put("/a", b"in the state"))
    fake.before(OpCode.EXISTS, lambda: fake.tree.put("/a/b", b"after it"))  # the second pass
    async with zk.events("/a", recursive=True, fill=True) as events:
        assert await anext(events) == client.Resynced(gap=False)
        assert (await anext(events)).path == "/a/b"


async def test_a_reply_from_before_the_loss_of_a_watch_publishes_no_part_of_a_tree(fake, zk):
    await zk.create("/a/b", makepath=True)
    fake.before(OpCode.GET_DATA, lambda: zk._calls.watches.disturb("/a"))
    async with zk.watch_tree("/a") as trees:
        assert list(await anext(trees)) == ["/", "/b"]


async def test_closed_members_give_up_their_watch(fake, zk):
    async with zk.members("/group") as members:
        await anext(members)
    await trio.sleep(6)
    assert fake.connections[0].watched() == set()


async def test_a_watch_gives_up_what_it_has_registered_while_it_was_being_closed(zk):
    class RegisteringLate(Iteration):
        async def _next(self):
            self.stop()
            registered.append("/a")
            await trio.lowlevel.checkpoint()

    registered = []
    late = RegisteringLate(zk._calls, "/a", registered.clear)
    assert ([each async for each in late], registered) == ([], [])


def test_a_watch_that_went_with_that_of_a_listener_is_not_removed_again():
    registry, listener = WatchRegistry(), EventQueue("/a", recursive=False)
    waiter = registry.wait_for("/a", WatcherType.DATA)
    assert registry.arms("/a", WatcherType.DATA)
    registry.listen(listener)
    listener.asked = True
    registry.leave(listener)
    registry.leave(waiter)
    assert list(registry.sweep()) == [("/a", WatcherType.ANY)]


async def test_a_watch_keeps_nothing_for_each_state(zk):
    async with zk.watch("/none") as states:
        await anext(states)
        assert await says_nothing(states)
        assert states._waiting == set()


async def test_a_cache_keeps_nothing_of_a_parent_that_has_gone(zk):
    await zk.create("/a/b/c", makepath=True)
    async with zk.cache("/a") as cache:
        await zk.delete("/a/b", recursive=True)
        await cache.sync()
        assert cache.snapshot()._nodes.names == {}


async def test_a_watch_that_went_with_its_connection_is_not_removed_again(fake, zk):
    async with zk.watch("/") as states:
        await anext(states)
        fake.cut()
        await zk.sync()
    await trio.sleep(3)
    assert fake.requests[OpCode.REMOVE_WATCHES] == 0


def test_a_listener_covers_its_subtree_and_no_sibling_with_a_longer_name():
    listener = EventQueue("/a", recursive=True)
    assert [listener.covers(path) for path in ("/a", "/a/b", "/ab")] == [True, True, False]


async def test_a_watch_outlives_the_events_whose_watch_it_has_shared(zk):
    await zk.create("/a", b"1")
    async with zk.watch("/a") as states:
        async with zk.events("/a") as events:
            await anext(events)
            await anext(states)
        await trio.sleep(3)
        await zk.set("/a", b"2")
        with trio.fail_after(1):
            assert (await anext(states)).data == b"2"


async def test_a_child_that_came_and_went_makes_a_new_state_with_the_same_names(zk):
    await zk.create("/a")
    async with zk.watch_children("/a") as states:
        assert await anext(states) == []
        await zk.delete(await zk.create("/a/b"))
        assert not await says_nothing(states)


async def test_a_deletion_from_before_a_gap_is_not_repeated_after_it(fake, zk):
    await zk.create("/a/b", makepath=True)
    async with zk.events("/a", recursive=True, fill=True) as events:
        await anext(events)
        await zk.delete("/a/b")
        fake.cut()
        await zk.sync()
        seen = []
        with trio.move_on_after(3):
            async for event in events:
                seen.append(getattr(event, "kind", "gap"))  # noqa: PERF401  (it is cancelled)
    assert (seen.count(client.EventType.NODE_DELETED), seen.count("gap")) == (1, 1)


async def test_a_tree_keeps_its_children_when_the_next_one_has_more(zk):
    await zk.create("/a/b", makepath=True)
    async with zk.watch_tree("/a") as trees:
        first = await anext(trees)
        await zk.create("/a/c")
        assert ((await anext(trees)).children(), first.children()) == (["b", "c"], ["b"])


# Operations, settings and reports.


async def test_only_the_last_znode_of_a_path_becomes_a_container(fake, zk):
    await zk._calls.ensure("/a/b/c", container=True)
    assert fake.requests[OpCode.CREATE_CONTAINER] == 2  # before and after its ancestors


def test_a_time_to_live_keeps_its_milliseconds():
    assert [ms_of_ttl(seconds) for seconds in (0.25, 1.001, 60)] == [250, 1001, 60_000]


async def test_the_prefix_of_ephemerals_is_below_the_chroot(fake, zk):
    await zk.create("/app")
    async with fake.connect("one:1/app") as inner:
        for path in ("/job-1", "/other"):
            await inner.create(path, ephemeral=True)
        assert await inner.get_ephemerals("/job") == ["/job-1"]


async def test_the_first_error_of_many_requests_ends_the_others(autojump_clock):
    async def work(seconds):
        await trio.sleep(seconds)
        raise KeyError(seconds)

    with trio.fail_after(2), pytest.raises(KeyError, match="1"):
        await for_each(work, [5, 1])


def test_the_limit_of_requests_in_flight_goes_up_to_100_000():
    assert client.ClientConfig("a", in_flight=100_000).in_flight == 100_000
    with pytest.raises(client.ClientConfigError, match="in_flight"):
        client.ClientConfig("a", in_flight=100_001)


def test_the_tls_settings_of_the_url_override_the_variable():
    environ = {"COORD_HOSTS": "a?tls_check_hostname=false", "COORD_TLS": "false"}
    assert client.ClientConfig.from_env(environ).tls == client.Tls(check_hostname=False)


async def test_a_flag_takes_true_in_any_case(zk):
    assert await zk.create("/a/b", makepath="TRUE") == "/a/b"


async def test_without_a_chroot_no_error_blames_one(zk):
    with pytest.raises(client.NoNode) as raised:
        await zk.create("/a/b")
    for error in (raised.value, refusal(client.NoNode.code, SyncRequest("/"), str)):
        assert not hasattr(error, "__notes__")


async def test_tracing_keeps_no_span_of_a_finished_request(fake):
    pytest.importorskip("opentelemetry")
    from coord.client.tracing import OpenTelemetryInstrument

    tracing = OpenTelemetryInstrument()
    async with fake.connect(instruments=[tracing]) as zk:
        await zk.sync()
        assert tracing._spans == {}


async def test_a_later_loss_does_not_blame_the_line_of_an_earlier_standstill():
    lookout = Lookout()
    lookout._blocked = "main.py, line 7"
    assert "line 7" in lookout.explain("lost")
    lookout.look(is_needed=False)
    assert lookout.explain("lost") == "lost"


def test_handlers_keep_their_own_levels_under_both_names_of_a_logger(monkeypatch):
    errors, warnings = BufferingHandler(9), BufferingHandler(9)
    errors.setLevel(logging.ERROR)
    monkeypatch.setattr(logging.getLogger("coord.client.keeper"), "handlers", [errors])
    monkeypatch.setattr(logging.getLogger("client.keeper"), "handlers", [warnings])
    LibraryLog("keeper").warning("slow")
    assert (len(errors.buffer), len(warnings.buffer)) == (0, 1)


def test_a_shared_counter_follows_its_client_to_a_new_connection():
    """A fork, or a failed first attempt, gives the shared client another client."""
    shared = SimpleNamespace(_target="the parent's")
    counter = _Lasting(shared, lambda zk: f"{zk} counter")
    assert counter._target == "the parent's counter"
    shared._target = "the child's"
    assert counter._target == "the child's counter"


def test_a_chain_of_holders_remembers_only_the_last_parents():
    holders, context = [object() for _ in range(PARENTS_MAX + 1)], Context()
    for holder in holders:
        context.run(note_parent, holder)
    assert context[PARENTS] == tuple(id(each) for each in reversed(holders[1:]))


async def test_a_failing_instrument_does_not_make_the_next_one_miss_the_call(fake):
    class FailingAtRequests(client.Instrument):
        def request(self, call):
            raise KeyError

    counting = client.CountingInstrument()
    async with fake.connect(instruments=[FailingAtRequests(), counting]) as zk:
        await zk.sync()
        assert counting.counts().under_way == 0


async def test_a_read_without_a_task_is_not_sent_past_instruments_or_after_the_close(fake, zk):
    def post(each):
        return each._calls.loop.post_now(Pending(OpCode.SYNC, SyncRequest("/")))

    async with fake.connect(instruments=[client.Instrument()]) as observed:
        assert (post(zk), post(observed)) == (True, False)
    zk._calls.loop._fail(client.AuthFailed())
    assert not post(zk)
    with pytest.raises(client.AuthFailed):  # nor is a batch
        await zk._calls.exchange_all([Pending(OpCode.SYNC, SyncRequest("/"))])


async def test_a_shortened_timeout_is_logged_once_for_each_session(fake, caplog):
    async with fake.connect(session_timeout=100) as zk:
        fake.cut()
        await zk.sync()
    assert caplog.text.count("asked for a session_timeout") == 1


async def test_a_pinned_request_fails_as_soon_as_a_server_reports_the_expiry(fake, zk):
    def refuse_greetings(connection, hello):
        fake.down = {-1}  # the client gets no new session
        return greet(connection, hello)

    greet, fake._greet = fake._greet, refuse_greetings
    leave(fake, 1)
    fake.expire(zk.session.id)
    with trio.fail_after(5), pytest.raises(client.SessionChanged):
        await zk._calls.sync(zk.session)


async def test_the_end_of_a_read_only_connection_leaves_its_successor_alone(fake):
    fake.alone = {1, 2, 3}
    async with fake.connect(read_only=True) as zk:
        fake.alone = set()
        await trio.sleep(3)
        assert zk.state is client.State.CONNECTED


async def test_a_credential_whose_reply_is_lost_is_sent_again(fake, zk):
    fake.drop_request(OpCode.AUTH)
    with trio.fail_after(5):
        await zk.add_auth("digest", "ann:secret")
    assert ("digest", "ann") in await zk.who_am_i()


async def test_a_new_session_forgets_the_zxid_of_the_old_one(fake, zk):
    """It may be in another ensemble, where a lost write has a lower zxid."""
    await zk.create("/a")
    fake.expire(zk.session.id)
    await trio.sleep(1)
    assert zk._calls.loop._connection.zxid == 0


async def test_a_reply_in_two_parts_does_not_excuse_a_later_silence(fake, zk):
    await zk.create("/large", bytes(200_000))
    await zk.get("/large")
    assert not zk._calls.loop._connection._is_amid_reply


async def test_a_request_that_cannot_be_encoded_does_not_disturb_those_in_flight(fake, zk):
    loop = zk._calls.loop
    connection = loop._connection
    loop.post(OpCode.SYNC, SyncRequest("/"))
    with pytest.raises(ValueError, match="must be bytes"):
        await zk.set("/", "text")
    await zk.sync()
    assert connection.lost is None


def test_gaps_in_a_row_are_one_gap():
    queue = EventQueue("/a", recursive=False)
    for _ in range(2):
        queue.on_added(Reply(1, 0, 0, b""))
    assert (queue.take(), queue.is_empty) == (None, True)


async def test_a_watch_set_drops_the_znodes_that_it_no_longer_reads(autojump_clock):
    registry = WatchRegistry()
    with WatchSet(registry) as watches:
        for path in ("/a", "/b"):
            watches.begin()
            watches.expect(path, client.WatcherType.DATA)
            assert registry.arms(path, client.WatcherType.DATA)
        with trio.move_on_after(1):
            await watches.wait()
        assert list(registry.sweep()) == [("/a", client.WatcherType.DATA)]


async def test_closing_a_watch_ends_its_loop_in_another_task(zk):
    async def follow():
        assert [state async for state in states] == [None]

    states = zk.watch("/none")
    with trio.fail_after(5):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(follow)
            await until_quiet()
            await states.aclose()


async def test_a_watch_stays_while_another_reader_of_the_znode_needs_it(zk):
    async with zk.watch("/a") as staying:
        await anext(staying)
        async with zk.watch("/a") as leaving:
            await anext(leaving)
        await trio.sleep(3)
        await zk.create("/a")
        assert not await says_nothing(staying)


async def test_a_lost_delete_with_a_version_spares_a_znode_that_was_created_again(fake, zk):
    await zk.create("/a")
    fake.drop_reply(OpCode.DELETE, then=lambda: fake.tree.put("/a", b"another"))
    with pytest.raises(client.OutcomeUnknown):
        await zk.delete("/a", 0, idempotent=True)
    assert "/a" in fake.tree


async def test_a_lost_put_of_unchanged_data_is_sent_again(fake, zk):
    await zk.create("/a", b"1")
    fake.drop_request(OpCode.SET_DATA)
    assert (await zk.put("/a", b"1")).version == 1


async def test_a_recursive_delete_with_a_wrong_version_deletes_nothing(zk):
    await zk.create("/a/b", makepath=True)
    with pytest.raises(client.BadVersion):
        await zk.delete("/a", 1, recursive=True)
    assert await zk.get_children("/a") == ["b"]


async def test_ancestors_get_the_acl_of_the_create_and_a_forbidden_one_is_an_error(zk):
    acl = [client.Acl(client.Permission.READ | client.Permission.CREATE, OPEN_ACL[0].id)]
    await zk.create("/a/b", acl=acl, makepath=True)
    assert (await zk.get_acls("/a"))[0] == acl
    await zk.create("/closed", acl=[client.Acl(client.Permission.READ, OPEN_ACL[0].id)])
    with pytest.raises(client.NoAuth):
        await zk.ensure_path("/closed/b")


async def test_the_limit_0_closes_a_semaphore(zk):
    await zk.set_limit("/s", 0)
    assert await is_waited_for(zk.semaphore("/s", 3))


async def test_a_timedelta_as_the_limit_of_a_wait_keeps_its_fraction(zk, other):
    async with other.lock("/x"):
        for seconds in (1.5, 1):  # one second is a limit, although 1 equals True
            with pytest.raises(trio.WouldBlock, match=f"{seconds} s have passed"):
                async with zk.lock("/x", wait=timedelta(seconds=seconds)):
                    pass


def test_a_marker_is_a_uuid_of_version_4():
    for marker in (new_marker(dashes=True) for _ in range(50)):
        assert str(UUID(marker, version=4)) == marker


async def test_the_pause_between_attempts_stays_within_a_second(autojump_clock):
    servers = ServerList((("a", 1),), trio.open_tcp_stream)
    for _ in range(20):
        servers.failed("refused")
    with trio.fail_after(1.01):
        await servers.pause()


async def test_of_two_connections_that_open_together_one_is_closed(autojump_clock):
    async def open_stream(host, port):
        with trio.CancelScope(shield=True):
            await trio.sleep(1)
        opened.append(stream := trio.testing.MemorySendStream(close_hook=lambda: closed.append(1)))
        return stream

    opened, closed = [], []
    await ServerList((("a", 1), ("b", 2)), open_stream).reach()
    assert (len(opened), len(closed)) == (2, 1)
    with trio.move_on_after(0.1):  # and so is one that opens after its search was cancelled
        await ServerList((("a", 1),), open_stream).reach()
    assert (len(opened), len(closed)) == (3, 2)


async def test_a_proof_from_before_the_question_does_not_answer_it(fake, zk):
    await zk.sync()
    await trio.sleep(0.1)
    await zk._calls.loop.prove(zk.session, "sync")
    assert zk.session.proofs.latest("sync") == trio.current_time()


async def test_a_session_is_left_to_expire_while_a_body_still_runs(fake, caplog):
    async def hold(task_status):
        with pytest.raises(client.LockLost):
            async with zk.lock("/x"):
                task_status.started()
                with trio.CancelScope(shield=True):
                    await trio.sleep(3)

    caplog.set_level(logging.DEBUG)
    async with trio.open_nursery() as tasks:
        async with fake.connect() as zk:
            await tasks.start(hold)
            began = trio.current_time()
        assert trio.current_time() - began == 1  # close_timeout
        await until_quiet()
        assert fake.requests[OpCode.CLOSE_SESSION] == 0
        assert "close_session" not in caplog.text  # nor was it posted and given up


def test_a_watch_that_has_fired_is_not_removed_again():
    registry = WatchRegistry()
    waiter = registry.wait_for("/a", WatcherType.DATA)
    assert registry.arms("/a", WatcherType.DATA)
    event = SimpleNamespace(event_type=client.EventType.NODE_DELETED, path="/a")
    registry.notify(SimpleNamespace(event=event, zxid=7))
    registry.leave(waiter)
    assert list(registry.sweep()) == []


def test_a_one_time_watch_of_a_closed_listener_is_removed_once():
    registry = WatchRegistry()
    assert registry.arms("/a/b", WatcherType.DATA)
    for removed in ([("/a/b", WatcherType.DATA)], []):
        listener = EventQueue("/a", recursive=True)
        listener.is_piecemeal = True
        registry.listen(listener)
        registry.leave(listener)
        assert list(registry.sweep()) == removed


def test_a_read_sets_its_own_watch_as_soon_as_that_of_a_listener_is_refused():
    registry, listener = WatchRegistry(), EventQueue("/a", recursive=True)
    registry.listen(listener)
    with registry.asking(listener) as on_added:
        on_added(Reply(1, 0, client.NoAuth.code, b""))
        assert registry.arms("/a", WatcherType.DATA)


def test_a_read_that_set_no_watch_is_repeated_if_the_listener_gives_up():
    registry, listener = WatchRegistry(), EventQueue("/a", recursive=False)
    waiter = registry.wait_for("/a", WatcherType.DATA)
    with registry.asking(listener):
        waiter.lower_flag()
    assert waiter.is_raised


async def test_a_backup_takes_no_piece_from_behind_a_missing_one():
    async def exchange_all(asked):
        for number, each in enumerate(asked, 1):
            piece = Reply(1, 0, 0, jute.encode(BackupReply(b"%d" % number)))
            each.settle(ReplyLost(0, None) if number == 3 else piece)

    zk = SimpleNamespace(_requests=SimpleNamespace(exchange_all=exchange_all))
    assert await backup_pieces(zk, 1) == [b"1", b"2"]


async def test_a_request_that_may_not_wait_still_waits_for_the_first_connection(fake):
    config = client.ClientConfig("one:1", when_away="fail")
    leave(fake, 2)
    async with running(config, open_stream=fake.open_stream, clock=trio.current_time) as zk:
        assert await zk.exists("/none") is None


async def test_the_first_failure_of_a_client_stays_its_reason(zk):
    zk._calls.loop._fail(client.AuthFailed())
    zk._calls.loop._fail(client.Away())
    with pytest.raises(client.AuthFailed):
        await zk.sync()


@pytest.mark.parametrize("obstacle", [None, "outbox", "closed"])
async def test_a_request_bypasses_the_writer_only_if_no_bytes_are_before_it(obstacle):
    ours, theirs = trio.socket.socketpair()
    with ours, theirs:
        stream = trio.SocketStream(ours)
        connection = SessionConnection(stream, 0, 10, trio.current_time, print, print)
        connection._wire = SimpleNamespace(encode_request=lambda *request: b"frame")
        if obstacle == "outbox":
            connection.post_ping()
        if obstacle == "closed":
            ours.close()
        connection.post(Pending(OpCode.SYNC, SyncRequest("/")))
        assert connection._unsent == (obstacle is not None)


async def test_a_request_does_not_cut_into_a_frame_that_is_half_written(nursery):
    ours, theirs = trio.socket.socketpair()
    with ours, theirs:
        stream, large = trio.SocketStream(ours), bytes(4_000_000)
        connection = SessionConnection(stream, 0, 10, trio.current_time, print, list)
        frames = [large, b"small"]
        connection._wire = SimpleNamespace(encode_request=lambda *request: frames.pop(0))
        nursery.start_soon(connection._write)
        connection.post_ping()
        await until_quiet()
        received = os.read(theirs.fileno(), len(large))  # makes room, and the writer does not run
        connection.post(Pending(OpCode.SYNC, SyncRequest("/")))
        while len(received) < len(large + b"small"):
            received += await theirs.recv(len(large))
        assert received.index(b"small") == len(large)
        await until_quiet()
        assert connection._write_now(b"next") == b""  # nothing is before it any longer
        nursery.cancel_scope.cancel()


async def test_a_refused_ping_proves_nothing(fake, zk):
    await trio.sleep(1)
    fake.refuse_next(OpCode.PING, client.ThrottledOp.code)
    await zk._calls.loop._connection.post_ping().settled()
    assert zk.session.proofs.heard == 0


@pytest.mark.parametrize(("session_timeout", "seconds"), [(1, 0.5), (8, 2), (40, 3)])
def test_two_servers_share_half_of_the_session_timeout_within_bounds(session_timeout, seconds):
    servers = ServerList((("a", 1), ("b", 2)), trio.open_tcp_stream)
    assert servers.patience(session_timeout) == seconds


def test_a_read_sets_no_watch_that_would_replace_one_that_is_being_added():
    registry, listener = WatchRegistry(), EventQueue("/a", recursive=True)
    registry.listen(listener)
    with registry.asking(listener):
        assert not registry.arms("/a", WatcherType.DATA)
        assert registry.arms("/a", WatcherType.CHILDREN)  # a recursive watch has no such events
    assert registry.arms("/a", WatcherType.DATA)


@pytest.mark.parametrize("field", client.Stat._fields)
def test_a_write_shows_in_the_zxids_or_in_a_new_ensemble_in_the_time(field):
    stat = client.Stat(*[0] * 11)
    is_written = writing(stat._replace(**{field: 1})) != writing(stat)
    assert is_written is (field in ("czxid", "mzxid", "mtime_ms"))
