"""A replica builds long replies in slices, keeps them in order, and serves others meanwhile."""

from struct import pack, unpack_from

import pytest

from coord.base import jute
from coord.base.wire import requests as r
from coord.base.wire.multi import MultiOperation, MultiRequest
from coord.base.wire.opcodes import OpCode
from coord.base.wire.records import WatcherEvent
from coord.core.operations.slices import REPLY_BYTES_MAX, SLICE_NAMES, SLICE_PATHS, Slices
from coord.core.replica.clients.back_pressure import SLICED_BYTES_MAX
from coord.core.replica.clients.connections import OUTBOX_PAUSE_BYTES
from coord.core.replica.clients.outbox import SLICED_MAX, UNDER_WAY_MAX
from coord.core.state.dict_store import DictStore
from coord.core.state.store import Listing
from tests.replica.clients.long_replies import MANY, children, fill, finish, grow
from tests.replica.served import Served, ServedClient

SLICES = 4  # three slices with names, and one that finds no more
EPHEMERAL = 1
GET_WIDE = r.GetDataRequest("/wide", watch=False)


class Counted(Listing):
    """A listing of children that tells its store how many names were read, and when it closes."""

    def __init__(self, store: CountingStore, values: list[bytes]) -> None:
        super().__init__(values)
        self.store = store
        store.open_listings.append(self)

    def take(self, count: int) -> list[bytes]:
        taken = super().take(count)
        self.store.taken += len(taken)
        return taken

    def close(self) -> None:
        if self in self.store.open_listings:
            self.store.open_listings.remove(self)


class CountingStore(DictStore):
    def __init__(self) -> None:
        super().__init__()
        self.taken = 0
        self.open_listings: list[Counted] = []
        self.greatest = 0

    def children(self, path: bytes) -> list[bytes]:
        names = super().children(path)
        self.taken += len(names)
        return names

    def listing(self, path: bytes) -> Counted:
        listing = Counted(self, super().children(path))
        self.greatest = max(self.greatest, len(self.open_listings))
        return listing


@pytest.fixture
def store() -> CountingStore:
    return CountingStore()


@pytest.fixture
def served(store: CountingStore) -> Served:
    served = Served(store=store)
    fill(served, store, "/wide", [f"{number:05}" for number in range(MANY)])
    return served


def names_in(body: bytes) -> list[str]:
    return list(jute.decode_all(r.GetChildrenReply, body).children)


def test_others_are_served_after_every_few_thousand_names(served, client, other, store):
    xid = children(client)
    steps = 0
    while served.clients.back_pressure.sliced:
        assert store.taken <= SLICE_NAMES
        store.taken = 0
        other.get("/wide")
        assert len(other.replies()) == 1
        assert client.replies() == []
        steps += 1
        served.clients.go_on()
    assert steps == SLICES - 1
    ((answered, error, body),) = client.replies()
    assert error == 0
    assert answered == xid
    assert sorted(names_in(body)) == [f"{number:05}" for number in range(MANY)]
    assert store.open_listings == []


def test_a_list_shows_one_moment_and_later_events_follow_it(served, client, other):
    zxid = served.machine.zxid
    client.send(OpCode.GET_CHILDREN2, r.GetChildren2Request("/wide", watch=True))
    other.create("/wide/later")
    other.send(OpCode.DELETE, None)  # malformed: changes nothing
    served.commit()
    assert client.received_frames() == []
    finish(served)
    frame, event = client.received_frames()
    assert unpack_from(">i", event) == (-1,)
    assert unpack_from(">q", frame, 4) == (zxid,)
    reply = jute.decode_all(r.GetChildren2Reply, frame[16:])
    assert sorted(reply.children) == [f"{number:05}" for number in range(MANY)]
    assert reply.stat.num_children == MANY


@pytest.mark.parametrize("opcode", [OpCode.SET_WATCHES, OpCode.SET_WATCHES2])
def test_a_change_is_reported_though_the_connection_broke_during_set_watches(served, opcode):
    """The reply to one setWatches must not carry a zxid beyond changes not yet reported.

    A client with many watches restores them in several requests. If it has to reconnect in between,
    it asks only for the changes after the newest zxid that it has received.
    """
    none = [f"/{'long' * 20}{number}" for number in range(1000)]
    lists = ((), none, ()), (["/wide"], (), ())
    since = served.machine.zxid
    served.attached().set("/wide", b"new")
    served.commit()
    for parts in (lists[:1], lists):
        client = served.attached()
        for part in parts:
            # setWatches ignores the two further lists
            client.send(opcode, r.SetWatches2Request(since, *part, (), ()), xid=-8)
        finish(served)
        zxids = [unpack_from(">iq", frame) for frame in client.received_frames()]
        since = max(since, zxids[0][1])
        served.clients.closed(client.connection)
    assert [xid for xid, _ in zxids] == [-8, -1, -8]


def test_during_a_long_reply_pings_are_answered_and_other_requests_wait(served, client):
    first = children(client)
    second = client.set("/wide", b"new")
    third = client.get("/wide")
    fourth = client.sync()
    last = client.send(OpCode.CLOSE_SESSION)
    client.send(OpCode.PING, xid=-2)
    assert served.clients.origin.pending_bytes == 0
    assert client.xids() == [-2]
    finish(served)
    assert client.xids() == [first]
    served.commit()
    replies = client.replies()
    assert [xid for xid, _, _ in replies] == [second, third]
    assert replies[1][2].startswith(pack(">i", 3) + b"new")
    served.pass_barrier()
    served.commit()
    assert client.xids() == [fourth, last]
    assert client.is_cut


def test_a_ping_that_overtakes_an_event_carries_the_zxid_from_before_it(served):
    lister = served.attached()
    other = served.attached()
    lister.exists("/event", watch=True)
    lister.replies()
    listed = children(lister)
    other.create("/event")
    served.commit()
    lister.send(OpCode.PING, xid=-2)
    assert [unpack_from(">iq", frame) for frame in lister.received_frames()] == [(-2, 0)]
    finish(served)
    lister.send(OpCode.PING, xid=-2)
    assert lister.xids() == [listed, -1, -2]


def test_a_read_behind_the_clients_own_write_keeps_its_order_among_events(served, client, other):
    client.exists("/event", watch=True)
    client.replies()
    expected = [client.set("/wide", b"1"), children(client), client.set("/wide", b"2")]
    expected += [client.get("/wide"), -1]
    other.create("/event")
    expected.append(client.set("/wide", b"3"))
    served.commit()
    finish(served)
    assert client.xids() == expected


def test_a_second_list_is_begun_when_the_client_has_taken_the_first(served, store):
    long = "n" * (OUTBOX_PAUSE_BYTES // SLICE_NAMES)
    fill(served, store, "/long", [f"{number:05}{long}" for number in range(SLICE_NAMES + 1)])
    lister = served.attached()
    first = children(lister, "/long")
    second = children(lister, "/long")
    finish(served)
    assert not served.clients.back_pressure.sliced
    assert lister.xids() == [first]
    lister.connection.sent(0)  # as the driver reports once all output is sent
    finish(served)
    assert lister.xids() == [second]
    assert lister.connection in served.clients.back_pressure.waiting
    lister.connection.sent(0)
    served.clients.go_on()
    assert not served.clients.back_pressure.are_due
    assert not lister.connection.parking


def test_a_connection_that_closes_drops_its_slices(served, store):
    lister = served.attached()
    cut = served.attached()
    children(lister)
    children(cut)
    assert len(store.open_listings) == 2
    served.clients.closed(lister.connection)
    cut.connection.abort()
    assert store.open_listings == []
    served.clients.closed(cut.connection)
    finish(served)
    assert not served.clients.back_pressure.are_due


def test_many_lists_behind_an_own_write_are_made_one_after_the_other(served, client, store):
    expected = [client.set("/wide", b"1")]
    expected += [children(client) for _ in range(2 * SLICED_MAX)]
    expected += [client.set("/wide", b"2")]
    served.commit()
    xids: list[int] = []
    while len(xids) < len(expected):
        finish(served)
        xids += client.take()
        served.commit()
    assert xids == expected
    assert store.greatest == 1


def test_lists_of_just_over_a_slice_between_own_writes_are_all_answered(served, client, store):
    fill(served, store, "/longer", [str(number) for number in range(SLICE_NAMES + 1)])
    expected = []
    for _ in range(3 * SLICED_MAX):
        expected += [client.set("/longer", b""), children(client, "/longer")]
    xids: list[int] = []
    while len(xids) < len(expected) and not client.is_cut:
        served.commit()
        finish(served)
        xids += client.take()
    assert xids == expected


def test_a_client_is_cut_when_many_of_its_lists_grew_long_between_its_own_writes(served, store):
    client = served.attached()
    client.create("/grown")
    served.commit()
    for _ in range(SLICED_MAX + 1):
        client.set("/grown", b"1")
        children(client, "/grown")
    client.set("/grown", b"2")
    grow(served, store, "/grown", [str(number) for number in range(SLICE_NAMES + 1)])
    served.commit()
    assert client.is_cut
    assert store.open_listings == []
    served.clients.closed(client.connection)
    assert "very large replies" in served.warnings[0]


def test_a_bounded_number_of_lists_are_built_at_once_and_all_are_answered(served, store):
    clients = [served.attached() for _ in range(UNDER_WAY_MAX + 5)]
    for client in clients:
        children(client)
    assert len(store.open_listings) == UNDER_WAY_MAX
    finish(served)
    assert [len(client.xids()) for client in clients] == [1] * len(clients)
    assert store.greatest == UNDER_WAY_MAX


def test_a_short_list_does_not_wait_for_a_long_one(served, store):
    long = served.attached()
    short = served.attached()
    fill(served, store, "/short", [str(number) for number in range(SLICE_NAMES + 1)])
    children(long)
    children(short, "/short")
    while not short.xids():
        served.clients.go_on()
    assert long.xids() == []
    finish(served)
    assert len(long.xids()) == 1


class LongNames(DictStore):
    """A store whose listings return names so long that the reply exceeds its limit."""

    def listing(self, path: bytes) -> Listing:
        names = super().children(path)
        return Listing([b"n" * (REPLY_BYTES_MAX // SLICE_NAMES)] * len(names))


def test_the_words_that_list_everything_are_answered_one_after_the_other(served):
    begun = []

    def listing(word: str) -> Slices:
        begun.append(word)
        yield
        return [word.encode()]

    askers = [served.client() for _ in range(3)]
    for asker, word in zip(askers, (b"dump", b"wchc", b"wchp"), strict=True):
        served.clients.received(asker.connection, word)
    served.clients.answer_commands(listing)
    finish(served)
    assert begun == ["dump"]
    served.clients.closed(askers[1].connection)  # this client gives up waiting
    assert b"".join(askers[0].connection.take_output()) == b"dump"
    assert begun == ["dump"]
    served.clients.closed(askers[0].connection)
    finish(served)
    assert begun == ["dump", "wchp"]
    assert b"".join(askers[2].connection.take_output()) == b"wchp"


def test_a_list_that_is_too_long_to_be_kept_is_refused_and_the_connection_goes_on():
    store = LongNames()
    served = Served(store=store)
    fill(served, store, "/wide", [str(number) for number in range(SLICE_NAMES + 1)])
    client = served.attached()
    xid = children(client)
    finish(served)
    assert client.replies() == [(xid, -5, b"")]
    client.get("/")
    assert len(client.replies()) == 1


def test_set_watches_on_many_paths_tells_what_was_missed_before_its_reply(served, client, other):
    paths = tuple(f"/wide/{number:05}" for number in range(3 * SLICE_PATHS))
    client.send(OpCode.SET_WATCHES, r.SetWatchesRequest(0, paths, (), ()), xid=-8)
    later = client.get("/wide")
    assert len(client.replies()) == SLICE_PATHS
    other.set("/wide", b"new")
    served.commit()
    while served.clients.back_pressure.sliced:
        served.clients.go_on()
    replies = client.replies()
    assert [xid for xid, _, _ in replies] == [-1] * (2 * SLICE_PATHS) + [-8, later]
    told = {jute.decode(WatcherEvent, body)[0].path for xid, _, body in replies if xid == -1}
    assert told == set(paths[SLICE_PATHS:])


def test_very_many_ephemerals_are_listed_in_slices():
    served = Served()
    owner = served.attached()
    paths = [f"/e{number:05}" for number in range(SLICE_NAMES + 1)]
    for path in paths:
        owner.create(path, flags=EPHEMERAL)
    served.commit()
    owner.replies()
    owner.send(OpCode.GET_EPHEMERALS, r.GetEphemeralsRequest("/"))
    assert served.clients.back_pressure.sliced
    finish(served)
    ((_, _, body),) = owner.replies()
    assert sorted(jute.decode_all(r.GetEphemeralsReply, body).paths) == paths


def test_few_children_with_long_names_are_listed_in_slices_too(served, client, store):
    fill(served, store, "/long", [f"{number:0100000}" for number in range(100)])
    store.taken = 0
    xid = children(client, "/long")
    assert store.taken < 100
    finish(served)
    [(answered, error, body)] = client.replies()
    assert (answered, error, unpack_from(">i", body)[0]) == (xid, 0, 100)


def test_long_replies_that_hold_much_together_are_finished_one_by_one(served):
    held: dict[int, int] = {}

    def gathering(number: int) -> Slices:
        for size in range(0, REPLY_BYTES_MAX, 1 << 20):
            held[number] = size
            yield size
        del held[number]
        return []

    sliced = served.clients.back_pressure.sliced
    for number in range(UNDER_WAY_MAX):
        sliced.begin(served.attached().connection, gathering(number))
    while sliced:
        assert sum(held.values()) <= 2 * REPLY_BYTES_MAX
        sliced.make_slice()


def test_lists_that_have_waited_behind_writes_are_all_answered_though_they_are_many(served):
    clients = [served.attached() for _ in range(UNDER_WAY_MAX + 5)]
    expected = [[client.set("/", b""), children(client)] for client in clients]
    served.commit()
    finish(served)
    assert [client.xids() for client in clients] == expected


def test_a_client_that_is_cut_during_a_long_reply_leaves_nothing_held(served, client, store):
    client.exists("/event", watch=True)
    children(client)
    served.attached().create("/event")
    served.commit()
    assert len(client.connection.held) == 2
    client.connection.abort()
    finish(served)
    assert (len(client.connection.held), client.connection.held_bytes) == (0, 0)
    assert (client.xids(), store.open_listings) == ([], [])


def leave_very_much_unread(served: Served, reader: ServedClient) -> None:
    reader.connection.sent(SLICED_BYTES_MAX + 1)
    served.clients.back_pressure.park(reader.connection)
    served.clients.go_on()


def test_a_huge_children_reply_waits_while_unsent_replies_exceed_the_memory_limit(
    served, client, other, store
):
    names = [f"{number:0300}" for number in range(MANY)]
    fill(served, store, "/long", names)
    leave_very_much_unread(served, other)
    xids = [children(client, "/long"), client.get("/long")]
    finish(served)
    store.taken = 0
    finish(served)
    assert (client.xids(), store.open_listings, store.taken) == ([], [], 0)
    other.connection.sent(0)
    finish(served)
    ((xid, _, body),) = client.replies()
    assert sorted(names_in(body)) == names
    client.take()
    assert [xid, *client.xids()] == xids


@pytest.mark.parametrize(
    ("opcode", "request_"),
    [
        (OpCode.SET_WATCHES, r.SetWatchesRequest(0, (), ("/none",) * 9 * SLICE_PATHS, ())),
        (OpCode.SET_WATCHES2, r.SetWatches2Request(0, (), (), (), ("/a",) * 1000, ())),
        (OpCode.GET_CHILDREN, r.GetChildrenRequest("/wide", watch=False)),
        (OpCode.MULTI_READ, MultiRequest((MultiOperation(OpCode.GET_DATA, GET_WIDE),) * 6000)),
    ],
    ids=["setWatches", "setWatches2", "getChildren", "multiRead"],
)
def test_slow_readers_do_not_delay_other_clients_replies_below_1_mib(
    served, client, other, opcode, request_
):
    leave_very_much_unread(served, other)
    xid = client.send(opcode, request_)
    assert served.clients.back_pressure.sliced
    finish(served)
    assert [reply[:2] for reply in client.replies()] == [(xid, 0)]


def test_a_long_list_of_ephemerals_holds_only_those_with_the_prefix(served, client):
    for number in range(40):
        client.create(f"/{number:0100000}", flags=EPHEMERAL)
        served.commit()
    client.create("/wanted", flags=EPHEMERAL)
    served.commit()
    client.take()
    client.send(OpCode.GET_EPHEMERALS, r.GetEphemeralsRequest("/w"))
    assert served.clients.back_pressure.sliced
    finish(served)
    ((_, _, body),) = client.replies()
    assert jute.decode_all(r.GetEphemeralsReply, body).paths == ("/wanted",)
