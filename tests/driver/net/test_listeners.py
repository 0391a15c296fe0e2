"""Which connections a replica accepts and keeps, at its client and peer ports."""

import socket
from contextlib import closing
from functools import partial
from types import SimpleNamespace

import attrs
import pytest
import trio.testing

from coord.base.wire.records import Id
from coord.core.replica.clients.connections import Connection
from coord.core.replica.clients.memory_budget import LongRequests
from coord.server.config.credentials import contexts
from coord.server.driver.net.client_connections import ClientSocket
from coord.server.driver.net.listeners import SUBJECT_LENGTH_MAX, Listener
from coord.server.driver.net.poller import Poller
from coord.server.storage.errors import DamagedTree
from tests.driver.net.listening import (
    dial,
    keys_of,
    opened,
    say_hello,
)
from tests.replica.served import Served
from tests.support.certificates import Authority
from tests.support.descriptors import readable
from tests.support.processes import reserve_ports


async def test_stalled_client_handshakes_do_not_block_connections_from_peers(tmp_path, monkeypatch):
    monkeypatch.setattr("coord.server.driver.net.listeners.CLIENT_HANDSHAKES_MAX", 1)
    files = Authority(tmp_path).files("replica")
    tls = keys_of(files) | {"tls_client_address": f"127.0.0.1:{reserve_ports(1)[0]}"}
    async with opened(1, tmp_path, **tls) as listeners:
        address = listeners.config.tls_client_address
        clients = (address.host, address.port)
        with socket.create_connection(clients), socket.create_connection(clients):
            await listeners.serve_until(lambda: listeners.warnings, 30)
            assert "too many TLS handshakes are under way" in listeners.warnings[0]
            assert listeners.replica.clients.refusal_log.count == 1
            async with trio.open_nursery() as nursery:
                nursery.start_soon(listeners.serve_until, lambda: listeners.replica.links.ready, 30)
                context = contexts(files).peer_dialer
                member = await trio.to_thread.run_sync(dial, listeners.peer, context)
                say_hello(member, receiver=1)
            member.close()


@attrs.define
class Faulty:
    """A fake `Clients` that raises `error` whenever a client's socket delivers input."""

    error: Exception
    refused: list[str] = attrs.Factory(list)
    long_requests: LongRequests = attrs.Factory(lambda: Served().clients.long_requests)

    @property
    def refusal_log(self):
        return self

    def opened(self, transport, address, shown):
        return Connection(transport, address, shown, 0)

    def received(self, connection, data):
        raise self.error

    def cut_off(self, connection, reason):
        self.refused.append(reason)
        connection.abort()

    def closed(self, connection):
        connection.closed = True


def serve_one(clients, said=b"a request", then=lambda: None):
    """Let a client send `said` and shut down its side. Return the first bytes that it receives."""
    poller = Poller()
    here, there = socket.socketpair()
    with here, there:
        there.settimeout(30)
        ClientSocket(poller, clients, here, "127.0.0.1:1")
        there.sendall(said)
        there.shutdown(socket.SHUT_WR)
        for _ in range(2):
            poller.serve(poller.wait(0))
            poller.flush_all()
        assert not poller.wait(0)
        then()
        poller.flush_all()
        poller.close()
        return there.recv(9)


def test_a_four_letter_word_is_answered_however_long_that_takes():
    clients = Served().clients
    assert serve_one(clients, b"dump", partial(clients.answer_commands, str.encode)) == b"dump"


def test_an_internal_error_in_a_request_ends_only_its_connection():
    """A bug in handling a client's input closes that connection, and does not end the replica.

    Otherwise the client's retries would end one replica after another.
    """
    clients = Faulty(TypeError("int expected"))
    assert serve_one(clients) == b""
    (reason,) = clients.refused
    assert reason.startswith("an internal error in coord; please report this line: TypeError: int")
    assert "test_listeners.py" in reason


def test_a_disk_error_ends_the_replica_in_whichever_task_it_is_raised():
    with pytest.raises(DamagedTree):
        serve_one(Faulty(DamagedTree("the znode /a is damaged")))


@pytest.mark.parametrize("error", [OSError("gone"), KeyError("a bug")])
async def test_an_error_at_the_peer_port_closes_only_its_connection(tmp_path, monkeypatch, error):
    async def speaks_tls(_sock):
        raise error

    monkeypatch.setattr("coord.server.driver.net.listeners.speaks_tls", speaks_tls)
    async with opened(1, tmp_path) as served:
        with socket.socket() as sock:
            await served.listeners._accept_plain_or_tls_peer(sock, "10.0.0.1:999")
            assert sock.fileno() == -1
    assert served.warnings[0].startswith("could not accept 10.0.0.1: an internal error")


@pytest.mark.parametrize("has_plain_port", [False, True])
async def test_other_replicas_are_asked_over_tls_if_this_one_has_no_plain_port(
    tmp_path, has_plain_port
):
    ports = reserve_ports(5)
    keys = keys_of(Authority(tmp_path).files("replica"))
    keys["tls_client_address"] = f"127.0.0.1:{ports[4 if has_plain_port else 1]}"
    async with opened(1, tmp_path, ports=ports[:4], **keys) as served:
        assert (served.listeners.client_context() is None) == has_plain_port


@pytest.mark.parametrize(("host", "is_warned"), [("localhost", True), ("127.0.0.1", False)])
async def test_a_name_that_means_loopback_only_here_is_warned_of(
    tmp_path, monkeypatch, host, is_warned
):
    async def is_hidden(_name, others):
        return others == [served.config.replicas[1].peer]

    monkeypatch.setattr("coord.server.driver.net.listeners.is_hidden", is_hidden)
    async with opened(1, tmp_path) as served:
        own, other = served.config.replicas
        own = attrs.evolve(own, peer=attrs.evolve(own.peer, host=host))
        served.listeners._config = attrs.evolve(served.config, replicas=(own, other))
        lines = []
        await served.listeners._check_own_name(lines.append)
    assert ["resolves only to loopback" in line for line in lines] == [True] * is_warned


async def test_an_overlong_certificate_subject_becomes_no_identity(tmp_path):
    longest = "x" * SUBJECT_LENGTH_MAX
    admitted = []
    async with opened(1, tmp_path, **keys_of(Authority(tmp_path).files("replica"))) as served:
        tls = SimpleNamespace(subjects=(longest, longest + "x"))
        served.listeners._admit_client = lambda _tls, _address, shown: admitted.append(shown)
        served.listeners._admit_tls_client(tls, "10.0.0.1:999")
    assert admitted == [(Id("x509", longest),)]


async def test_a_peer_gets_in_when_clients_have_used_up_their_descriptors(tmp_path, monkeypatch):
    monkeypatch.setattr("coord.server.driver.net.listeners.client_descriptors", lambda: 0)
    async with opened(1, tmp_path) as served:
        links = served.replica.links
        client = served.config.listen
        with served.connect() as member:
            say_hello(member, receiver=1)
            await served.serve_until(lambda: links.ready or served.warnings, 30)
            assert served.warnings == []
            with socket.create_connection((client.host, client.port)):
                await served.serve_until(lambda: served.warnings, 30)
    assert "refused because of a limit of this host" in served.warnings[0]


async def test_a_peer_needs_a_certificate_even_if_clients_need_none(tmp_path):
    ours = Authority(tmp_path)
    keys = keys_of(ours.files("replica", client_auth="none"))
    async with opened(1, tmp_path, **keys) as served, trio.open_nursery() as nursery:
        nursery.start_soon(served.serve_until, lambda: served.warnings or served.replica.lost, 30)
        (await trio.to_thread.run_sync(dial, served.peer, ours.context())).close()
    assert ["it shows no certificate" in line for line in served.warnings] == [True]


def test_a_caller_for_whom_macos_gives_no_address_is_dropped():
    class Forgetful(socket.socket):
        def accept(self):
            return super().accept()[0], None

    admitted = []
    poller = SimpleNamespace(add=lambda *_: None, remove=lambda _: None)
    sock = Forgetful(fileno=socket.create_server(("127.0.0.1", 0)).detach())
    sock.settimeout(0)
    listener = Listener(poller, sock, lambda *both: admitted.append(both), admitted.append)
    with closing(listener), socket.create_connection(sock.getsockname()) as caller:
        readable([sock])
        listener.ready(0)
        assert (caller.recv(1), admitted) == (b"", [])
