"""A link between replicas sends each byte once, and hands over whole frames."""

import pytest

from coord.driver.net.peer_links import HELLO_BYTES_MAX, LENGTH, PeerSocket
from coord.driver.net.readiness import READ
from coord.replica.messages import PeerMessageError
from coord.replica.peers.links import Link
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
