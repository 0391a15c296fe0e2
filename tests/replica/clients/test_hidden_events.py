"""How a client catches up after an ACL has hidden a watch event from it.

A one-shot watch that the hidden event has used up fires late, once the client has been allowed to
read for 3 s. In some cases the replica disconnects the client instead. The rules are those of
`coord.core.replica.clients.hidden_events`.
"""

from struct import unpack_from
from weakref import WeakSet

import pytest

from coord.base.wire import requests as r
from coord.base.wire.numbers import AddWatchMode, EventType, OpCode, WatcherType
from coord.base.wire.records import Acl, Id
from coord.core.replica.clients.hidden_events import (
    GRACE_MS,
    LOOKUPS_PER_TICK,
    LOST_WATCHES_BYTES_MAX,
    SCAN_EVERY_MS,
)
from coord.core.state.passwords import digest_id
from coord.core.state.store import Table
from coord.core.state.tree import KEPT_CONTAINERS_KEY
from tests.replica.company import Company
from tests.replica.served import OPEN
from tests.support import frames

CLOSED = (Acl(30, Id("world", "anyone")), Acl(31, Id("digest", digest_id(b"amy:secret"))))
"""An ACL under which anybody may write, but only the user amy may read."""
EPHEMERAL = 1
EVENT_XID = -1
CREATED = EventType.NODE_CREATED
DELETED = EventType.NODE_DELETED
CHANGED = EventType.NODE_DATA_CHANGED
CHILDREN = EventType.NODE_CHILDREN_CHANGED
LONG_PATHS = [f"/{number}".ljust(LOST_WATCHES_BYTES_MAX // 4, "x") for number in range(6)]
"""Six paths so long that a replica remembers only four lost watches on them.

A watch is *lost* if an event that an ACL hid from the client has used it up.
"""
WATCHES = {
    "data": lambda who, path: who.get(path, watch=True),
    "children": lambda who, path: who.send(OpCode.GET_CHILDREN, r.GetChildrenRequest(path, True)),
    "persistent": lambda who, path: who.send(
        OpCode.ADD_WATCH, r.AddWatchRequest(path, AddWatchMode.PERSISTENT)
    ),
}


def settle(served, duration_ms=GRACE_MS + SCAN_EVERY_MS):
    served.commit()
    while served.clients.back_pressure.can_go_on:
        served.clients.go_on()
    for _ in range(duration_ms // SCAN_EVERY_MS):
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


def late_events(watcher):
    """Return the type and path of each watch event that the client has newly received late.

    A late event has zxid -1. Asserts that the client is still connected.
    """
    assert not watcher.is_cut
    return [
        (unpack_from(">i", frame, 16)[0], frame[28:].decode())
        for frame in watcher.received_frames()
        if unpack_from(">iq", frame) == (EVENT_XID, -1)
    ]


def delete_in_multi(client, *paths):
    parts = [
        frames.int32(OpCode.DELETE)
        + b"\0"
        + frames.int32(-1)
        + frames.text(path)
        + frames.int32(-1)
        for path in paths
    ]
    end = frames.int32(-1) + b"\1" + frames.int32(-1)
    client.send_frame(b"".join([frames.int32(99), frames.int32(OpCode.MULTI), *parts, end]))
    client.served.commit()


@pytest.fixture
def watcher(served):
    return served.attached()


@pytest.fixture
def owner(served, client):
    """A client that owns the ephemeral znode /a/own."""
    made = served.attached()
    create(client, "/a")
    create(made, "/a/own", OPEN, EPHEMERAL)
    return made


# Rule 1: another session deletes an ephemeral znode.


@pytest.mark.parametrize("count", [0, 20])
@pytest.mark.parametrize("remove", [delete, delete_in_multi])
@pytest.mark.parametrize("path", ["/a", "/a/own"])
@pytest.mark.parametrize("kind", WATCHES)
def test_an_owner_is_cut_if_an_acl_silences_its_watch(client, owner, kind, path, remove, count):
    others = [client.served.attached() for _ in range(count)]
    for each in (*others, owner):
        WATCHES[kind](each, path)
    set_acl(client, path, CLOSED)
    remove(client, "/a/own")
    assert owner.is_cut
    assert not any(each.is_cut for each in others)


def test_an_owner_is_cut_if_its_used_up_watch_has_not_fired_yet(client, owner):
    WATCHES["children"](owner, "/a")
    set_acl(client, "/a", CLOSED)
    create(client, "/a/rival")
    client.send(OpCode.SET_ACL, r.SetAclRequest("/a", OPEN, -1))
    delete(client, "/a/own")
    assert owner.is_cut


@pytest.mark.parametrize("kind", WATCHES)
def test_an_owner_that_sees_the_deletion_stays_whatever_it_missed_elsewhere(client, owner, kind):
    miss_change(client, "/elsewhere", owner)
    WATCHES[kind](owner, "/a")
    WATCHES[kind](owner, "/a/own")
    delete(client, "/a/own")
    assert not owner.is_cut


def test_the_sender_of_a_private_job_stays_beside_its_recursive_watch(served, client):
    sender = follower(served)
    create(client, "/jobs", CLOSED)
    create(sender, "/jobs/1", CLOSED, EPHEMERAL)
    delete(client, "/jobs/1")
    assert late_events(sender) == []


def test_neither_a_failed_multi_nor_its_own_delete_cuts_an_owner(client, owner):
    WATCHES["data"](owner, "/a/own")
    set_acl(client, "/a/own", CLOSED)
    delete_in_multi(client, "/a/own", "/missing")
    delete(owner, "/a/own")
    assert not owner.is_cut


# Rule 2: late events.


@pytest.mark.parametrize("count", [1, 20])
@pytest.mark.parametrize("opened", ["/a", "/b"])
def test_a_used_up_watch_fires_once_when_its_client_may_read(served, client, opened, count):
    watchers = [served.attached() for _ in range(count)]
    miss_change(client, "/a", *watchers)
    miss_change(client, "/b", *watchers)
    assert not any(map(late_events, watchers))
    set_acl(client, opened, OPEN)
    settle(served)
    assert all(late_events(each) == [(CHANGED, opened)] for each in watchers)


def test_the_client_must_be_able_to_read_for_3_s_without_a_break(served, client, watcher):
    miss_change(client, "/a", watcher)
    for acl in (OPEN, CLOSED, OPEN):
        client.send(OpCode.SET_ACL, r.SetAclRequest("/a", acl, -1))
        settle(served, 3000)
        assert late_events(watcher) == []
    settle(served, SCAN_EVERY_MS)
    assert late_events(watcher) == [(CHANGED, "/a")]


def test_a_login_that_lets_it_read_counts_too(client, watcher):
    miss_change(client, "/a", watcher)
    log_in(watcher)
    assert late_events(watcher) == [(CHANGED, "/a")]


def test_a_late_event_needs_the_grant_too():
    company = Company()
    watcher = company.client()
    watcher.get("/common", watch=True)
    company.as_super(OpCode.SET_ACL, r.SetAclRequest("/common", CLOSED, -1))
    company.as_super(OpCode.SET_DATA, r.SetDataRequest("/common", b"new", -1))
    company.change("revoke shop r:/common")
    company.as_super(OpCode.SET_ACL, r.SetAclRequest("/common", OPEN, -1))
    company.run(2 * GRACE_MS, watcher)
    assert late_events(watcher) == []
    company.change("grant shop r:/common")
    company.run(2 * GRACE_MS, watcher)
    assert late_events(watcher) == [(CHANGED, "/common")]


def test_a_hidden_creation_counts_only_once_there_is_a_readable_znode(client, watcher):
    watcher.exists("/a", watch=True)
    create(client, "/a", CLOSED)
    delete(client, "/a")
    assert late_events(watcher) == []
    create(client, "/a")
    assert late_events(watcher) == [(CREATED, "/a")]


@pytest.mark.parametrize(("is_back", "events"), [(False, [DELETED]), (True, [CHANGED, CHILDREN])])
def test_late_events_tell_the_present_state(client, watcher, is_back, events):
    create(client, "/a")
    WATCHES["data"](watcher, "/a")
    WATCHES["children"](watcher, "/a")
    set_acl(client, "/a", CLOSED)
    client.send(OpCode.DELETE, r.DeleteRequest("/a", -1))
    create(client, "/a" if is_back else "/b")
    assert late_events(watcher) == [(each, "/a") for each in events]


def test_the_nearest_ancestor_decides_for_a_deleted_znode(client, watcher):
    create(client, "/a", CLOSED)
    create(client, "/a/b", CLOSED)
    miss_change(client, "/a/b/c", watcher)
    delete(client, "/a/b/c")
    delete(client, "/a/b")
    assert late_events(watcher) == []
    set_acl(client, "/a", OPEN)
    assert late_events(watcher) == [(DELETED, "/a/b/c")]


@pytest.mark.parametrize("has_hashed_keys", [False, True])
def test_an_event_waits_for_the_last_of_many_own_children(served, client, has_hashed_keys):
    served.machine._tree._lists_by_name = not has_hashed_keys
    if has_hashed_keys:
        served.machine._tree.delete_row(Table.META, KEPT_CONTAINERS_KEY)
    owner = served.attached()
    miss_change(client, "/a", owner)
    for number in range(LOOKUPS_PER_TICK + 1):
        owner.create(f"/a/{number}", flags=EPHEMERAL)
    create(owner, "/a/last", CLOSED, EPHEMERAL)
    create(owner, "/elsewhere", CLOSED, EPHEMERAL)
    for path, events in ("/a", []), ("/a/last", [(CHANGED, "/a")]):
        set_acl(client, path, OPEN)
        settle(served)
        assert late_events(owner) == events


def test_no_cursor_outlives_a_tick(served, client, owner, monkeypatch):
    cursors, rows = WeakSet(), type(served.machine.store).rows

    def counted_rows(*arguments):
        cursors.add(cursor := rows(*arguments))
        return cursor

    for number in range(2 * LOOKUPS_PER_TICK):
        owner.create(f"/a/{number}", flags=EPHEMERAL)
    miss_change(client, "/a", owner)
    monkeypatch.setattr(type(served.machine.store), "rows", counted_rows)
    client.send(OpCode.SET_ACL, r.SetAclRequest("/a", OPEN, -1))
    for _ in range(2 * GRACE_MS // SCAN_EVERY_MS):
        settle(served, SCAN_EVERY_MS)
        assert not cursors
    assert late_events(owner) == [(CHANGED, "/a")]


@pytest.mark.parametrize("event", [CHANGED, CREATED, CHILDREN])
def test_a_restored_watch_can_be_used_up_too(client, watcher, event):
    create(client, "/a", CLOSED)
    lists = [("/a",) if each == event else () for each in (CHANGED, CREATED, CHILDREN)]
    watcher.send(OpCode.SET_WATCHES, r.SetWatchesRequest(0, *lists))
    assert late_events(watcher) == []
    log_in(watcher)
    assert late_events(watcher) == [(event, "/a")]


def test_a_lasting_watch_alone_gets_no_late_event(served, client, watcher):
    staying = follower(served)
    WATCHES["persistent"](staying, "/a")
    miss_change(client, "/a", watcher)
    set_acl(client, "/a", OPEN)
    assert late_events(staying) == []


def test_nothing_fires_if_nothing_happened_while_the_client_could_not_read(client, watcher):
    create(client, "/a")
    watcher.get("/a", watch=True)
    set_acl(client, "/a", CLOSED)
    set_acl(client, "/a", OPEN)
    assert late_events(watcher) == []


def test_a_crowd_is_told_over_several_ticks(served, client):
    crowd = [served.attached() for _ in range(2 * LOOKUPS_PER_TICK)]
    miss_change(client, "/a", *crowd)
    set_acl(client, "/a", OPEN)
    waiting = [each for each in crowd if not late_events(each)]
    assert waiting
    settle(served)
    assert all(map(late_events, waiting))


# Rule 3: the end of a lost watch.


@pytest.mark.parametrize("count", [1, 20])
@pytest.mark.parametrize("which", WatcherType)
def test_a_removed_watch_does_not_fire_late(served, client, which, count):
    watchers = [served.attached() for _ in range(count)]
    create(client, "/a")
    for each in watchers:
        each.get("/a", watch=True)
    set_acl(client, "/a", CLOSED)
    client.set("/a", b"new")
    served.commit()  # with many watchers, the event is still queued
    watchers[0].send(OpCode.REMOVE_WATCHES, r.RemoveWatchesRequest("/a", which))
    set_acl(client, "/a", OPEN)
    is_removed = which in (WatcherType.DATA, WatcherType.ANY)
    assert late_events(watchers[0]) == ([] if is_removed else [(CHANGED, "/a")])


@pytest.mark.parametrize("kind", ["data", "persistent"])
@pytest.mark.parametrize("is_changed", [False, True])
def test_a_new_watch_ends_a_lost_one_only_by_firing_it(served, client, watcher, kind, is_changed):
    miss_change(client, "/a", watcher)
    client.send(OpCode.SET_ACL, r.SetAclRequest("/a", OPEN, -1))
    served.commit()
    WATCHES[kind](watcher, "/a")
    if is_changed:
        client.set("/a", b"newer")
    create(client, "/a/child")
    assert late_events(watcher) == ([] if is_changed else [(CHANGED, "/a")])


# Rule 4: too many lost watches.


def test_a_watch_that_has_fired_frees_its_room(client, watcher):
    for path in LONG_PATHS:
        miss_change(client, path, watcher)
        set_acl(client, path, OPEN)
        assert late_events(watcher) == [(CHANGED, path)]
        watcher.take()


@pytest.mark.parametrize("cause", ["reopening", "deletion"])
def test_a_client_with_too_many_lost_watches_is_cut_instead(client, owner, cause):
    for path in LONG_PATHS:
        miss_change(client, path, owner)
        owner.take()
    owner.send(OpCode.REMOVE_WATCHES, r.RemoveWatchesRequest(LONG_PATHS[0], WatcherType.ANY))
    assert len(owner.connection.missed.lost_watches) == 4
    assert not owner.is_cut
    if cause == "reopening":
        set_acl(client, LONG_PATHS[0], OPEN)
    else:
        delete(client, "/a/own")
    assert owner.is_cut


def test_a_client_that_logs_in_after_restoring_many_watches_for_creations_stays(client, watcher):
    for path in LONG_PATHS:
        create(client, path, CLOSED)
    watcher.send(OpCode.SET_WATCHES, r.SetWatchesRequest(0, (), tuple(LONG_PATHS), ()))
    log_in(watcher)
    assert len(late_events(watcher)) == 4
