"""A client from which an ACL has hidden an event is disconnected once that helps it."""

import pytest

from coord.replica.clients.hidden_events import GRACE_MS, LOOKUPS_PER_TICK, SCAN_EVERY_MS
from coord.replica.clients.outbox import LOST_WATCHES_BYTES_MAX
from coord.state.passwords import digest_id
from coord.wire import requests as r
from coord.wire.numbers import AddWatchMode, OpCode
from coord.wire.records import Acl, Id
from tests.replica.served import OPEN
from tests.support import frames

CLOSED = (Acl(30, Id("world", "anyone")), Acl(31, Id("digest", digest_id(b"amy:secret"))))
"""Anybody may write, and only amy may read."""
EPHEMERAL = 1
EVENT_XID = -1


def settle(served):
    served.commit()
    while served.clients.back_pressure.can_go_on:
        served.clients.go_on()
    for _ in range(1 + GRACE_MS // SCAN_EVERY_MS):
        served.pass_time(SCAN_EVERY_MS, is_led=True)
        for connection in served.clients.connections:
            connection.transport.send(OpCode.PING, xid=-2)


def set_acl(client, path, acl):
    client.send(OpCode.SET_ACL, r.SetAclRequest(path, acl, -1))
    settle(client.served)


def create(client, path, acl=OPEN, flags=0):
    client.send(OpCode.CREATE, r.CreateRequest(path, b"", acl, flags))
    settle(client.served)


def delete(client, path):
    client.send(OpCode.DELETE, r.DeleteRequest(path, -1))
    settle(client.served)


def log_in(client):
    body = frames.int32(0) + frames.text("digest") + frames.buffer(b"amy:secret")
    client.send_frame(frames.int32(frames.AUTH_XID) + frames.int32(frames.AUTH) + body)
    settle(client.served)


def miss_change(writer, path, *watchers):
    create(writer, path)
    for each in watchers:
        each.get(path, watch=True)
    set_acl(writer, path, CLOSED)
    writer.set(path, b"new")
    settle(writer.served)


def follower(served):
    made = served.attached()
    made.send(OpCode.ADD_WATCH, r.AddWatchRequest("/", AddWatchMode.PERSISTENT_RECURSIVE))
    return made


@pytest.fixture
def watcher(served):
    return served.attached()


@pytest.mark.parametrize("count", [1, 20])
@pytest.mark.parametrize("opened", ["/a", "/b"])
def test_a_client_is_cut_once_it_may_read_at_any_used_up_watch(served, client, opened, count):
    watchers = [served.attached() for _ in range(count)]
    miss_change(client, "/a", *watchers)
    miss_change(client, "/b", *watchers)
    assert not any(each.is_cut for each in watchers)
    set_acl(client, opened, OPEN)
    assert all(each.is_cut and EVENT_XID not in each.xids() for each in watchers)
    assert not client.is_cut


def test_a_login_that_lets_it_read_counts_too(client, watcher):
    miss_change(client, "/a", watcher)
    log_in(watcher)
    assert watcher.is_cut


def test_a_hidden_creation_counts_only_once_there_is_a_readable_znode(client, watcher):
    watcher.exists("/a", watch=True)
    create(client, "/a", CLOSED)
    delete(client, "/a")
    assert not watcher.is_cut
    create(client, "/a")
    assert watcher.is_cut


def test_the_nearest_ancestor_decides_for_a_deleted_znode(client, watcher):
    create(client, "/a", CLOSED)
    create(client, "/a/b", CLOSED)
    miss_change(client, "/a/b/c", watcher)
    delete(client, "/a/b/c")
    delete(client, "/a/b")
    assert not watcher.is_cut
    set_acl(client, "/a", OPEN)
    assert watcher.is_cut


def test_a_client_that_logs_in_after_restoring_its_watch_for_a_creation_stays(client, watcher):
    create(client, "/a", CLOSED)
    watcher.send(OpCode.SET_WATCHES, r.SetWatchesRequest(0, (), ("/a",), ()))
    log_in(watcher)
    assert not watcher.is_cut


def test_a_restored_watch_can_be_used_up_too(client, watcher):
    create(client, "/a", CLOSED)
    watcher.send(OpCode.SET_WATCHES, r.SetWatchesRequest(0, ("/a",), (), ()))
    set_acl(client, "/a", OPEN)
    assert watcher.is_cut


@pytest.mark.parametrize("count", [1, 20])
def test_an_owner_that_misses_the_deletion_of_its_znode_is_cut_in_a_tick(served, client, count):
    *others, owner = [follower(served) for _ in range(count)]
    create(owner, "/a", CLOSED, EPHEMERAL)
    client.send(OpCode.DELETE, r.DeleteRequest("/a", -1))
    served.commit()
    served.pass_time(1)
    assert owner.is_cut
    assert not any(each.is_cut for each in others)


def test_a_follower_of_a_subtree_with_private_znodes_stays(served, client, watcher):
    staying = follower(served)
    create(staying, "/unlocked", OPEN, EPHEMERAL)
    delete(client, "/unlocked")  # it sees this
    miss_change(client, "/a", watcher)
    set_acl(client, "/a", OPEN)
    create(staying, "/released", CLOSED, EPHEMERAL)
    delete(staying, "/released")
    assert not staying.is_cut


def test_a_watcher_stays_if_nothing_happened_while_it_could_not_read(client, watcher):
    create(client, "/a")
    watcher.get("/a", watch=True)
    set_acl(client, "/a", CLOSED)
    set_acl(client, "/a", OPEN)
    assert not watcher.is_cut


def test_a_crowd_is_cut_over_several_ticks(served, client):
    crowd = [served.attached() for _ in range(2 * LOOKUPS_PER_TICK)]
    miss_change(client, "/a", *crowd)
    set_acl(client, "/a", OPEN)
    assert not all(each.is_cut for each in crowd)
    settle(served)
    assert all(each.is_cut for each in crowd)


def test_the_memory_for_lost_watches_is_bounded(client, watcher):
    for number in range(6):
        miss_change(client, f"/{number}".ljust(LOST_WATCHES_BYTES_MAX // 4, "x"), watcher)
        watcher.take()
    assert len(watcher.connection.lost_watches) == 4
    assert not watcher.is_cut
