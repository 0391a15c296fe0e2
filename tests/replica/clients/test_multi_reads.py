"""A multiRead answers up to 64 MiB, from one state, while other clients are served."""

from struct import unpack_from

import pytest

from coord.base import jute
from coord.base.wire import requests as r
from coord.base.wire.errors import BadArguments, MarshallingError, NoAuth, NoNode
from coord.base.wire.multi import MultiOperation, MultiReply, MultiRequest
from coord.base.wire.numbers import OpCode, Permission
from coord.base.wire.records import Acl, Id
from coord.core.operations.slices import REPLY_BYTES_MAX, SLICE_NAMES
from coord.core.state.dict_store import DictStore
from tests.replica.clients.long_replies import fill, finish
from tests.replica.served import Served, ServedClient

WIDE = [f"{number:05}" for number in range(2 * SLICE_NAMES + 1)]
LARGE = bytes(1_000_000)


@pytest.fixture
def served() -> Served:
    store = DictStore()
    served = Served(store=store)
    fill(served, store, "/wide", WIDE)
    fill(served, store, "/narrow", WIDE[:600])
    owner = served.attached()
    owner.create("/a", b"old")
    owner.create("/large", LARGE)
    closed = (Acl(Permission.WRITE, Id("world", "anyone")),)
    owner.send(OpCode.CREATE, r.CreateRequest("/closed", b"secret", closed, 0))
    served.commit()
    return served


def get(path: str) -> MultiOperation:
    return MultiOperation(OpCode.GET_DATA, r.GetDataRequest(path, watch=False))


def ls(path: str) -> MultiOperation:
    return MultiOperation(OpCode.GET_CHILDREN, r.GetChildrenRequest(path, watch=False))


def ask(client: ServedClient, parts: list[MultiOperation]) -> int:
    return client.send(OpCode.MULTI_READ, MultiRequest(tuple(parts)))


def results_in(body: bytes) -> list:
    return [each.reply for each in jute.decode_all(MultiReply, body).results]


def answer(served: Served, parts: list[MultiOperation]) -> list | int:
    """Send a multiRead from a new client. Return its results, or the whole request's error."""
    client = served.attached()
    ask(client, parts)
    finish(served)
    ((_, error, body),) = client.replies()
    return error or results_in(body)


def test_each_part_has_the_same_result_in_a_long_multi_read_as_in_a_short_one(served):
    paths = ("/a", "/none", "/closed", "", "/", "no/slash", "/narrow")
    parts = [read(path) for path in paths for read in (get, ls)]
    short = answer(served, parts)
    assert (short[0].data, short[1].children) == (b"old", ())
    assert [each.code for each in short[2:6]] == [NoNode.code] * 2 + [NoAuth.code] * 2
    long = answer(served, [*parts, ls("/wide"), *parts])
    assert sorted(long.pop(len(parts)).children) == WIDE
    assert long == short * 2


def test_a_batch_of_a_thousand_short_reads_is_answered_at_once(served, client):
    ask(client, [get("/a")] * 1000)
    ((_, _, body),) = client.replies()
    assert len(results_in(body)) == 1000


@pytest.mark.parametrize(
    ("parts", "steps_min"),
    [
        ([ls("/wide")] * 2, 4),
        ([ls("/narrow")] * 50, 5),
        ([get("/none")] * 15_000, 20),
        ([get("/large")] * 20, 6),
    ],
    ids=["long lists", "many short lists", "many parts", "much data"],
)
def test_other_clients_are_served_during_a_long_multi_read(served, client, other, parts, steps_min):
    ask(client, parts)
    steps = 0
    while served.clients.back_pressure.sliced:
        other.get("/a")
        assert len(other.replies()) == 1
        served.clients.go_on()
        steps += 1
    assert steps >= steps_min
    ((_, _, body),) = client.replies()
    assert len(results_in(body)) == len(parts)


def test_a_long_multi_read_shows_the_state_at_its_beginning(served, client, other):
    zxid = served.machine.zxid
    ask(client, [get("/a"), ls("/wide"), get("/a"), ls("/a"), get("/b")])
    other.set("/a", b"new")
    for path in ("/a/child", "/wide/later", "/b"):
        other.create(path)
    served.commit()
    finish(served)
    (frame,) = client.received_frames()
    assert unpack_from(">q", frame, 4) == (zxid,)
    first, wide, second, children, missing = results_in(frame[16:])
    assert (first.data, second, children.children) == (b"old", first, ())
    assert (sorted(wide.children), missing.code) == (WIDE, NoNode.code)


def test_a_long_multi_read_between_two_writes_sees_only_the_first(served, client):
    client.set("/a", b"first")
    ask(client, [ls("/wide"), get("/a")])
    client.set("/a", b"second")
    served.commit()
    finish(served)
    _, (_, _, body), _ = client.replies()
    assert results_in(body)[1].data == b"first"


def test_beyond_64_mib_the_whole_request_has_bad_arguments(served):
    fits = [get("/large")] * (REPLY_BYTES_MAX // len(LARGE))
    assert [each.data for each in answer(served, fits)] == [LARGE] * 67
    assert answer(served, [*fits, get("/large")]) == BadArguments.code


def test_a_malformed_part_fails_the_whole_request_however_late_it_comes(served, client):
    body = jute.encode(MultiRequest((ls("/wide"), get("/a"))))
    client.send_frame((1).to_bytes(4) + OpCode.MULTI_READ.to_bytes(4) + body[:-11])
    finish(served)
    assert client.replies() == [(1, MarshallingError.code, b"")]
