"""Two options that a client can ask for when it connects.

`SHARED_RECORDS` lets the replica put several replies in one TLS record. With `release_on_crash`,
the replica frees the locks of a client whose process has died. Only a TCP FIN may count as a death.
"""

import os
import socket
import struct
import sys

import pytest

from coord.base import jute
from coord.base.host.tcp import ends_of
from coord.base.wire.connection import SHARED_RECORDS
from coord.base.wire.crash import OFFER
from coord.base.wire.frames import FrameBuffer, encode_frame
from coord.base.wire.numbers import OpCode
from coord.base.wire.records import ConnectRequest
from coord.server.config.credentials import contexts
from coord.server.driver.net.buffers import receive, send_buffer_of
from coord.server.driver.net.client_connections import ClientSocket
from coord.server.driver.net.poller import Poller
from coord.server.driver.net.readiness import READ
from coord.server.driver.net.tls_socket import TlsSocket
from tests.driver.net.socket_pairs import ends, record_count
from tests.replica.served import Served
from tests.support.certificates import Authority
from tests.support.descriptors import readable
from tests.support.systems.stubs import LIKE

__all__ = ["ends"]

pytestmark = pytest.mark.skipif(
    sys.platform != "linux" or LIKE in os.environ, reason="only Linux tells the TCP state"
)


def fin(far, _near, _stream):
    far.close()


def reset(far, near, _stream):
    far.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    far.close()
    readable([near], 60)


def reset_that_a_send_meets(far, near, stream):
    reset(far, near, stream)
    with pytest.raises(ConnectionResetError):
        near.send(b"x")
    assert near.recv(1) == b""


def end_of_tls(_far, _near, stream):
    with pytest.raises(OSError, match="did not complete"):
        stream._tls.unwrap()
    stream.push()


def is_taken_for_a_crash(end, tls=None):
    served, poller = Served(), Poller()
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as far,
        listener.accept()[0] as near,
    ):
        far.settimeout(0)
        near.settimeout(0)
        theirs, ours = far, near
        if tls is not None:
            theirs = TlsSocket(far, tls.peer_dialer, "127.0.0.1")
            ours = TlsSocket(near, tls.peer_listener)
            while not all([theirs.shake_hands(), ours.shake_hands()]):
                pass
        transport = ClientSocket(poller, served.clients, ours, "127.0.0.1:1")
        offer = OFFER + ends_of(far.getsockname(), far.getpeername())
        frame = encode_frame(jute.encode(ConnectRequest(0, 0, 4000, 0, b"", False)) + offer)
        send_buffer_of(theirs).send_all([frame], len(frame))
        while not transport.connection.session_id:
            transport.ready(READ)
            served.commit()
        # Read TLS's session tickets: unread bytes would turn the close into a reset.
        while readable([far], 0):
            far.recv(1 << 16)
        end(far, near, theirs)
        while not transport.connection.closed:
            transport.ready(READ)
    poller.close()
    return bool(served.clients.admission.crashes.waiting)


@pytest.mark.parametrize("end", [fin, reset, reset_that_a_send_meets])
def test_only_fin_counts_as_an_orderly_close(end):
    assert is_taken_for_a_crash(end) == (end is fin)


@pytest.mark.parametrize("end", [fin, reset, reset_that_a_send_meets, end_of_tls])
def test_only_fin_counts_as_an_orderly_close_under_tls(end, tmp_path):
    tls = contexts(Authority(tmp_path).files("replica"))
    assert is_taken_for_a_crash(end, tls) == (end is fin)


def test_a_system_without_tcp_info_takes_nothing_for_a_crash(monkeypatch):
    monkeypatch.delattr(socket, "TCP_INFO")
    assert not is_taken_for_a_crash(fin)


@pytest.mark.parametrize(
    ("appendix", "records"),
    [(b"", 10), (b"unknown", 10), (SHARED_RECORDS, 1), (OFFER + b"ends", 1)],
)
def test_replies_share_a_tls_record_only_if_the_greeting_allows_it(
    ends, tmp_path, appendix, records
):
    poller, near, far = ends
    served, tls = Served(), contexts(Authority(tmp_path).files("replica"))
    theirs, ours = TlsSocket(far, tls.peer_dialer, "127.0.0.1"), TlsSocket(near, tls.peer_listener)
    while not all([theirs.shake_hands(), ours.shake_hands()]):
        pass
    transport = ClientSocket(poller, served.clients, ours, "127.0.0.1:1")

    def ask(data):
        send_buffer_of(theirs).send_all([data], len(data))
        transport.ready(READ)
        served.commit()
        transport.flush()

    ask(encode_frame(jute.encode(ConnectRequest(0, 0, 4000, 0, b"", False)) + appendix))
    assert receive(theirs)
    ask(10 * encode_frame(struct.pack(">iii1s?", 1, OpCode.EXISTS, 1, b"/", False)))
    assert record_count(far) == records
    assert len(FrameBuffer().feed(receive(theirs))) == 10
