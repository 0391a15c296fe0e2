"""TCP helpers: socket options, packet counts, and the name that identifies a connection.

Client and server compute the same name, unless a proxy or NAT is between them.
"""

import os
import socket
import sys
from types import SimpleNamespace

import pytest

from coord.base.host.tcp import ends_of, packets_of
from coord.server.driver.net.sockets import NOT_SENT_BYTES, limit_silence, limit_unsent
from tests.support.systems.stubs import LIKE

CLIENT = ("10.0.0.1", 40000)
SERVER = ("10.0.0.2", 2181)


def test_mapped_addresses_and_interfaces_do_not_change_the_name():
    mapped = ("::ffff:10.0.0.1", 40000, 0, 0), ("::ffff:10.0.0.2", 2181, 0, 0)
    assert ends_of(*mapped) == ends_of(CLIENT, SERVER)
    here = ends_of(("fe80::1%eth0", 1, 0, 2), ("fe80::2%eth0", 2, 0, 2))
    assert here == ends_of(("fe80:0::1%ens5", 1, 0, 7), ("fe80::2", 2, 0, 7))


def test_each_address_and_each_port_changes_the_name():
    names = {
        ends_of(CLIENT, SERVER),
        ends_of(("10.0.0.3", 40000), SERVER),
        ends_of(("10.0.0.1", 40001), SERVER),
        ends_of(CLIENT, ("10.0.0.3", 2181)),
        ends_of(CLIENT, ("10.0.0.2", 2182)),
    }
    assert len(names) == 5


@pytest.mark.skipif(
    sys.platform != "linux" or LIKE in os.environ, reason="only Linux has the namespaces"
)
def test_the_same_loopback_ends_in_another_network_have_another_name(monkeypatch):
    ends = ("127.0.0.1", 40000), ("127.0.0.1", 2181)
    here = ends_of(*ends)
    with monkeypatch.context() as patch:
        patch.setattr(os, "stat", lambda _path: SimpleNamespace(st_ino=1))
        there = ends_of(*ends)
    assert here != there


@pytest.mark.skipif(sys.platform != "linux", reason="the number is Linux's")
def test_unsent_bytes_are_limited_also_by_a_python_that_does_not_name_the_option(monkeypatch):
    number = getattr(socket, "TCP_NOTSENT_LOWAT", 25)
    monkeypatch.delattr(socket, "TCP_NOTSENT_LOWAT", raising=False)
    with socket.socket() as sock:
        limit_unsent(sock)
        assert sock.getsockopt(socket.IPPROTO_TCP, number) == NOT_SENT_BYTES


@pytest.mark.skipif(sys.platform != "linux", reason="the number is Linux's")
def test_tcp_user_timeout_is_set_even_if_python_lacks_its_constant(monkeypatch):
    number = getattr(socket, "TCP_USER_TIMEOUT", 18)
    monkeypatch.delattr(socket, "TCP_USER_TIMEOUT", raising=False)
    with socket.socket() as sock:
        limit_silence(sock, 10_000)
        assert sock.getsockopt(socket.IPPROTO_TCP, number) == 10_000


@pytest.mark.skipif(sys.platform != "linux" or LIKE in os.environ, reason="only Linux counts them")
def test_the_packets_of_a_connection_are_counted_until_it_is_closed():
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as client,
        listener.accept()[0] as server,
    ):
        for _ in range(7):
            client.send(b"?")
            server.send(server.recv(1))
            client.recv(1)
        sent, lost = packets_of(client)
        assert sent - lost >= 7
        assert 0 <= lost < 7
    assert packets_of(client) is None
