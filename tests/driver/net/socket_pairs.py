"""Pairs of sockets, for clients and for links between replicas."""

import socket
from contextlib import closing, suppress

import pytest

from coord.core.replica.peers.links import Link
from coord.server.driver.net.peer_links import PeerSocket
from coord.server.driver.net.poller import Poller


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


def record_count(sock):
    """Count the TLS records that wait in the kernel, and leave them there."""
    data, count = sock.recv(1 << 20, socket.MSG_PEEK), 0
    while data:
        data, count = data[5 + int.from_bytes(data[3:5]) :], count + 1
    return count


def linked(poller, sock):
    transport = PeerSocket(poller, sock, "peer:1", print, print, lambda _link: None)
    transport.start(Link(transport, 2))
    return transport
