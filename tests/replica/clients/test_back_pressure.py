"""Back pressure on clients: how much a replica buffers for them, and who is served meanwhile."""

from itertools import cycle
from struct import pack, unpack_from

import pytest

from coord.base.wire.opcodes import OpCode
from coord.core.replica.clients import back_pressure, connections
from coord.core.replica.clients.back_pressure import PORTION_BYTES, TURN_BYTES, UNSENT_BYTES_MAX
from coord.core.replica.clients.outbox import FINISH_MS
from tests.replica.clients.encoded_requests import get, put, sync
from tests.replica.served import Served, ServedClient, limited

LARGE = 100_000
REPLY_BYTES = LARGE + 200
COUNT = 400


@pytest.fixture
def served(served: Served) -> Served:
    """A replica with the znodes /large, of 100 kB, and /small."""
    writer = served.attached()
    writer.create("/large", b"x" * LARGE)
    writer.create("/small", b"0")
    served.commit()
    return served


def taken(client: ServedClient) -> list[int]:
    """Drain all of a client's replies, and return their xids.

    Asserts that the buffered output never exceeds its limit by more than one reply.
    """
    xids: list[int] = []
    while client.connection.outbox:
        assert client.connection.outbox_bytes <= connections.OUTBOX_PAUSE_BYTES + REPLY_BYTES
        xids += client.take()
    return xids


@pytest.mark.parametrize("before", [[], [put(0, b"1")], [put(0, b"1"), sync(1)]])
def test_reads_are_answered_as_their_client_takes_the_answers(served, client, before):
    client.ask([*before, *(get(xid) for xid in range(len(before), COUNT))])
    served.commit()
    if len(before) == 2:
        served.pass_barrier()
    assert taken(client) == list(range(COUNT))
    assert not served.clients.back_pressure.are_due
    assert client.connection.queue_bytes == client.connection.parked_bytes == 0


def test_a_replica_goes_idle_once_all_requests_behind_a_sync_are_answered(served):
    pauses = served.clients.back_pressure
    served.attached().ask([sync(1), get(2, "/small")])
    served.pass_barrier()
    for _ in range(3):
        if pauses.are_due:  # as the replica's loop does
            served.clients.go_on()
    assert not pauses.can_go_on


def test_a_write_behind_long_answers_waits_for_them_and_they_do_not_see_it(served, client):
    reads = [get(xid) for xid in range(1, COUNT)]
    client.ask([put(0, b"1"), *reads, get(COUNT, "/small"), put(COUNT + 1, b"2")])
    served.commit()
    xids: list[int] = []
    seen = b""
    while client.connection.outbox:
        assert client.connection.outbox_bytes <= connections.OUTBOX_PAUSE_BYTES + REPLY_BYTES
        for frame in client.received_frames():
            xids.append(unpack_from(">i", frame)[0])
            seen = frame[20:21] if xids[-1] == COUNT else seen
        client.take()
        served.commit()
    assert xids == list(range(COUNT + 2))
    assert seen == b"1"


def test_a_read_of_data_that_the_client_has_just_written_counts_as_long(served, client):
    writes = put(0, b"y" * LARGE), put(COUNT, b"2")
    client.ask([writes[0], *(get(xid, "/small") for xid in range(1, COUNT)), writes[1]])
    served.commit()
    assert client.connection.outbox_bytes <= connections.OUTBOX_PAUSE_BYTES + REPLY_BYTES


@limited(outstanding_max=3)
def test_beyond_the_greatest_number_of_writes_each_client_may_have_one(served):
    greedy = served.attached()
    modest = served.attached()
    greedy.ask([put(xid, b"1") for xid in range(8)])
    modest.ask([put(0, b"2"), put(1, b"3")])
    in_flight = []
    while pending := len(served.clients.origin.pending):
        in_flight.append(pending)
        served.commit()
        served.clients.go_on()
    assert in_flight == [4, 4, 2]
    assert (greedy.xids(), modest.xids()) == (list(range(8)), [0, 1])


def flood(served: Served, writers: int, frames: list[bytes]) -> list[ServedClient]:
    """Send the same requests from several new clients, and commit the unthrottled writes."""
    clients = [served.attached() for _ in range(writers)]
    for client in clients:
        client.ask(frames)
    served.commit()
    served.clients.go_on()
    return clients


def multi(xid: int) -> bytes:
    operation = pack(">i?i", OpCode.SET_DATA, False, -1) + put(0, b"1")[8:]
    return pack(">ii", xid, OpCode.MULTI) + operation * 112 + pack(">i?i", -1, True, -1)


@pytest.mark.parametrize(
    ("frame", "share"),
    [(put(1, b"1"), 250), (put(1, bytes(LARGE)), 10), (multi(1), 10)],
    ids=["small", "large", "multi"],
)
def test_bulk_writers_get_equal_shares_of_the_queue(served, frame, share):
    writers = flood(served, 4, [frame] * share * 6)
    served.commit()
    for writer in writers:
        writer.ask([frame] * share * 2)
    served.clients.go_on()
    assert [len(writer.connection.queue) for writer in writers] == [share] * 4


def test_a_client_with_few_requests_is_not_throttled_while_others_flood_the_queue(served, client):
    flood(served, 4, [put(1, b"1")] * 1500)
    client.ask([put(1, b"1"), put(2, b"2"), get(3, "/small")])
    served.commit()
    assert client.xids() == [1, 2, 3]


def test_a_single_bulk_writer_is_not_throttled_when_other_clients_write_little(
    served, client, other
):
    for _ in range(3):
        client.ask([put(1, b"1")] * 1300)
        other.ask([put(1, b"1")] * 5)
    assert len(client.connection.queue) == 3900
    assert not served.clients.back_pressure.has_held_writes(0)


def test_clients_with_one_write_in_flight_do_not_count_as_bulk_writers(served, client):
    for each in [served.attached() for _ in range(50)]:
        each.ask([multi(1)])
    assert served.clients.origin.load > back_pressure.LOAD_MAX
    client.ask([put(1, b"1")] * 500)
    assert len(client.connection.queue) == 500
    assert not served.clients.back_pressure.has_held_writes(0)


def test_throttled_writes_are_answered_in_order_and_throttling_ends_after_the_flood(served):
    pressure = served.clients.back_pressure
    origin = served.clients.origin
    writers = flood(served, 2, [put(xid, b"1") for xid in range(1500)])
    assert pressure.has_held_writes(0)
    while origin.pending:
        served.commit()
        served.clients.go_on()
    assert [writer.take() for writer in writers] == [list(range(1500))] * 2
    assert origin.load == origin.writers == 0
    later_ms = served.clients.now_ms + back_pressure.RECENT_MS + 1
    pressure.tick(later_ms, 1 << 30)
    writers[0].ask([put(1, b"1")] * 2000)
    assert len(origin.pending) == 2000
    assert not pressure.has_held_writes(later_ms)


def send_until_paused(client: ServedClient, frame: bytes) -> None:
    while not client.connection.paused:
        client.ask([frame] * max(1, 30_000 // len(frame)))


@pytest.mark.parametrize("served", [{}, {"outstanding_max": 1000}], indirect=True, ids=str)
def test_throttled_clients_are_read_from_up_to_their_own_limit_while_nothing_commits(served):
    client = served.attached()
    rival = served.attached()
    rival.ask([put(1, b"1")] * 1100)
    client.ask([put(1, bytes(900))] * connections.QUEUE_LENGTH_MAX)
    assert len(client.connection.queue) <= back_pressure.LOAD_MAX // 2
    assert not client.connection.paused
    client.send(OpCode.PING, xid=-2)
    assert client.xids() == [-2]
    send_until_paused(client, put(1, bytes(900)))
    assert client.connection.parked_bytes < connections.QUEUE_BYTES_MAX + 40_000


@pytest.mark.parametrize("size", [1, 1000, LARGE, 1_000_000])
@pytest.mark.parametrize("count", [16, 50])
def test_flooders_are_paused_first_and_leave_room_for_busy_clients(served, count, size):
    """A replica stops reading from clients that flood it with writes, but still reads from others.

    Neither its timers nor its loop run during the flood, so it must count the bytes as they arrive.
    """
    flooders = [served.attached() for _ in range(count)]
    busy = [served.attached() for _ in range(12)]
    frame = put(1, bytes(size))
    data = (pack(">i", len(frame)) + frame) * max(1, 60_000 // len(frame))
    for at in cycle(range(0, len(data), 65_536)):
        sending = [each.connection for each in flooders if not each.connection.paused]
        if not sending:
            break
        for connection in sending:
            served.clients.received(connection, data[at : at + 65_536])
    for client in busy:
        client.ask([put(1, bytes(1000))] * 300)
        assert client.connection.parked
        assert not client.connection.paused
    parked_bytes = sum(each.connection.parked_bytes for each in flooders + busy)
    assert parked_bytes < back_pressure.PARKED_BYTES_MAX


def test_a_few_requests_behind_a_sync_pause_no_client_beside_hundreds_of_flooders(served, client):
    flooders = [served.attached() for _ in range(500)]
    while flooders := [each for each in flooders if not each.connection.paused]:
        for flooder in flooders:
            flooder.ask([put(1, bytes(30_000))] * 2)
    client.ask([sync(0), *(get(xid) for xid in range(1, 10))])
    assert client.connection.parked
    assert not client.connection.paused


def test_a_client_that_was_paused_for_the_sake_of_others_goes_on_when_they_have_left(served):
    *others, last = [served.attached() for _ in range(12)]
    for client in (*others, last):
        send_until_paused(client, put(1, bytes(LARGE)))
    assert not last.connection.over_budget
    for client in others:
        served.clients.closed(client.connection)
    served.clients.go_on()
    assert not last.connection.paused


@limited(write_shares=False)
def test_bulk_writers_are_not_throttled_when_write_shares_is_off(served, client, other):
    for writer in (client, other):
        writer.ask([put(1, b"1")] * 1500)
    assert len(served.clients.origin.pending) == 3000


def test_writes_between_short_reads_are_all_on_their_way_at_once(served, client):
    client.ask([put(xid, b"1") if xid % 10 == 0 else get(xid, "/small") for xid in range(100)])
    served.commit()
    assert client.xids() == list(range(100))
    assert client.connection.owed_bytes == 0


def test_pings_events_and_others_writes_pass_a_client_that_does_not_read(served, client, other):
    client.exists("/small", watch=True)
    client.ask([get(xid) for xid in range(10, 10 + COUNT)])
    client.send(OpCode.PING, xid=-2)
    other.set("/small", b"2")
    served.commit()
    assert client.xids()[-2:] == [-2, -1]
    assert len(other.xids()) == 1


def test_many_clients_that_do_not_read_cost_one_reply_each(served):
    clients = [served.attached() for _ in range(300)]
    for client in clients:
        client.ask([get(xid) for xid in range(10)])
        served.clients.go_on()
    unsent_bytes = sum(client.connection.outbox_bytes for client in clients)
    assert unsent_bytes < UNSENT_BYTES_MAX + len(clients) * REPLY_BYTES
    honest = served.attached()
    honest.ask([get(xid, "/small") for xid in range(COUNT)])
    portions = 0
    xids: list[int] = []
    while honest.connection.outbox:
        portions += 1
        xids += honest.take()
    assert xids == list(range(COUNT))
    assert portions <= COUNT * 100 // PORTION_BYTES + 2


def test_clients_that_ask_much_at_once_take_turns(served):
    clients = [served.attached() for _ in range(100)]
    for client in clients:
        client.ask([get(xid) for xid in range(20)])
    for client in clients:
        client.received_frames()
        client.connection.sent(0)
    served.clients.go_on()
    answered = [client for client in clients if client.connection.outbox]
    assert len(answered) <= TURN_BYTES // connections.OUTBOX_PAUSE_BYTES + 1
    assert served.clients.back_pressure.can_go_on
    served.clients.go_on()
    assert sum(bool(client.connection.outbox) for client in clients) == 2 * len(answered)


# -------------------------------------------------------------------- what keeps a session alive
def touched_by_tick(served: Served, after_ms: int = 25) -> set[int]:
    served.clients.now_ms += after_ms
    served.clients.lease.echo(served.clients.now_ms)
    served.clients.activity.heard.clear()
    served.clients.tick()
    return set(served.clients.activity.heard)


def not_read_from(served: Served) -> ServedClient:
    """Return a client that the replica has stopped reading from.

    The client reads none of its replies, and has sent more writes than its budget allows.
    """
    client = served.attached()
    client.ask([get(xid) for xid in range(COUNT)])
    while not client.connection.paused:
        client.set("/small", b"x" * LARGE)
    assert client.connection.parked_bytes <= connections.QUEUE_BYTES_MAX + 2 * LARGE
    return client


def test_a_client_that_only_reads_its_replies_keeps_its_session(served, client):
    client.ask([get(xid) for xid in range(COUNT)])
    for _ in range(10):
        client.take()
        assert touched_by_tick(served, 1000) == {client.connection.session_id}
    touched_by_tick(served)
    assert touched_by_tick(served) == set()


def test_a_client_that_does_not_read_is_cut_after_ten_seconds_not_counting_our_pauses(served):
    client = served.attached()
    client.ask([get(xid) for xid in range(COUNT)])
    touched_by_tick(served)
    touched_by_tick(served, 10 * client.connection.timeout_ms)
    assert not client.is_cut
    for _ in range(FINISH_MS // 1000):
        touched_by_tick(served, 1000)
    assert client.is_cut


def test_a_client_that_has_to_finish_a_request_before_it_reads_is_read_from_further(served):
    client = not_read_from(served)
    touched_by_tick(served)
    touched_by_tick(served)
    assert not client.connection.paused
    client.set("/small", b"x" * LARGE)
    assert client.connection.paused


def test_unread_requests_of_a_paused_client_keep_its_session_alive(served):
    client = served.attached()
    served.clients.back_pressure.park(client.connection)
    client.connection.pause()
    client.unread = 12
    assert touched_by_tick(served) == {client.connection.session_id}
    assert touched_by_tick(served) == set()


def test_a_client_whose_writes_wait_for_us_is_not_silent(served, client):
    for _ in range(connections.QUEUE_LENGTH_MAX + 1):
        client.set("/zookeeper", b"")
    assert client.connection.paused
    assert touched_by_tick(served) == {client.connection.session_id}
    served.commit()
    served.clients.go_on()
    assert not client.connection.paused
    assert touched_by_tick(served) == set()


def test_replies_are_a_sign_of_life_only_once_the_clients_tcp_acknowledges_them(served, client):
    client.tcp_bytes = 100
    client.ask([get(xid) for xid in range(COUNT)])
    touched_by_tick(served)
    client.take()
    client.tcp_packets += 1  # the host of a hung program still answers
    assert touched_by_tick(served) == set()
    client.tcp_bytes += 1
    assert touched_by_tick(served) == {client.connection.session_id}


def test_what_was_read_before_a_pause_is_no_new_sign_of_life(served, client):
    client.tcp_bytes = 5000
    served.clients.back_pressure.park(client.connection)
    client.connection.pause()
    assert touched_by_tick(served) == set()


@pytest.mark.parametrize("cause", ["writes", "stop", "disk", "sweep"])
def test_a_paused_client_that_waits_for_us_lives_as_long_as_its_host_answers(served, client, cause):
    pressure, connection = served.clients.back_pressure, client.connection
    client.take()
    client.tcp_bytes = 100
    {
        "writes": lambda: client.set("/small", b""),
        "stop": connection.stop,
        "disk": lambda: pressure.park_for_disk(connection, put(1, b"")),
        "sweep": lambda: pressure.park_for_sweep(connection, get(1)),
    }[cause]()
    pressure.park(connection)
    connection.pause()
    touched_by_tick(served)
    assert touched_by_tick(served) == set()
    client.tcp_packets += 1
    assert touched_by_tick(served) == {connection.session_id}


@pytest.mark.parametrize(("new_bytes", "is_heard"), [(0, False), (1, True)])
def test_requests_that_waited_in_the_socket_count_only_when_they_arrive(
    served, client, new_bytes, is_heard
):
    connection = client.connection
    client.tcp_bytes = client.unread = 5000
    served.clients.back_pressure.park(connection)
    connection.pause()
    assert touched_by_tick(served) == {connection.session_id}
    served.clients.go_on()
    for _ in range(2):
        assert touched_by_tick(served) == set()
        client.tcp_bytes += new_bytes
        client.send(OpCode.PING, xid=-2)
        assert (connection.session_id in served.clients.activity.heard) == is_heard


def test_a_client_with_very_many_events_to_take_is_not_read_from(client):
    while client.connection.outbox_bytes <= connections.OUTBOX_STOP_BYTES:
        client.connection.deliver(1, b"/" + b"n" * LARGE, 1)
    client.send(OpCode.PING, xid=-2)
    assert client.connection.paused


def test_a_client_that_was_served_goes_to_the_end_of_the_line(served):
    first = served.attached()
    second = served.attached()
    for client in (first, second):
        client.ask([get(xid) for xid in range(COUNT)])
    first.take()
    assert list(served.clients.back_pressure.waiting) == [second.connection, first.connection]
    served.clients.closed(second.connection)
    assert list(served.clients.back_pressure.waiting) == [first.connection]


def test_costly_reads_get_a_new_time_budget_in_each_round(served, client):
    pressure = served.clients.back_pressure
    connection = client.connection
    for now_ms in (1, 2):
        pressure.spent(connection, 9, now_ms)
        assert (pressure.may_read(connection, now_ms), connection.parking) == (True, False)
    pressure.spent(connection, 1, 2)
    assert (pressure.may_read(connection, 2), connection.parking) == (False, True)
    assert pressure.may_read(connection, 3)


def test_a_turn_that_is_used_up_asks_for_the_next_one(served, client, other):
    pressure = served.clients.back_pressure
    for each in (client, other):
        pressure.park(each.connection)
    pressure.resume = lambda _connection: pressure.answered(TURN_BYTES + 1)
    served.clients.go_on()
    assert (other.connection.parking, pressure.can_go_on) == (True, True)


def test_when_all_have_parked_too_much_only_clients_that_park_are_paused(served, monkeypatch):
    monkeypatch.setattr(back_pressure, "PARKED_BYTES_MAX", 10 * connections.OBJECT_BYTES)
    parks = served.attached()
    writes = served.attached()
    parks.ask([sync(0), *(get(xid) for xid in range(1, 100))])
    touched_by_tick(served)
    for client in (parks, writes):
        client.ask([put(99, b"")])
    assert (parks.connection.paused, writes.connection.paused) == (True, False)


@limited(session_timeouts_ms=(30_000, 30_000))
def test_a_client_may_read_nothing_for_its_whole_session_timeout(served, client):
    client.ask([get(xid) for xid in range(COUNT)])
    for _ in range(30):
        touched_by_tick(served, 1000)
    assert not client.is_cut
    touched_by_tick(served, 1)
    assert client.is_cut


def test_a_parked_write_asks_for_the_round_that_sends_it_on(served, client):
    served.clients.back_pressure.park(client.connection, put(1, b"1"))
    served.clients.go_on()
    assert (served.clients.origin.unsent, served.clients.back_pressure.can_go_on) == (1, True)


def test_a_read_between_writes_counts_once_however_many_writes_follow(served, client):
    client.ask([put(xid, b"1") if xid % 2 == 0 else get(xid) for xid in range(19)])
    assert len(served.clients.origin.pending) == 10


def test_a_replica_has_work_while_a_request_is_parked(served, client):
    client.ask([get(xid) for xid in range(10)])
    served.pass_time(10)
    assert served.clients.have_work
    taken(client)
    served.pass_time(10)
    assert not served.clients.have_work
