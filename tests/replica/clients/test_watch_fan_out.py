"""A replica spreads the sending of an event to many watchers over several rounds of its loop.

Each client must still receive the same frames as if the event were sent at once.
"""

import random

import pytest

from coord.base.wire import requests as r
from coord.base.wire.frames import encode_notification
from coord.base.wire.numbers import AddWatchMode, OpCode, WatcherType
from coord.base.wire.records import Acl, Id
from coord.core.replica.clients.watch_fan_out import WATCHERS_MIN, FanOut
from coord.core.state.permissions import OPEN_ACL
from coord.core.state.watches import WatcherGroup
from tests.replica.ensemble import ServedEnsemble
from tests.replica.served import OPEN, Served, ServedClient
from tests.support import frames

PATHS = ["/", "/a", "/a/b", "/a/b/c", "/a/d", "/e"]
AMYS = (Acl(31, Id("auth", "")), Acl(30, Id("world", "anyone")))
IN_SLICES = r.SetWatchesRequest(0, (), ("/missing",) * 600, ())
"""A setWatches so large that it is answered in slices. Later events wait behind its reply."""


def watch_all(client: ServedClient) -> ServedClient:
    client.send(OpCode.ADD_WATCH, r.AddWatchRequest("/", AddWatchMode.PERSISTENT_RECURSIVE))
    client.take()
    return client


def create_many(client: ServedClient, prefix: str, count: int) -> None:
    parts = ((frames.CREATE, frames.create_body(f"{prefix}{n}", b"", 0)) for n in range(count))
    client.send_frame(frames.int32(1) + frames.int32(frames.MULTI) + frames.multi_body(parts))


def log_in(client: ServedClient) -> None:
    body = frames.int32(0) + frames.text("digest") + frames.buffer(b"amy:secret")
    client.send_frame(frames.int32(frames.AUTH_XID) + frames.int32(frames.AUTH) + body)


@pytest.mark.parametrize(("watchers", "changes"), [(1000, 1), (40, 1000)])
def test_a_round_notifies_only_some_of_many_watchers(served, client, watchers, changes):
    crowd = [watch_all(served.attached()) for _ in range(watchers)]
    create_many(client, "/n", changes)
    served.commit()
    told = [0]
    assert not any(each.connection.outbox for each in crowd)
    while served.clients.back_pressure.can_go_on:
        served.clients.go_on()
        told.append(sum(bool(each.connection.outbox) for each in crowd))
        assert told[-1] - told[-2] <= watchers // 4
    assert all(each.xids() == [-1] * changes for each in crowd)


def test_a_watcher_that_asks_before_its_turn_gets_its_events_first(served, client):
    *_, reader, pinger = [watch_all(served.attached()) for _ in range(20)]
    create_many(client, "/n", 2)
    served.commit()
    xid = reader.get("/n0")
    pinger.send(OpCode.PING, xid=-2)
    assert (reader.xids(), pinger.xids()) == ([-1, -1, xid], [-1, -1, -2])


def test_a_create_event_hidden_by_an_acl_is_counted_even_while_fan_out_is_pending(served, client):
    *_, last = [watch_all(served.attached()) for _ in range(20)]
    unreadable = (Acl(30, Id("world", "anyone")),)
    client.send(OpCode.CREATE, r.CreateRequest("/a", b"", unreadable, 0))
    served.commit()
    assert last.connection.caller.count_hidden() == 1


def test_entries_wait_while_too_many_events_do():
    ensemble = ServedEnsemble.led(3, log_kept=1000)
    late = ensemble.followers[1]
    writer = ensemble.client(ensemble.leader)
    crowd = [watch_all(ensemble.client(late)) for _ in range(10)]
    ensemble.pause(late)
    for number in range(20):
        writer.create(f"/{number}")
        ensemble.run(20)
    replica = ensemble[late].replica
    fan_out = replica.clients.back_pressure.fan_out
    fan_out.slice_events = 1
    fan_out.gathered_bytes_max = 0
    ensemble.resume()
    ensemble.until(lambda: replica.is_behind and fan_out.is_behind)
    before = replica.applied.index
    ensemble[late].round([])
    assert replica.applied.index == before
    ensemble.until(lambda: ensemble.is_level() and not replica.can_go_on)
    assert all(each.xids() == [-1] * 20 for each in crowd)


def act(rng: random.Random, client: ServedClient) -> None:
    path = rng.choice(PATHS)
    rng.choice(
        [
            lambda: client.create(path),
            lambda: client.set(path, b""),
            lambda: client.send(OpCode.DELETE, r.DeleteRequest(path, -1)),
            lambda: client.send(
                OpCode.SET_ACL, r.SetAclRequest(path, rng.choice([OPEN, AMYS]), -1)
            ),
            lambda: client.exists(path, watch=True),
            lambda: client.send(OpCode.GET_CHILDREN, r.GetChildrenRequest(path, watch=True)),
            lambda: client.send(OpCode.ADD_WATCH, r.AddWatchRequest(path, rng.randrange(2))),
            lambda: client.send(
                OpCode.REMOVE_WATCHES, r.RemoveWatchesRequest(path, WatcherType.ANY)
            ),
            lambda: client.send(OpCode.PING, xid=-2),
            lambda: rng.random() < 0.1 and log_in(client),
            lambda: rng.random() < 0.1 and client.send(OpCode.SET_WATCHES, IN_SLICES),
        ]
    )()


def received(seed: int, few_watchers: int) -> list[list[bytes]]:
    """Let eight clients send random requests, and return the frames that each has received."""
    rng = random.Random(seed)
    served = Served()
    served.watches.few_watchers = few_watchers
    served.clients.back_pressure.fan_out.slice_events = 100
    clients = [served.attached() for _ in range(8)]
    for _ in range(1500):
        act(rng, rng.choice(clients))
        if rng.random() < 0.2:
            served.commit()
        if rng.random() < 0.1:
            served.clients.go_on()
    served.commit()
    while served.clients.back_pressure.can_go_on:
        served.clients.go_on()
    return [client.received_frames() for client in clients]


@pytest.mark.parametrize("seed", range(6))
def test_feeds_change_nothing_of_what_a_client_gets(seed):
    assert received(seed, few_watchers=seed % 3) == received(seed, few_watchers=100)


def test_the_events_of_a_small_group_count_as_those_of_32_watchers(client):
    fan_out = FanOut()
    group = WatcherGroup(b"/a")
    group.watchers = [client.connection]
    group.is_large = True
    fan_out.gathered_bytes_max = WATCHERS_MIN * len(encode_notification(1, b"/a", 1))
    for is_behind in False, True:
        fan_out.tell([group], 1, b"/a", 1, OPEN_ACL)
        assert fan_out.is_behind == is_behind


def test_a_watcher_follows_a_feed_once_however_many_events_wait(served, client):
    crowd = [watch_all(served.attached()) for _ in range(20)]
    create_many(client, "/n", 5)
    served.commit()
    assert {len(each.connection.feeds) for each in crowd} == {1}
    crowd[0].connection.abort()
    assert crowd[0].connection.feeds == []
