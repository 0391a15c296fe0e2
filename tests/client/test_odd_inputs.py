"""Odd arguments, odd replies and old servers: the client refuses them, or copes."""

import logging
import pickle
from logging.handlers import BufferingHandler
from math import inf
from typing import Literal

import attrs
import pytest
import trio

from coord import client, jute
from coord.client.connection import log_in
from coord.client.logs import LibraryLog
from coord.client.mirror import Mirror
from coord.client.waiting import with_wait_limit
from coord.client.watch_registry import WatchRegistry
from coord.wire.connection import ClientConnection, Reply
from coord.wire.frames import encode_frame, encode_notification
from coord.wire.numbers import EventType, OpCode, WatcherType
from coord.wire.records import ConnectRequest, ConnectResponse, StatRecord
from coord.wire.requests import SaslReply
from tests.client.waiting import until_quiet


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda zk: zk.set_limit("/a", -1), "admits -1"),
        (lambda zk: zk.semaphore("/a", 0), "admits 0"),
        (lambda zk: zk.keep("/a", seconds=0), "not for 0"),
        (lambda zk: zk.keep("/a", seconds=inf), "not for inf"),
        (lambda zk: zk.put_many(5), "znodes must be as"),
        (lambda zk: zk.put_many([("/a", b"1", 0)]), "znodes must be as"),
        (lambda zk: zk.add_auth("sasl", "ann:secret"), r"give it to connect\(\)"),
        (lambda _: client.ClientConfig("a", tls="yes"), "tls: 'yes' is neither true nor false"),
    ],
)
async def test_an_invalid_argument_is_named_and_nothing_is_written(fake, zk, call, message):
    with pytest.raises(ValueError, match=message):
        await call(zk)
    assert fake.tree.names("/") == []


async def test_the_invalid_argument_of_a_transaction_is_named(zk):
    with pytest.raises(ValueError, match=r"write 'text'\.encode\(\)"):
        async with zk.transaction() as both:
            both.check("/")
            both.create("/a", "text")


def test_a_literal_takes_its_choices_and_no_equal_value_of_another_type():
    assert client.JSON.decode(b"1", Literal["a", 1]) == 1
    with pytest.raises(client.BadData, match="'a' or 1 is needed, not True"):
        client.JSON.decode(b"true", Literal["a", 1])


def test_a_guard_that_the_first_release_pickled_loads():
    pickled = b"ccoord.client.transactions\nGuard\n)\x81}Vpath\nV/lock/a\nsb."
    guard = pickle.loads(pickled)
    assert (guard, guard.is_over()) == (client.Guard("/lock/a"), False)


STAT = StatRecord(*range(11))


def test_a_stat_has_the_fields_of_the_wire_in_their_order():
    assert client.Stat.of(STAT) == client.Stat.read(jute.encode(STAT)) == attrs.astuple(STAT)


@pytest.mark.parametrize(
    ("read", "body"),
    [
        (client.Stat.read, bytes(67)),
        (client.Znode.read, bytes(3)),
        (client.Znode.read, b"\0\0\0\2a" + bytes(68)),
        (client.Znode.read, b"\0\0\0\0a" + bytes(68)),
        (client.Znode.read, b"\xff\xff\xff\xffa" + bytes(68)),
    ],
)
def test_a_reply_of_the_wrong_length_is_refused(read, body):
    with pytest.raises(jute.DecodeError):
        read(body)


async def test_a_login_refuses_a_challenge_of_another_mechanism():
    class KerberosServer:
        async def ask_first(self, opcode, request):
            return Reply(1, 0, 0, jute.encode(SaslReply(b"")))

    with pytest.raises(client.AuthFailed, match="takes no passwords"):
        await log_in(KerberosServer(), b"ann:secret")


async def test_an_event_of_an_unknown_type_wakes_nobody():
    wire, registry = ClientConnection(), WatchRegistry()
    wire.connect_frame(ConnectRequest(0, 0, 10_000, 0, bytes(16), read_only=False))
    wire.receive(encode_frame(jute.encode(ConnectResponse(0, 10_000, 1, bytes(16)))))
    (waiter := registry.wait_for("/a", WatcherType.DATA)).lower_flag()
    registry.notify(*wire.receive(encode_notification(99, b"/a", 7)))
    assert not waiter.is_raised


@pytest.mark.parametrize(
    ("path", "is_read"), [("/zookeeper", False), ("/zookeeper/a", False), ("/zookeepers", True)]
)
def test_a_mirror_ignores_the_events_of_the_hidden_subtree(path, is_read):
    mirror = Mirror(is_deep=True, has_data=True, hidden="/zookeeper")
    mirror.begin()
    mirror.found(mirror.next_read(), 1, client.Stat(*[0] * 11), b"", None)
    mirror.change(EventType.NODE_DATA_CHANGED, path)
    assert mirror.has_reads is is_read


async def test_a_server_without_containers_gets_a_persistent_znode(fake, zk):
    fake.refuse_next(OpCode.CREATE_CONTAINER, client.Unimplemented.code)
    await zk._calls.ensure("/a", container=True)
    assert ("/a" in fake.tree, fake.requests[OpCode.CREATE2]) == (True, 1)
    fake.refuse_next(OpCode.CREATE2, client.Unimplemented.code)
    with pytest.raises(client.Unimplemented):
        await zk.ensure_path("/b")


async def test_a_path_that_exists_needs_no_right_to_create_it(fake, zk):
    fake.tree.put("/a", b"")
    fake.refuse_next(OpCode.CREATE2, client.NoAuth.code)
    await zk.ensure_path("/a")
    assert fake.requests[OpCode.CREATE2] == 1


async def test_a_cache_on_an_old_server_removes_the_watches_that_only_it_needed(fake, zk):
    fake.unknown = {OpCode.ADD_WATCH}
    for path in ("/a", "/a/b", "/a/c"):
        fake.tree.put(path, b"")
    async with zk.watch("/a/c") as states:
        async with zk.cache("/a"):
            await anext(states)
            assert fake.connections[-1].watched() == {"/a", "/a/b", "/a/c"}
        await trio.sleep(2)
        assert fake.connections[-1].watched() == {"/a/c"}


async def test_a_client_that_may_not_read_the_members_warns_and_goes_on(fake, caplog):
    fake.refuse_next(OpCode.GET_DATA, client.NoAuth.code)
    async with fake.connect(follow_members=True) as zk:
        await until_quiet()
        assert "the members of the ensemble cannot be followed" in caplog.text
        assert await zk.create("/a") == "/a"


async def test_a_hold_that_comes_just_after_its_time_limit_begins_no_body(autojump_clock):
    class LateHold:
        async def __aenter__(self):
            with trio.CancelScope(shield=True):
                await trio.sleep(3)

        async def __aexit__(self, *exception):
            pass

    with pytest.raises(trio.WouldBlock, match="2 s have passed"):
        async with with_wait_limit(2, lambda wait: LateHold()):
            pytest.fail("the body has begun")


def test_a_line_that_has_no_handler_under_either_name_goes_to_the_last_resort(monkeypatch):
    monkeypatch.setattr(logging, "lastResort", last := BufferingHandler(9))
    for name in ("coord.client.keeper", "client.keeper"):
        monkeypatch.setattr(logging.getLogger(name), "propagate", False)
    LibraryLog("keeper").warning("slow")
    assert [each.name for each in last.buffer] == ["coord.client.keeper"]
