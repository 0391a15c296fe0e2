"""How many bytes the poller reads from each client per round, and that it drops closed sockets."""

from types import SimpleNamespace

import pytest

from coord.server.driver.net.buffers import RECEIVE_BYTES, SHORT_BYTES
from coord.server.driver.net.client_connections import TERSE_BYTES, ClientSocket
from coord.server.driver.net.readiness import READ
from tests.driver.net.socket_pairs import ends, linked
from tests.replica.served import Served

__all__ = ["ends"]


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
