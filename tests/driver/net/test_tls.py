"""TLS over a pair of sockets: handshakes, their errors, and buffered bytes."""

import contextlib
import math
import random
import socket
import ssl
from itertools import chain, repeat
from types import SimpleNamespace

import pytest
import trio

from coord.base.wire.frames import encode_frame
from coord.core.replica.peers.links import Link
from coord.server.config.credentials import CredentialFiles, contexts
from coord.server.driver.bug_containment import REMEMBERED_MAX, SAID_AGAIN_S, Complaints
from coord.server.driver.net import tls
from coord.server.driver.net.buffers import SEND_BYTES, SHORT_BYTES, receive, send_buffer_of
from coord.server.driver.net.peer_links import PeerSocket
from coord.server.driver.net.poller import Poller
from coord.server.driver.net.tls import HANDSHAKE_S, HandshakeError, shake_hands, speaks_tls
from coord.server.driver.net.tls_socket import TlsSocket
from tests.driver.net.socket_pairs import record_count
from tests.support.certificates import LATER, LONG_AGO, Authority


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("good"))


@pytest.fixture(scope="module")
def good(authority):
    return contexts(authority.files("replica"))


@pytest.fixture
def pair():
    """A pair of connected, non-blocking sockets: the dialling end and the accepting end."""
    ours, theirs = socket.socketpair()
    for end in (ours, theirs):
        end.setblocking(False)
    yield ours, theirs
    ours.close()
    theirs.close()


def linked(pair, good):
    """Wrap a pair of sockets in TLS, complete the handshake, and return both ends."""
    dialer = TlsSocket(pair[0], good.peer_dialer, "127.0.0.1")
    acceptor = TlsSocket(pair[1], good.peer_listener)
    while not all([dialer.shake_hands(), acceptor.shake_hands()]):
        pass
    return dialer, acceptor


def test_bytes_behind_a_handshake_stay_in_the_kernel_and_wake_the_poller(pair, good):
    dialer = TlsSocket(pair[0], good.peer_dialer, "127.0.0.1")
    acceptor = TlsSocket(pair[1], good.peer_listener)
    while not dialer.shake_hands():
        acceptor.shake_hands()
    outgoing = send_buffer_of(dialer)
    outgoing.put(b"at once")
    assert outgoing.send()
    assert acceptor.shake_hands()
    assert pair[1].recv(1, socket.MSG_PEEK)
    assert receive(acceptor) == b"at once"
    assert receive(acceptor) is None


def test_output_beyond_the_kernels_buffer_is_counted_and_precedes_the_close(pair, good):
    dialer, acceptor = linked(pair, good)
    outgoing = send_buffer_of(dialer)
    parts = [bytes([number % 251]) * 50_000 for number in range(40)] + [b"x" * 1_000_000]
    size = sum(map(len, parts))
    assert not outgoing.send_all(list(parts), sum(map(len, parts)))
    assert size - (1 << 20) < outgoing.unsent_bytes <= size
    received = bytearray()
    is_empty = False
    while len(received) < size:
        received += receive(acceptor) or b""
        is_empty = outgoing.send()
    assert is_empty
    assert outgoing.unsent_bytes == 0
    assert received == b"".join(parts)
    outgoing.put(b"farewell")
    outgoing.send()
    still_open = pair[0].dup()  # keeps the connection open, so that only TLS ends
    dialer.close()
    assert receive(acceptor) == b"farewell"
    assert receive(acceptor) == b""
    assert acceptor.fault == ""
    still_open.close()


def test_no_frame_is_missed_that_shares_a_tls_record_with_another(pair, good):
    dialer = TlsSocket(pair[0], good.peer_dialer, "127.0.0.1")
    options = {"server_side": True, "do_handshake_on_connect": False}
    with good.peer_listener.wrap_socket(pair[1], **options) as reader:
        while not dialer.shake_hands():
            with contextlib.suppress(ssl.SSLWantReadError):
                reader.do_handshake()
        frames = [len(body).to_bytes(4) + body for body in (b"short", bytes(SEND_BYTES), b"", b"x")]
        assert send_buffer_of(dialer).send_all([b"".join(frames)], sum(map(len, frames)))
        for frame in frames:
            received = b""
            while len(received) < len(frame):
                received += reader.recv(len(frame) - len(received))
            assert (received, reader.pending()) == (frame, 0)


def test_the_messages_of_a_round_share_a_record_between_replicas(pair, good):
    dialer, acceptor = linked(pair, good)
    with contextlib.closing(Poller()) as poller:
        transport = PeerSocket(poller, dialer, "peer:1", print, print, print)
        transport.start(Link(transport, 2))
        for _ in range(10):
            transport.send(b"message")
        poller.flush_all()
    assert record_count(pair[1]) == 1
    assert receive(acceptor) == 10 * encode_frame(b"message")


@pytest.mark.parametrize("shares_records", [False, True])
@pytest.mark.parametrize("seed", range(5))
def test_a_stream_that_is_cut_anywhere_arrives_as_soon_as_its_records_are_whole(
    pair, good, seed, shares_records
):
    chance = random.Random(seed)
    dialer, acceptor = linked(pair, good)
    pair[0].setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
    outgoing = send_buffer_of(dialer)
    if shares_records:
        outgoing.share_records()
    relay, acceptor.socket = socket.socketpair()
    acceptor.socket.settimeout(0)
    with relay, acceptor.socket:
        for _ in range(20):
            sizes = chance.choices([0, 1, 300, (16 << 10) - 4, 16 << 10, SEND_BYTES + 1], k=3)
            frames = [encode_frame(chance.randbytes(size)) for size in sizes]
            outgoing.send_all(list(frames), sum(map(len, frames)))
            received = b""
            with contextlib.suppress(BlockingIOError):
                while True:
                    outgoing.send()
                    relay.sendall(pair[1].recv(chance.choice([1, 4, 5, 22, 1000, 30_000])))
                    data = receive(acceptor)
                    assert data != b""
                    received += data or b""
            assert (received, outgoing.unsent_bytes) == (b"".join(frames), 0)


def test_a_damaged_record_ends_the_stream_after_the_data_before_it_and_alerts_the_sender(
    pair, good
):
    dialer, acceptor = linked(pair, good)
    dialer.encrypt(b"whole")
    dialer.push()
    pair[0].send(b"\x17\x03\x03\x00\x20" + bytes(0x20))
    assert [receive(acceptor), receive(acceptor)] == [b"whole", b""]
    assert receive(dialer) == b""
    # The text depends on OpenSSL's version.
    assert acceptor.fault.endswith(("bad record mac", "record layer failure"))
    assert "bad record mac" in dialer.fault


@pytest.mark.parametrize("size", [SHORT_BYTES, SHORT_BYTES + 1])
def test_a_long_request_arrives_whole_without_tls_too(pair, size):
    pair[0].send(bytes(size))
    assert [receive(pair[1]), receive(pair[1])] == [bytes(size), None]
    pair[0].send(bytes(size))
    pair[0].close()
    assert [receive(pair[1]), receive(pair[1])] == [bytes(size), b""]


@pytest.mark.parametrize("said", [b"GET / HTTP", b"\0\0\0\x2d\0\0\0\0", b"\x16\x03\x01\xff\xff"])
def test_plain_text_is_recognised_by_its_first_bytes(pair, good, said):
    acceptor = TlsSocket(pair[1], good.peer_listener)
    pair[0].send(said)
    with pytest.raises(ConnectionError, match="does not speak TLS"):
        acceptor.shake_hands()


async def test_a_connection_that_sends_nothing_is_closed_after_the_handshake_timeout(
    pair, autojump_clock
):
    with pytest.raises(HandshakeError, match="TLS handshake"):
        await speaks_tls(pair[1])
    assert trio.current_time() == pytest.approx(HANDSHAKE_S, abs=0.1)
    assert pair[0].recv(1) == b""


async def test_an_outgoing_handshake_that_times_out_closes_its_socket(pair, good, autojump_clock):
    with pytest.raises(tls.MuteError, match="within 2 s"):
        await shake_hands(TlsSocket(pair[0], good.peer_dialer, "127.0.0.1"), 2)
    assert pair[0].fileno() == -1


def test_one_read_decrypts_all_whole_records(pair, good):
    dialer, acceptor = linked(pair, good)
    records = [b"first", bytes(5000), b"last"]
    for record in records:
        dialer.encrypt(record)
    assert dialer.push()
    assert receive(acceptor) == b"".join(records)


async def test_a_replica_waits_for_a_certificate_that_is_not_valid_yet(tmp_path, autojump_clock):
    """A replica waits at its start until its certificate is valid, instead of failing.

    A good certificate looks not yet valid on a host whose clock is behind until NTP sets it.
    """
    authority = Authority(tmp_path)
    lines = []
    files = authority.files("replica")
    authority.sign("replica", not_before=LATER)
    await tls.await_certificate(files, lambda line: lines.append(line) or authority.sign("replica"))
    # Newer versions of OpenSSL put more words between these two parts.
    assert ["not yet valid" in line and "; waiting" in line for line in lines] == [True]
    contexts(files)


def test_a_tls_error_is_logged_once_and_again_only_after_a_long_pause():
    lines: list[str] = []
    times = (0.0, 1.0, SAID_AGAIN_S, 2 * SAID_AGAIN_S, 3 * SAID_AGAIN_S + 1)
    complaints = Complaints(lines.append, chain(times, repeat(times[-1])).__next__)
    for _ in times:
        complaints.say("it has expired")
    assert lines == ["it has expired"] * 2
    for number in range(3 * REMEMBERED_MAX):
        complaints.say(f"host {number}")
    assert len(lines) == 2 + 3 * REMEMBERED_MAX
    complaints.say(f"host {3 * REMEMBERED_MAX - 1}")
    assert len(lines) == 2 + 3 * REMEMBERED_MAX


def test_an_end_in_the_middle_of_a_handshake_is_named(pair, good):
    acceptor = TlsSocket(pair[1], good.peer_listener)
    pair[0].send(b"\x16\x03")
    assert not acceptor.shake_hands()
    pair[0].shutdown(socket.SHUT_WR)
    with pytest.raises(ConnectionError, match="closed the connection during the TLS handshake"):
        acceptor.shake_hands()


async def test_a_handshake_waits_until_the_kernel_takes_its_bytes(pair):
    """A TLS handshake retries until its output is sent. Otherwise both sides would wait to read."""
    done = iter([False, True])
    pushed = iter([False, False, True])
    slow = SimpleNamespace(shake_hands=done.__next__, push=pushed.__next__, fileno=pair[0].fileno)
    assert await shake_hands(slow, math.inf) is slow
    assert list(pushed) == []


async def test_a_certificate_that_has_expired_is_not_waited_for(tmp_path):
    authority = Authority(tmp_path)
    files = authority.files("replica")
    authority.sign("replica", not_after=LONG_AGO)
    await tls.await_certificate(files, pytest.fail)


def test_a_common_name_does_not_stand_for_a_host(pair, authority, good):
    certificate, key = authority.sign("person", "someone@example.test", person="replica.test")
    shown = contexts(CredentialFiles(certificate, key, authority.path, "need"))
    dialer = TlsSocket(pair[0], good.peer_dialer, "replica.test")
    acceptor = TlsSocket(pair[1], shown.peer_listener)
    assert not dialer.shake_hands()
    assert not acceptor.shake_hands()
    with pytest.raises(ssl.SSLCertVerificationError, match="Hostname mismatch"):
        dialer.shake_hands()
