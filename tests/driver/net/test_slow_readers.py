"""A socket whose reader falls behind and catches up is afterwards as it was before."""

import socket
from contextlib import closing, suppress
from types import SimpleNamespace

import pytest

from coord.driver.net.buffers import RECEIVE_BYTES, SHORT_BYTES
from coord.driver.net.client_connections import TERSE_BYTES, ClientSocket
from coord.driver.net.peer_links import HELLO_BYTES_MAX, LENGTH, PeerSocket
from coord.driver.net.poller import Poller
from coord.driver.net.readiness import BROKEN, READ
from coord.replica.clients.outbox import SlicedReply
from coord.replica.messages import PeerMessageError
from coord.replica.peers.links import Link
from tests.replica.served import Served
from tests.support.episodes import twice

LARGE = bytes(range(256)) * 2000


@pytest.fixture
def ends():
    ours, theirs = socket.socketpair()
    with closing(Poller()) as poller, ours, theirs:
        ours.settimeout(0)
        theirs.settimeout(0)
        yield poller, ours, theirs


def read_all(poller, sock, size):
    data = b""
    for _ in range(1000):
        with suppress(BlockingIOError):
            data += sock.recv(1 << 20)
        poller.serve(poller.wait(0))
        poller.flush_all()
        if len(data) >= size:
            break
    return data


def test_a_link_sends_each_byte_once_and_then_stops_waking_the_loop(ends):
    poller, ours, theirs = ends
    transport = PeerSocket(poller, ours, "peer:1", print, print, print)
    transport.start(Link.__new__(Link))

    def fall_behind(transport):
        for frame in (LARGE, b"short"):
            transport.send(frame)
        poller.flush_all()
        assert transport.unsent_bytes
        sent = LENGTH.pack(len(LARGE)) + LARGE + LENGTH.pack(5) + b"short"
        assert read_all(poller, theirs, len(sent)) == sent
        assert poller.wait(0) == []

    twice(transport, fall_behind)


def test_each_backlog_of_a_client_is_charged_to_the_memory_budget(ends):
    poller, ours, theirs = ends
    transport = ClientSocket(poller, Served().clients, ours, "client:1")

    def fall_behind(transport):
        transport.connection.write(LARGE)
        transport.flush()
        assert transport._counted_bytes
        assert transport.connection.unsent_parts
        assert read_all(poller, theirs, len(LARGE)) == LARGE

    shared = dict.fromkeys(["_clients", "connection"], "it has its own tests")
    twice(transport, fall_behind, may_grow=shared)


def test_output_that_a_flush_causes_goes_out_in_the_same_round(ends):
    poller, flushed = ends[0], []
    second = SimpleNamespace(flush=lambda: flushed.append(2))
    poller.mark(SimpleNamespace(flush=lambda: poller.mark(second)))
    poller.flush_all()
    assert flushed == [2]


@pytest.mark.parametrize("end", ["broken while paused", "gone", "reads nothing"])
def test_a_client_that_cannot_be_written_to_is_closed(ends, end):
    poller, ours, theirs = ends
    clients = Served().clients
    transport = ClientSocket(poller, clients, ours, "client:1")
    connection = transport.connection
    connection.write(LARGE)
    transport.flush()
    assert not connection.closed
    if end == "broken while paused":
        connection.pause()
        transport.ready(READ)
        assert not connection.closed
        transport.ready(BROKEN)
    elif end == "gone":
        theirs.close()
        transport.flush()
    else:
        connection.outbox_bytes_max = connection.outbox_bytes
        transport.flush()
        assert not connection.closed
        connection.outbox_bytes_max -= 1
        transport.flush()
    assert (connection.closed, ours.fileno()) == (True, -1)
    assert clients.refusal_log.count == (end == "reads nothing")


def test_a_client_with_short_requests_is_read_a_quarter_of_its_share(ends):
    def received(connection, data):
        sizes.append(len(data) - SHORT_BYTES)
        connection.received_count += len(data) // next(request_bytes)

    (poller, ours, theirs), sizes = ends, []
    clients = SimpleNamespace(opened=Served().clients.opened, received=received)
    clients.long_requests = SimpleNamespace(read_size=lambda _connection, share: share)
    transport, poller.share_bytes = ClientSocket(poller, clients, ours, "client:1"), 4000
    theirs.send(bytes(20_000))
    request_bytes = iter((2 * TERSE_BYTES, TERSE_BYTES // 2, 1))
    for _ in range(3):
        transport.ready(READ)
    assert sizes == [1000, 4000, 1000]


def test_ready_clients_share_what_one_round_reads(ends):
    poller = ends[0]
    poller.serve([(1000 + number, READ) for number in range(8)])
    poller.serve([])
    assert poller.share_bytes == RECEIVE_BYTES // 8


def linked(poller, sock):
    transport = PeerSocket(poller, sock, "peer:1", print, print, lambda _link: None)
    transport.start(Link(transport, 2))
    return transport


@pytest.mark.parametrize(
    "serve", [linked, lambda poller, sock: ClientSocket(poller, Served().clients, sock, "client:1")]
)
def test_a_closed_socket_leaves_the_poller_even_if_a_child_has_inherited_it(ends, serve):
    poller, ours, theirs = ends
    with ours.dup():
        serve(poller, ours).close()
        poller.flush_all()
        theirs.send(b"more")
        assert (ours.fileno(), poller.wait(0), poller._handlers) == (-1, [], {})


def test_a_link_notes_that_part_of_a_frame_has_arrived(ends):
    """Otherwise a long frame on a slow network would count as silence."""
    poller, ours, theirs = ends
    link = linked(poller, ours).link
    theirs.send(LENGTH.pack(10) + b"half")
    poller.serve(poller.wait(0))
    assert link.arriving_bytes == LENGTH.size + 10


def test_a_link_is_flushed_once_for_all_frames_of_a_round(ends):
    poller, ours, _theirs = ends
    transport = linked(poller, ours)
    for frame in (b"one", b"two"):
        transport.send(frame)
    assert [*poller.woken] == [transport]


def test_long_replies_go_out_before_the_next_client_is_read(ends):
    poller, ours, theirs = ends
    transport = ClientSocket(poller, Served().clients, ours, "client:1")
    transport.connection.write(LARGE)
    theirs.send(b"\0")
    transport.ready(READ)
    assert theirs.recv(100) == LARGE[:100]


def test_a_connection_that_ends_is_closed_only_after_its_unfinished_reply(ends):
    poller, ours, theirs = ends
    transport = ClientSocket(poller, Served().clients, ours, "client:1")
    connection = transport.connection
    reply = SlicedReply(connection, (_ for _ in ()))
    connection.hold(reply)
    connection.finish()
    transport.flush()
    reply.parts = [b"reply"]
    connection.release()
    transport.flush()
    assert [theirs.recv(9), theirs.recv(9)] == [b"reply", b""]


@pytest.mark.parametrize("is_refused", [False, True])
def test_the_frames_behind_one_that_ends_a_link_are_not_handled(ends, is_refused):
    def received(_link, frame):
        frames.append(frame)
        if is_refused:
            raise PeerMessageError("junk")
        transport.close()

    (poller, ours, theirs), frames = ends, []
    transport = PeerSocket(poller, ours, "peer:1", received, lambda *_: transport.close(), print)
    transport.start(Link(transport, 2))
    theirs.send(LENGTH.pack(1) + b"a" + LENGTH.pack(1) + b"b")
    transport.ready(READ)
    assert frames == [b"a"]


def test_a_link_without_a_hello_is_cut_as_soon_as_its_frame_is_too_long_for_one(ends):
    poller, ours, theirs = ends
    transport = linked(poller, ours)
    theirs.sendall(LENGTH.pack(2 * HELLO_BYTES_MAX) + bytes(HELLO_BYTES_MAX + 1))
    while not transport.closed.is_set() and (ready := poller.wait(0)):
        poller.serve(ready)
    assert transport.closed.is_set()
