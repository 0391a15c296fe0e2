"""Who is let in and kept: those who say who they are, and are there."""

import ctypes
import select
import socket
import struct
from contextlib import asynccontextmanager, closing
from functools import partial
from itertools import pairwise
from types import SimpleNamespace

import attrs
import pytest
import trio.testing

from coord.config import Config, structure
from coord.config.credentials import contexts
from coord.driver.net import mesh
from coord.driver.net.client_connections import ClientSocket
from coord.driver.net.listeners import SUBJECT_LENGTH_MAX, Listener, Listeners
from coord.driver.net.mesh import DIAL_AGAIN_S, HELLO_S, SILENCE_MIN_MS
from coord.driver.net.peer_links import FRAME_BYTES_MAX, HELLO_BYTES_MAX, LENGTH, NO_FRAME
from coord.driver.net.poller import Poller
from coord.driver.net.tls import Handshakes, TlsSocket
from coord.replica.clients.connections import Connection
from coord.replica.clients.memory_budget import LongRequests
from coord.replica.clients.requests import Clients
from coord.replica.messages import VERSION, Hello, decode, encode
from coord.replica.peers.links import Link, Links
from coord.storage.errors import DamagedTree
from coord.wire.records import Id
from tests.replica.peers.test_links import HERE, known
from tests.replica.served import Served
from tests.support.certificates import Authority
from tests.support.processes import reserve_ports

ELECTION_MS = 200
SO_ATTACH_FILTER = 26
DROP_ALL = struct.pack("HBBI", 0x06, 0, 0, 0)  # return 0: nothing of a packet is accepted


@attrs.define
class Linked:
    """What the listeners ask of a replica; it notes the links that were lost."""

    links: Links
    node: SimpleNamespace
    """Consensus, which says no more of the members than the file does."""
    lost: list[Link] = attrs.Factory(list)
    clients: Clients = attrs.Factory(lambda: Served().clients)

    def received(self, link, frame):
        if self.links.greeted(link, decode(frame)):
            self.links.ready[link.peer] = link

    def unlinked(self, link):
        self.links.lost(link)
        self.lost.append(link)


@attrs.frozen
class Opened:
    """The listeners of one of two replicas."""

    poller: Poller
    replica: Linked
    listeners: Listeners
    config: Config
    warnings: list[str]

    @property
    def peer(self):
        """Where replica 1 listens for the other one."""
        address = self.config.replicas[0].peer
        return address.host, address.port

    def connect(self):
        return socket.create_connection(self.peer)

    async def serve_until(self, what, seconds):
        with trio.fail_after(seconds):
            while not what():
                self.poller.serve(self.poller.wait(0.0))
                self.poller.flush_all()
                await trio.sleep(0.01)


@asynccontextmanager
async def opened(own, folder, silence_min_ms=2 * ELECTION_MS, ports=(), **more):
    ports = ports or reserve_ports(4)
    replicas = [
        {"id": place, "peer": f"127.0.0.1:{peer}", "client": f"127.0.0.1:{client}"}
        for place, (peer, client) in enumerate([ports[:2], ports[2:]], 1)
    ]
    given = {"id": own, "data_dir": str(folder), "replicas": replicas, "election_ms": ELECTION_MS}
    config = structure(given | more)
    poller, warnings = Poller(), []
    node = known(own, members=(1, 2), configuration=None)
    replica = Linked(Links(node, warnings.append), node)
    try:
        async with trio.open_nursery() as nursery:
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(mesh, "SILENCE_MIN_MS", silence_min_ms)
                listeners = Listeners(config, poller, replica, warnings.append, nursery)
            yield Opened(poller, replica, listeners, config, warnings)
            nursery.cancel_scope.cancel()
    finally:
        poller.close_sockets(kept=())
        poller.close()


def say_hello(sock, receiver):
    """Say what the other replica would."""
    sender = 3 - receiver
    frame = encode(Hello(VERSION, 77, sender, receiver, sender, HERE))
    sock.sendall(LENGTH.pack(len(frame)) + frame)


@asynccontextmanager
async def dialled(listeners):
    """Be replica 1, to which this one has opened its link; and accept others."""
    with socket.create_server(listeners.peer) as listener:
        listener.settimeout(30)
        other, _ = await trio.to_thread.run_sync(listener.accept)
        with other:
            say_hello(other, receiver=2)
            await listeners.serve_until(lambda: listeners.replica.links.ready, 30)
            yield other, listener


def deafen(sock):
    """Let the kernel drop what comes, as if the host had lost its power."""
    program = ctypes.create_string_buffer(DROP_ALL, len(DROP_ALL))
    where = struct.pack("HL", 1, ctypes.addressof(program))
    sock.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, where)


@pytest.mark.parametrize("said", [b"", LENGTH.pack(1) + b"?"])
async def test_who_opens_a_link_and_does_not_say_who_it_is_is_cut(autojump_clock, tmp_path, said):
    async with opened(1, tmp_path) as listeners:
        with listeners.connect() as silent, listeners.connect() as member:
            silent.sendall(said)
            say_hello(member, receiver=1)
            replica = listeners.replica
            await listeners.serve_until(lambda: replica.lost, HELLO_S + 1)
            with pytest.raises(trio.TooSlowError):
                await listeners.serve_until(lambda: replica.lost[1:], HELLO_S)
            assert not replica.lost[0].ready
            assert replica.links.ready[2].ready
            silent.settimeout(30)
            assert silent.recv(1) == b""
            assert ("it is not a replica" in str(listeners.warnings)) == bool(said)


async def test_only_who_has_said_who_it_is_may_leave_a_long_frame_unfinished(tmp_path):
    async with opened(1, tmp_path) as listeners:
        with listeners.connect() as stranger, listeners.connect() as member:
            replica = listeners.replica
            say_hello(member, receiver=1)
            await listeners.serve_until(lambda: replica.links.ready, 30)
            for sock in member, stranger:
                sock.sendall(LENGTH.pack(FRAME_BYTES_MAX) + bytes(2 * HELLO_BYTES_MAX))
            await listeners.serve_until(lambda: replica.lost, 30)
            assert not replica.lost[0].ready
            transport = replica.links.ready[2].transport
            kept = 2 * HELLO_BYTES_MAX + LENGTH.size
            await listeners.serve_until(lambda: transport._frames.held_bytes == kept, 30)


@pytest.mark.parametrize("is_idle", [False, True])
async def test_a_link_on_which_nothing_is_acknowledged_is_given_up(tmp_path, is_idle):
    """Else it would hang for up to two minutes after the other host is back."""
    async with opened(2, tmp_path) as listeners, dialled(listeners) as (other, _):
        deafen(other)
        if not is_idle:
            listeners.replica.links.send(1, b"a frame")
        await listeners.serve_until(lambda: listeners.replica.lost, 30)


async def accepted(listener):
    return (await trio.to_thread.run_sync(listener.accept))[0]


def fall_silent(link):
    link.is_silent = True
    link.on_silence(link)


async def test_a_silent_link_is_dialled_anew_once_its_peer_answers_a_probe(tmp_path):
    async with (
        opened(2, tmp_path, SILENCE_MIN_MS) as listeners,
        dialled(listeners) as (_, listener),
    ):
        links = listeners.replica.links
        before = links.ready[1]
        kept_ms = before.transport._socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT)
        assert kept_ms == 10_000  # as long a process may be stopped, or wait for its disk
        fall_silent(before)
        for is_answered in False, True:
            with await accepted(listener) as probe:
                assert await trio.to_thread.run_sync(probe.recv, 9) == NO_FRAME
                assert not listeners.replica.lost
                if not is_answered:
                    assert await trio.to_thread.run_sync(probe.recv, 9) == b""
        with await accepted(listener) as second:
            say_hello(second, receiver=2)
            await listeners.serve_until(lambda: links.ready, 30)
        assert listeners.replica.lost == [before]


async def test_the_link_to_a_peer_that_was_only_paused_is_kept(tmp_path):
    async with (
        opened(2, tmp_path, SILENCE_MIN_MS) as listeners,
        dialled(listeners) as (_, listener),
    ):
        links = listeners.replica.links
        fall_silent(links.ready[1])
        with await accepted(listener):
            links.ready[1].hear(1)
        with pytest.raises(trio.TooSlowError):
            await listeners.serve_until(lambda: listeners.replica.lost, 5 * DIAL_AGAIN_S)


async def test_a_probe_is_answered_without_a_line_in_the_log(tmp_path):
    async with opened(1, tmp_path) as listeners:
        with listeners.connect() as probe:
            probe.sendall(NO_FRAME)
            await listeners.serve_until(lambda: listeners.replica.lost, 30)
            assert (probe.recv(1), listeners.warnings) == (b"", [])


async def test_a_hello_without_an_answer_is_given_up_and_told_the_second_time(tmp_path):
    async with opened(2, tmp_path) as listeners:
        with socket.create_server(listeners.peer):
            await listeners.serve_until(lambda: listeners.warnings, 30)
            assert len(listeners.replica.lost) == 2
            assert "the connection is accepted, but no replica answers" in listeners.warnings[0]
            assert listeners.replica.links.mute == {1}


PLAIN, ACCEPT, WANT, NEED = STEPS = (None, "accept", "want", "need")


def keys_of(files, step=NEED):
    """What a file says of TLS at a step on the way to it."""
    given = {f"tls_{name}": str(path) for name, path in attrs.asdict(files).items()}
    return given | {"tls_peers": step} if step else {}


@pytest.mark.parametrize(("lower", "higher"), [*pairwise(STEPS), *pairwise(STEPS[::-1])])
async def test_tls_between_replicas_begins_and_ends_at_one_after_the_other(tmp_path, lower, higher):
    """Whoever is to dial gets in at one that is a step ahead, or behind."""
    files, ports = Authority(tmp_path).files("replica"), reserve_ports(4)
    async with (
        opened(1, tmp_path, ports=ports, **keys_of(files, lower)) as one,
        opened(2, tmp_path, ports=ports, **keys_of(files, higher)) as two,
    ):
        async with trio.open_nursery() as nursery:
            for each in one, two:
                nursery.start_soon(each.serve_until, lambda at=each.replica.links: at.ready, 30)
        link, is_encrypted = two.replica.links.ready[1], higher in (WANT, NEED)
    assert (link.dialed, isinstance(link.transport._socket, TlsSocket)) == (True, is_encrypted)
    for step, peer, told in (lower, 2, one.warnings), (higher, 1, two.warnings):
        line = f'the link with replica {peer} is not encrypted, as tls_peers = "{step}" allows'
        assert told == ([] if is_encrypted or step is PLAIN else [line])


def dial(address, context):
    return context.wrap_socket(socket.create_connection(address), server_hostname="127.0.0.1")


@pytest.mark.parametrize("step", [ACCEPT, WANT, NEED])
async def test_a_foreign_certificate_is_refused_at_each_step(tmp_path, step):
    """And a link in clear at the last one."""
    ours = Authority(tmp_path)
    stranger = ours.context(*Authority(tmp_path, "another").sign("stranger"))
    async with opened(1, tmp_path, **keys_of(ours.files("replica"), step)) as listeners:
        warnings = listeners.warnings
        async with trio.open_nursery() as nursery:
            nursery.start_soon(listeners.serve_until, lambda: warnings, 30)
            (await trio.to_thread.run_sync(dial, listeners.peer, stranger)).close()
        assert "its certificate is refused" in warnings[0]
        with listeners.connect() as plain:
            say_hello(plain, receiver=1)
            await listeners.serve_until(lambda: warnings[1:], 30)
        assert ("it does not speak TLS" in warnings[1]) == (step == NEED)


async def test_clients_that_finish_no_handshake_keep_no_replica_out(tmp_path):
    files = Authority(tmp_path).files("replica")
    tls = keys_of(files) | {"tls_client_address": f"127.0.0.1:{reserve_ports(1)[0]}"}
    async with opened(1, tmp_path, **tls) as listeners:
        listeners.listeners._client_handshakes = Handshakes(under_way_max=1)
        address = listeners.config.tls_client_address
        clients = (address.host, address.port)
        with socket.create_connection(clients), socket.create_connection(clients):
            await listeners.serve_until(lambda: listeners.warnings, 30)
            assert "too many handshakes are under way" in listeners.warnings[0]
            assert listeners.replica.clients.refusal_log.count == 1
            async with trio.open_nursery() as nursery:
                nursery.start_soon(listeners.serve_until, lambda: listeners.replica.links.ready, 30)
                context = contexts(files).peer_dialer
                member = await trio.to_thread.run_sync(dial, listeners.peer, context)
                say_hello(member, receiver=1)
            member.close()


@attrs.define
class Faulty:
    """What a client's socket asks of `Clients`; each request brings up an error."""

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
    """Let a client say something, and no more; what it gets."""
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


def test_who_says_no_more_after_a_word_is_answered_however_long_that_takes():
    clients = Served().clients
    assert serve_one(clients, b"dump", partial(clients.answer_commands, str.encode)) == b"dump"


def test_a_fault_that_a_request_brings_up_ends_its_connection_alone():
    """Else its client would end one replica after the other."""
    clients = Faulty(TypeError("int expected"))
    assert serve_one(clients) == b""
    (reason,) = clients.refused
    assert reason.startswith("an internal error in coord; please report this line: TypeError: int")
    assert "test_listeners.py" in reason


def test_what_is_wrong_with_the_disk_ends_the_replica_whoever_meets_it():
    with pytest.raises(DamagedTree):
        serve_one(Faulty(DamagedTree("the znode /a is damaged")))


async def test_a_member_that_is_removed_is_neither_dialled_nor_counted_as_mute(tmp_path):
    async with opened(2, tmp_path) as served:
        node, listeners, mute = served.replica.node, served.listeners, served.replica.links.mute
        for _ in range(2):
            task = listeners._mesh._dialing[1]
            mute.add(1)
            node.others = ()
            listeners.follow_members()
            assert (task.cancel_called, listeners._mesh._dialing, mute) == (True, {}, set())
            node.others = (1,)
            listeners.follow_members()


async def test_a_mute_peer_that_answers_at_last_is_no_longer_counted_as_mute(tmp_path):
    async with opened(2, tmp_path) as served, dialled(served):
        served.replica.links.mute.add(1)
        await served.serve_until(lambda: not served.replica.links.mute, 30)


async def test_a_replica_that_was_alone_opens_its_peer_port_once_that_is_free(tmp_path):
    ports = reserve_ports(4)
    own = [{"id": 1, "peer": f"127.0.0.1:{ports[0]}", "client": f"127.0.0.1:{ports[1]}"}]
    with socket.create_server(("127.0.0.1", ports[0])) as taken:
        async with opened(1, tmp_path, ports=ports, replicas=own) as served:
            served.listeners.follow_members()
            taken.close()
            for _ in range(2):
                served.listeners.follow_members()
            served.connect().close()
            (warning,) = served.warnings
    assert warning.startswith("peer: cannot listen on")


@pytest.mark.parametrize("error", [OSError("gone"), KeyError("a bug")])
async def test_an_error_in_a_handshake_closes_only_its_connection(tmp_path, error):
    async def shake_hands(_sock, _address):
        raise error

    async with opened(1, tmp_path) as served:
        with socket.socket() as sock:
            await served.listeners._contained(shake_hands, sock, "10.0.0.1:999")
            assert sock.fileno() == -1
    assert served.warnings[0].startswith("could not accept 10.0.0.1: an internal error")


@pytest.mark.parametrize("has_plain_port", [False, True])
async def test_other_replicas_are_asked_over_tls_if_this_one_has_no_plain_port(
    tmp_path, has_plain_port
):
    ports, keys = reserve_ports(5), keys_of(Authority(tmp_path).files("replica"))
    keys["tls_client_address"] = f"127.0.0.1:{ports[4 if has_plain_port else 1]}"
    async with opened(1, tmp_path, ports=ports[:4], **keys) as served:
        assert (served.listeners.client_context() is None) == has_plain_port


@pytest.mark.parametrize(("host", "is_warned"), [("localhost", True), ("127.0.0.1", False)])
async def test_a_name_that_means_loopback_only_here_is_warned_of(
    tmp_path, monkeypatch, host, is_warned
):
    async def is_hidden(_name, others):
        return others == [served.config.replicas[1].peer]

    monkeypatch.setattr("coord.driver.net.listeners.is_hidden", is_hidden)
    async with opened(1, tmp_path) as served:
        own, other = served.config.replicas
        own = attrs.evolve(own, peer=attrs.evolve(own.peer, host=host))
        served.listeners._config = attrs.evolve(served.config, replicas=(own, other))
        lines = []
        await served.listeners._check_own_name(lines.append)
    assert ["resolves only to loopback" in line for line in lines] == [True] * is_warned


async def test_only_subjects_of_a_bearable_length_become_identities(tmp_path):
    async def accept(_sock, _context):
        return SimpleNamespace(subjects=(longest, longest + "x"))

    longest, admitted = "x" * SUBJECT_LENGTH_MAX, []
    async with opened(1, tmp_path, **keys_of(Authority(tmp_path).files("replica"))) as served:
        served.listeners._client_handshakes = SimpleNamespace(accept=accept)
        served.listeners._admit_client = lambda _tls, _address, shown: admitted.append(shown)
        await served.listeners._shake_hands_with_client(None, "10.0.0.1:999")
    assert admitted == [(Id("x509", longest),)]


async def test_a_peer_gets_in_when_clients_have_used_up_their_descriptors(tmp_path, monkeypatch):
    monkeypatch.setattr("coord.driver.net.listeners.client_descriptors", lambda: 0)
    async with opened(1, tmp_path) as served:
        links, client = served.replica.links, served.config.listen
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

    admitted, poller = [], SimpleNamespace(add=lambda *_: None, remove=lambda _: None)
    sock = Forgetful(fileno=socket.create_server(("127.0.0.1", 0)).detach())
    sock.settimeout(0)
    listener = Listener(poller, sock, lambda *both: admitted.append(both), admitted.append)
    with closing(listener), socket.create_connection(sock.getsockname()) as caller:
        select.select([sock], [], [])
        listener.ready(0)
        assert (caller.recv(1), admitted) == (b"", [])
