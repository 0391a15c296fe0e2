"""A link between replicas sends each byte once, and delivers only whole frames."""

import socket
import sys
from contextlib import closing

import pytest

from coord.base.wire.frames import FrameBuffer
from coord.core.replica.messages import Forward, PeerMessageError, Ping, decode, encode
from coord.core.replica.peers.links import Link
from coord.core.replica.peers.pieces import Reassembly
from coord.server.driver.net.peer_links import HELLO_BYTES_MAX, LENGTH, PeerSocket
from coord.server.driver.net.poller import Poller
from coord.server.driver.net.readiness import READ
from tests.driver.net.socket_pairs import ends, linked, read_all
from tests.support.episodes import twice

__all__ = ["ends"]

LARGE = bytes(range(256)) * 2000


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


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells what the kernel has not sent")
def test_a_control_message_passes_most_of_a_long_one_that_a_slow_peer_has_not_read():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32 << 10)
        ours = socket.create_connection(listener.getsockname())
        theirs, _address = listener.accept()
    long = encode(Forward(8 * LARGE))
    with closing(Poller()) as poller, ours, theirs:
        ours.settimeout(0)
        transport = linked(poller, ours)
        transport.link.backlog.add(long)
        transport.link.on_backlog()
        poller.flush_all()
        transport.send(encode(Ping()))
        frames, reassembly = FrameBuffer(len(long)), Reassembly()
        received_bytes, ping_at, whole = 0, None, None
        while whole is None:
            poller.serve(poller.wait(0))
            poller.flush_all()
            for frame in frames.feed(theirs.recv(1 << 20)):
                received_bytes += len(frame)
                if decode(frame) == Ping():
                    ping_at = received_bytes
                else:
                    whole = reassembly.add(decode(frame))
        assert whole == long
        assert ping_at < len(long) // 8
        assert poller.wait(0) == []


def test_a_link_notes_that_part_of_a_frame_has_arrived(ends):
    """A partly received frame counts as a sign of life. Otherwise a slow link would seem dead."""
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
