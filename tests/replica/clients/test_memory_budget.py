"""A replica limits the memory of all its connections, and the large requests it reads at once."""

from struct import pack

import pytest

from coord.base import jute
from coord.base.wire import requests as r
from coord.base.wire.opcodes import OpCode
from coord.core.operations.slices import Slices
from coord.core.replica.clients.memory_budget import (
    ARRIVAL_MS,
    BACKLOG_BYTES,
    CONNECTION_BYTES,
    ROOM_BYTES,
    SHORT_BYTES_MAX,
    STEP_BYTES,
    STEP_MS,
)
from coord.core.state.watches import BUDGET_BYTES
from tests.replica.clients.encoded_requests import LONG, MIB
from tests.replica.clients.long_replies import long_reply
from tests.replica.served import Served, ServedClient, limited


def watch(client: ServedClient, kibibytes: int) -> None:
    for number in range(kibibytes // 10):
        client.exists(f"/{number:010240}", watch=True)


@limited(memory_bytes_max=MIB)
def test_over_the_budget_the_largest_consumer_is_closed_and_not_the_requester(
    served, client, other
):
    watch(other, 900)
    assert not other.is_cut
    client.exists("/mine", watch=True)
    watch(client, 200)
    assert (other.is_cut, client.is_cut) == (True, False)
    assert {error for _xid, error, _body in client.replies()} == {-101}
    assert "and this client holds the most" in served.warnings[0]
    served.attached().create("/mine")
    served.commit()
    assert client.xids() == [-1]


@limited(memory_bytes_max=MIB)
def test_a_host_with_many_small_connections_takes_more_than_a_large_one_elsewhere(served):
    large = ServedClient(served, "10.0.0.2")
    large.attach()
    watch(large, 300)
    for _ in range(40):
        watch(served.attached(), 50)
    assert not large.is_cut
    assert served.watches.spent_bytes < MIB


@limited(memory_bytes_max=4 * MIB)
def test_unread_replies_count_against_the_budget(served, client):
    client.create("/large", bytes(MIB // 2))
    served.commit()
    readers = [served.attached() for _ in range(20)]
    for reader in readers:
        reader.get("/large")
    assert sum(reader.connection.outbox_bytes for reader in readers) <= 4 * MIB
    assert not client.is_cut


@limited(memory_bytes_max=MIB)
def test_no_client_is_closed_for_the_list_that_an_operator_asks_for(served, client):
    def listing(_word: str) -> Slices:
        yield
        return [bytes(MIB // 2)]

    watch(client, 900)
    operator = ServedClient(served, "10.0.0.2")
    served.clients.received(operator.connection, b"wchc")
    served.clients.answer_commands(listing)
    served.clients.go_on()
    served.clients.memory.grown(operator.connection.outbox_bytes)
    assert operator.connection.outbox_bytes == MIB // 2
    assert not client.is_cut


def test_the_watches_of_a_closed_connection_go_while_others_are_served(served, client):
    for number in range(10_000):
        served.watches.add(client.connection, b"/%d" % number, 1)
    served.clients.closed(client.connection)
    turns = 0
    while served.clients.back_pressure.can_go_on:
        served.clients.go_on()
        turns += 1
    assert turns > 3
    assert served.watches.path_count == 0


@pytest.mark.parametrize("opcode", [OpCode.SET_WATCHES, OpCode.SET_WATCHES2])
@pytest.mark.parametrize("count", [5, 2000], ids=["at once", "in slices"])
def test_a_client_whose_watches_cannot_be_set_again_is_closed(served, client, count, opcode):
    served.watches.add(client.connection, bytes(BUDGET_BYTES - 500), 1)
    paths = tuple(f"/{number}" for number in range(count))
    client.send(opcode, r.SetWatches2Request(0, (), paths, (), (), ()), xid=-8)
    assert client.replies() == [(-8, -125, b"")]
    assert client.is_cut


def test_many_four_letter_words_are_answered_over_several_rounds(served):
    askers = [served.client() for _ in range(100)]
    for asker in askers:
        served.clients.received(asker.connection, b"ruok")
    served.clients.answer_commands(lambda _word: b"imok")
    assert 0 < sum(asker.is_cut for asker in askers) <= 20
    assert served.clients.back_pressure.can_go_on


# ------------------------------------------------------------------------------- long requests


FITTING = ROOM_BYTES // len(LONG)


def begun(served: Served, count: int) -> list[ServedClient]:
    """Clients that have each sent the first 100 bytes of a long request."""
    clients = [served.attached() for _ in range(count)]
    for client in clients:
        served.clients.received(client.connection, LONG[:100])
    return clients


def pass_time(served: Served, duration_ms: int) -> None:
    served.pass_time(duration_ms, is_led=True)
    served.clients.go_on()


def test_more_long_requests_than_there_is_room_for_all_get_their_turn(served):
    clients = waiting = begun(served, 3 * FITTING)
    while waiting:
        read = [client for client in waiting if not client.connection.paused]
        assert len(read) == FITTING
        for client in read:
            served.clients.received(client.connection, LONG[100:])
        served.commit()
        pass_time(served, 100)
        waiting = [client for client in waiting if client not in read]
    assert {client.replies()[0][1] for client in clients} == {0}
    assert served.clients.long_requests.free_bytes == ROOM_BYTES


def test_a_crowd_that_finishes_nothing_delays_no_short_request_and_a_long_one_little(served):
    crowd = begun(served, 300)
    short, [long] = served.attached(), begun(served, 1)
    short.exists("/")
    assert short.xids() == [1]
    pass_time(served, STEP_MS + 1)
    assert not long.connection.paused
    assert sum(client.is_cut for client in crowd) == FITTING
    assert "stopped in the middle of sending a large request" in served.warnings[0]


def test_a_slow_client_keeps_its_room_while_nobody_waits_or_for_some_seconds(served):
    slow = begun(served, FITTING)
    pass_time(served, 2 * STEP_MS)
    [late] = begun(served, 1)
    for _ in range(ARRIVAL_MS // STEP_MS - 1):
        assert not any(client.is_cut for client in slow)
        for client in slow:
            served.clients.received(client.connection, bytes(STEP_BYTES))
        pass_time(served, STEP_MS)
    assert sum(client.is_cut for client in slow) == 1
    # This client has waited for longer than its session timeout.
    served.clients.received(late.connection, LONG[100:])
    served.commit()
    assert late.replies()[0][1] == 0


def test_long_writes_wait_in_the_network_while_very_many_are_not_applied(served):
    clients = [served.attached() for _ in range(BACKLOG_BYTES // MIB + 10)]
    for client in clients:
        served.clients.received(client.connection, LONG[:100])
        if not client.connection.paused:
            served.clients.received(client.connection, LONG[100:])
    assert served.clients.origin.pending_bytes < BACKLOG_BYTES + MIB
    served.commit()
    pass_time(served, 100)
    assert not any(client.connection.paused for client in clients)


def test_short_writes_of_a_client_with_long_identities_count_with_those(served, client):
    served.clients.back_pressure.tick(0, MIB)
    client.send(OpCode.AUTH, r.AuthRequest(0, "digest", b"u" * 7000 + b":secret"), xid=-4)
    write = pack(">ii", 1, OpCode.SET_DATA) + jute.encode(r.SetDataRequest("/", b"", -1))
    client.ask([write] * 2000)
    assert MIB < served.clients.origin.pending_bytes < MIB + 8000


@pytest.mark.parametrize("has_write", [True, False])
def test_a_long_request_has_not_stalled_while_its_client_waits_for_this_replica(served, has_write):
    waits, *others = (served.attached() for _ in range(FITTING + 1))
    if has_write:
        waits.create("/unanswered")
    for client in (waits, *others):
        served.clients.received(client.connection, LONG[:100])
    waits.connection.stop()
    served.clients.back_pressure.check(waits.connection)
    pass_time(served, STEP_MS + 1)
    assert (waits.is_cut, others[0].is_cut) == (not has_write, has_write)


@limited(memory_bytes_max=MIB)
def test_no_client_is_closed_for_the_memory_of_one_that_is_cut_already(served, client, other):
    watch(other, 900)
    other.connection.abort()
    watch(client, 400)
    assert (client.is_cut, served.warnings) == (False, [])


def test_a_client_with_room_is_read_to_the_end_of_its_request_and_others_in_small_parts(served):
    read_size = served.clients.long_requests.read_size
    short = served.attached().connection
    assert read_size(short, MIB) == MIB
    with_room = begun(served, FITTING + 1)[0].connection
    assert (read_size(with_room, 1000), read_size(short, MIB)) == (len(LONG) - 100, SHORT_BYTES_MAX)


@limited(memory_bytes_max=MIB)
def test_replies_that_the_socket_has_taken_count_no_longer(served, client, other):
    client.connection.note_unsent_parts(100_000)
    client.connection.sent(0)
    watch(other, 2000)
    assert (other.is_cut, client.is_cut) == (True, False)


@pytest.mark.parametrize("is_cut", [False, True])
def test_a_closed_or_cut_connection_keeps_no_request_and_no_reply(served, client, is_cut):
    connection = client.connection
    client.get("/")
    client.create("/a")
    client.sync()
    client.get("/a")
    assert (len(connection.queue), len(connection.parked)) == (2, 1)
    if is_cut:
        connection.abort()
    else:
        served.clients.closed(connection)
        assert not served.clients.back_pressure.are_due
        assert connection.caller.watcher is None, "a cycle would wait for the garbage collector"
    assert (len(connection.queue), len(connection.parked), client.xids()) == (0, 0, [])


@pytest.mark.parametrize(("silent_ms", "is_cut"), [(STEP_MS, False), (STEP_MS + 1, True)])
def test_a_long_request_has_its_time_anew_once_its_client_is_read_again(served, silent_ms, is_cut):
    late, *clients = (served.attached() for _ in range(FITTING + 1))
    for client in clients:
        client.create("/unanswered")
        served.clients.received(client.connection, LONG[:100])
        client.connection.stop()
        served.clients.back_pressure.check(client.connection)
    served.clients.received(late.connection, LONG[:100])
    for duration_ms in (ARRIVAL_MS // 2, ARRIVAL_MS // 2 + 1):  # each below the session's timeout
        pass_time(served, duration_ms)
    clients[0].connection.lift_stop()
    served.clients.go_on()
    pass_time(served, silent_ms)
    assert clients[0].is_cut == is_cut


@pytest.mark.parametrize("kind", ["connections", "watches", "held events"])
@limited(memory_bytes_max=MIB)
def test_memory_that_grows_without_a_request_counts_too(served, client, kind):
    if kind == "connections":
        for _ in range(MIB // CONNECTION_BYTES):
            served.client()
    elif kind == "watches":  # as requests do that had to wait, and run later
        served.watches.add(client.connection, bytes(MIB), 1)
        served.pass_time(10)
    else:
        served.clients.back_pressure.sliced.begin(client.connection, long_reply())
        client.connection.write(bytes(MIB))
        served.clients.memory.grown(MIB)
    assert "exceed the memory budget" in served.warnings[0]


def test_a_long_request_has_not_stalled_while_its_bytes_wait_in_the_socket(served):
    sending, silent, *_ = begun(served, FITTING + 1)
    sending.unread = 1
    pass_time(served, STEP_MS + 1)
    assert (sending.is_cut, silent.is_cut) == (False, True)
