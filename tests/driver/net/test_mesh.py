"""Links between replicas over real sockets: dials, probes of silent peers, and the move to TLS."""

import ctypes
import socket
import struct
from contextlib import asynccontextmanager
from itertools import pairwise
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from coord.server.driver.net import mesh
from coord.server.driver.net.mesh import DIAL_AGAIN_S, HELLO_S, SILENCE_MIN_MS
from coord.server.driver.net.peer_links import (
    FRAME_BYTES_MAX,
    HELLO_BYTES_MAX,
    LENGTH,
    NO_FRAME,
    PeerSocket,
)
from coord.server.driver.net.sockets import UnknownNameError
from coord.server.driver.net.tls import HandshakeError, MuteError
from coord.server.driver.net.tls_socket import TlsSocket
from tests.driver.net.listening import (
    ACCEPT,
    NEED,
    PLAIN,
    STEPS,
    WANT,
    dial,
    keys_of,
    opened,
    say_hello,
)
from tests.support.certificates import Authority
from tests.support.processes import reserve_ports

SO_ATTACH_FILTER = 26
DROP_ALL = struct.pack("HBBI", 0x06, 0, 0, 0)  # a BPF program, "return 0", which drops every packet


@asynccontextmanager
async def dialled(listeners):
    """Play replica 1: accept the link that `listeners` dials, and complete the handshake.

    Yields the accepted socket and the listening socket, which can accept further connections.
    """
    with socket.create_server(listeners.peer) as listener:
        listener.settimeout(30)
        other, _ = await trio.to_thread.run_sync(listener.accept)
        with other:
            say_hello(other, receiver=2)
            await listeners.serve_until(lambda: listeners.replica.links.ready, 30)
            yield other, listener


@pytest.mark.parametrize(
    ("outcome", "fault", "is_alive"),
    [
        (None, "", False),
        (UnknownNameError("unknown"), "unknown", False),
        (HandshakeError("refused"), "refused", True),
        (MuteError("late"), mesh.MUTE, True),
    ],
)
async def test_only_a_peer_that_reacts_answers_a_probe(
    tmp_path, monkeypatch, outcome, fault, is_alive
):
    async def connect(_place):
        if outcome:
            raise outcome

    monkeypatch.setattr(mesh, "connect", connect)
    async with opened(1, tmp_path) as served:
        links = served.listeners._mesh
        place = served.config.replicas[1].peer
        assert (await links._link_once(2, place), await links._probe(place)) == (fault, is_alive)


async def test_a_member_that_sends_a_malformed_message_is_named_and_cut_off(tmp_path):
    async with opened(2, tmp_path) as served, dialled(served):
        link = served.replica.links.ready[1]
        served.listeners._mesh._refused(link, ValueError("junk"))
        link.transport.send(b"too late")
        assert link.transport.unsent_bytes == 0
        served.poller.flush_all()
        assert served.replica.lost[-1] is link
        assert served.warnings[-1].startswith(
            f"replica 1 at {served.config.replicas[0].peer}: junk. "
        )


async def test_a_link_that_the_kernel_cannot_watch_is_closed_and_named(tmp_path, monkeypatch):
    async def connect(_place):
        return ours

    ours, theirs = socket.socketpair()
    monkeypatch.setattr(mesh, "connect", connect)
    async with opened(1, tmp_path) as served:
        links = served.listeners._mesh
        links._dialing[2].cancel()
        with ours, theirs:
            idle = SimpleNamespace(close=lambda: None)
            served.poller.add(ours.fileno(), idle)  # no descriptor can be watched twice
            fault = await links._link_once(2, served.config.replicas[1].peer)
            assert ours.fileno() == -1
    assert fault.startswith("a limit of this host is reached: ")


@pytest.mark.parametrize("announced", ["moved.test:2888", "no address"])
async def test_a_peer_is_known_by_its_address_in_the_file_and_in_the_ensemble(tmp_path, announced):
    def shows(host):
        certificate = {"subjectAltName": (("DNS", host),)}
        return links._names_replica(SimpleNamespace(certificate=certificate), 2)

    async with opened(1, tmp_path) as served:
        links = served.listeners._mesh
        has_moved = ":" in announced
        members = {2: SimpleNamespace(peer_address=announced)}
        served.replica.node.configuration = SimpleNamespace(member=members.get)
        places = [str(served.config.replicas[1].peer), *[announced] * has_moved]
        assert list(map(str, links._places(2))) == places
        assert list(map(shows, ["127.0.0.1", "moved.test", "other.test"])) == [1, has_moved, 0]


async def test_the_certificate_of_one_member_does_not_pass_for_another(tmp_path):
    certificate = {"subjectAltName": (("DNS", "three.test"),)}
    async with opened(1, tmp_path) as served:
        links = served.listeners._mesh
        node = served.replica.node
        links._dialing[2].cancel()
        members = {3: SimpleNamespace(peer_address="three.test:2888")}
        node.others = (2, 3)
        node.configuration = SimpleNamespace(member=members.get)
        shown = SimpleNamespace(certificate=certificate)
        assert [links._names_replica(shown, peer) for peer in (2, 3)] == [False, True]


@pytest.mark.parametrize("has_spoken", [False, True])
async def test_a_probe_of_an_earlier_silence_does_not_close_a_link(
    tmp_path, autojump_clock, has_spoken
):
    async def probe_until(_other, _is_over):
        if has_spoken:
            link.hear(5000)
        link.is_silent = True

    ours, theirs = socket.socketpair()
    async with opened(1, tmp_path) as served:
        links = served.listeners._mesh
        links._dialing[2].cancel()
        links._probe_until = probe_until
        transport = links._peer_socket(ours, "peer:1")
        transport.start(link := served.replica.links.dialed(transport, 2, print))
        with theirs:
            await links._close_if_dead(link)
        assert transport.closed.is_set() != has_spoken


async def test_a_peer_that_resumes_gets_a_moment_to_answer_on_its_link(autojump_clock):
    async def probe_until(_other, _is_over):
        nursery.start_soon(answer)

    async def answer():
        await trio.sleep(mesh.DIAL_AGAIN_S / 2)
        link.is_silent = False

    transport = PeerSocket.__new__(PeerSocket)
    closed = []
    transport.closed = trio.Event()
    link = SimpleNamespace(transport=transport, peer=2, is_silent=True, quiet_since_ms=0)
    links = SimpleNamespace(_probe_until=probe_until, _close=closed.append)
    async with trio.open_nursery() as nursery:
        await mesh.Mesh._close_if_dead(links, link)
    assert closed == []


def deafen(sock):
    """Make the kernel drop all packets that arrive for a socket, as if its host had lost power."""
    program = ctypes.create_string_buffer(DROP_ALL, len(DROP_ALL))
    where = struct.pack("HL", 1, ctypes.addressof(program))
    try:
        sock.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, where)
    except PermissionError:
        pytest.skip("on this kernel only root can attach a filter to a TCP socket")


@pytest.mark.parametrize("said", [b"", LENGTH.pack(1) + b"?"])
async def test_a_link_without_a_hello_is_cut(autojump_clock, tmp_path, said):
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


async def test_only_a_link_with_a_hello_may_leave_a_long_frame_unfinished(tmp_path):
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
    """A replica closes a link to a host whose TCP has stopped acknowledging.

    Otherwise the link could hang for up to two minutes after that host is back.
    """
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
        option = getattr(socket, "TCP_USER_TIMEOUT", 18)  # 18 is this option's value on Linux
        kept_ms = before.transport._socket.getsockopt(socket.IPPROTO_TCP, option)
        assert kept_ms == 10_000  # a process may be stopped, or wait for its disk, for this long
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


async def test_an_unanswered_hello_is_given_up_and_logged_the_second_time(tmp_path):
    async with opened(2, tmp_path) as listeners:
        with socket.create_server(listeners.peer):
            await listeners.serve_until(lambda: listeners.warnings, 30)
            assert len(listeners.replica.lost) == 2
            assert "the connection is accepted, but no replica answers" in listeners.warnings[0]
            assert listeners.replica.links.mute == {1}


@pytest.mark.parametrize(("lower", "higher"), [*pairwise(STEPS), *pairwise(STEPS[::-1])])
async def test_tls_between_replicas_is_turned_on_and_off_one_replica_at_a_time(
    tmp_path, lower, higher
):
    """Two replicas still link up if their `tls_peers` settings are one step apart, either way."""
    files = Authority(tmp_path).files("replica")
    ports = reserve_ports(4)
    async with (
        opened(1, tmp_path, ports=ports, **keys_of(files, lower)) as one,
        opened(2, tmp_path, ports=ports, **keys_of(files, higher)) as two,
    ):
        async with trio.open_nursery() as nursery:
            for each in one, two:
                nursery.start_soon(each.serve_until, lambda at=each.replica.links: at.ready, 30)
        link = two.replica.links.ready[1]
        is_encrypted = higher in (WANT, NEED)
    assert (link.dialed, isinstance(link.transport._socket, TlsSocket)) == (True, is_encrypted)
    for step, peer, told in (lower, 2, one.warnings), (higher, 1, two.warnings):
        line = (
            f'the link with replica {peer} is not encrypted, as tls_peers = "{step}" allows. Once'
            " all replicas use TLS, remove tls_peers from their files"
        )
        assert told == ([] if is_encrypted or step is PLAIN else [line])


@pytest.mark.parametrize("step", [ACCEPT, WANT, NEED])
async def test_a_foreign_certificate_is_refused_at_each_step(tmp_path, step):
    """At each `tls_peers` setting, a certificate of an untrusted authority is refused.

    Only `tls_peers = "need"` also refuses a link without TLS.
    """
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
        assert ("does not speak TLS" in warnings[1]) == (step == NEED)


async def test_a_member_that_is_removed_is_neither_dialled_nor_counted_as_mute(tmp_path):
    async with opened(2, tmp_path) as served:
        node = served.replica.node
        listeners = served.listeners
        node.membership = SimpleNamespace(is_voter=True)
        mute = served.replica.links.mute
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
