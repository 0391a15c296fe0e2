"""Output to a client: when it is sent, how a backlog is counted, and when the socket closes."""

from types import SimpleNamespace

import pytest

from coord.core.replica.clients.outbox import SlicedReply
from coord.server.driver.net.client_connections import ClientSocket
from coord.server.driver.net.readiness import BROKEN, READ
from tests.driver.net.socket_pairs import ends, read_all
from tests.replica.served import Served
from tests.support.episodes import twice

__all__ = ["ends"]

LARGE = bytes(range(256)) * 2000


def test_each_backlog_of_a_client_is_charged_to_the_memory_budget(ends):
    poller, ours, theirs = ends
    transport = ClientSocket(poller, Served().clients, ours, "client:1")

    def fall_behind(transport):
        transport.connection.write(LARGE)
        transport.flush()
        assert transport._counted_bytes
        assert transport.connection.unsent_parts
        assert read_all(poller, theirs, len(LARGE)) == LARGE

    shared = dict.fromkeys(["<Clients>", "connection"], "it has its own tests")
    twice(transport, fall_behind, may_grow=shared)


def test_output_that_a_flush_causes_goes_out_in_the_same_round(ends):
    poller, flushed = ends[0], []
    second = SimpleNamespace(flush=lambda: flushed.append(2))
    poller.flush_soon(SimpleNamespace(flush=lambda: poller.flush_soon(second)))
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
    connection.pass_finished()
    transport.flush()
    assert [theirs.recv(9), theirs.recv(9)] == [b"reply", b""]
