"""What the kernel is asked of a connection."""

import socket
import sys

import pytest

from coord.driver.net.sockets import NOT_SENT_BYTES, limit_unsent


@pytest.mark.skipif(sys.platform != "linux", reason="the number is Linux's")
def test_unsent_bytes_are_limited_also_by_a_python_that_does_not_name_the_option(monkeypatch):
    number = getattr(socket, "TCP_NOTSENT_LOWAT", 25)
    monkeypatch.delattr(socket, "TCP_NOTSENT_LOWAT", raising=False)
    with socket.socket() as sock:
        limit_unsent(sock)
        assert sock.getsockopt(socket.IPPROTO_TCP, number) == NOT_SENT_BYTES
