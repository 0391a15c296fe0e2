"""TLS on a socket: streams cut anywhere, full buffers, key updates, alerts and handshake errors."""

import os
import random
import re
import socket
import ssl
from contextlib import suppress
from functools import partial

import pytest
import trio
import trio.testing
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA384
from cryptography.hazmat.primitives.kdf.hkdf import HKDFExpand

from coord.base import jute
from coord.base.wire.frames import encode_frame, encode_notification, encode_reply
from coord.base.wire.numbers import OpCode
from coord.base.wire.records import ConnectResponse
from coord.base.wire.requests import SetDataRequest
from coord.client import ClientConfig, Tls
from coord.client._base.runtime.tls_stream import TlsStream
from coord.client._connection.connection import SessionConnection, attach
from coord.client._connection.pipeline import Pending
from coord.server.config.credentials import contexts
from coord.server.driver.net.buffers import receive, send_buffer_of
from coord.server.driver.net.tls import HANDSHAKE_S, shake_hands
from coord.server.driver.net.tls_socket import TlsSocket
from tests.client.support.waiting import until_quiet
from tests.support.certificates import Authority


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("authority"))


@pytest.fixture(scope="module")
def files(authority):
    return authority.files("server", "one", client_auth="none")


def narrow_pair():
    """Return two connected sockets whose send buffers hold less than one long TLS record."""
    pair = socket.socketpair()
    for end in pair:
        end.setblocking(False)
        end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
    return pair


def stream_of(end):
    return trio.SocketStream(trio.socket.from_stdlib_socket(end))


# The client against the server's TLS, through a relay that cuts the stream.


async def cut_at_random(source, sink, chance):
    with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
        while data := await source.receive_some(chance.randint(1, chance.choice((6, 300, 9000)))):
            await sink.send_all(data)
            for _ in range(chance.randrange(4)):
                await trio.lowlevel.checkpoint()


async def decrypt_requests(tls, plain):
    while (data := receive(tls)) != b"":
        if data is None:
            await trio.lowlevel.wait_readable(tls.fileno())
        else:
            await plain.send_all(data)


async def encrypt_replies(plain, tls, shares_records):
    outgoing = send_buffer_of(tls)
    if shares_records:
        outgoing.share_records()
    while frames := await plain.receive_some():
        outgoing.put(bytes(frames))
        while not outgoing.send():
            await trio.lowlevel.wait_writable(tls.fileno())


def behind_a_cutting_relay(fake, files, seed, shares_records):
    async def serve(end, plain):
        relayed, accepted = narrow_pair()
        with accepted:
            async with stream_of(end) as near, stream_of(relayed) as far, trio.open_nursery() as on:
                on.start_soon(cut_at_random, near, far, random.Random(f"{seed} up"))
                on.start_soon(cut_at_random, far, near, random.Random(f"{seed} down"))
                tls = TlsSocket(accepted, contexts(files).client_listener)
                await shake_hands(tls, HANDSHAKE_S)
                on.start_soon(decrypt_requests, tls, plain)
                on.start_soon(encrypt_replies, plain, tls, shares_records)

    async def open_stream(host, port):
        ours, theirs = narrow_pair()
        fake.start_soon(partial(serve, theirs, await fake.open_stream(host, port)))
        return stream_of(ours)

    return open_stream


async def replies_to_random_requests(zk, root, seed):
    """Send random reads and writes from three tasks; return what each task has read."""

    async def work(number):
        chance, path = random.Random(f"{seed} {number}"), f"{root}/{number}"
        await zk.create(path, makepath=True)
        for _ in range(5):
            sizes = chance.choices((0, 30, 700, 16_384, 70_000), (9, 9, 9, 2, 1), k=6)
            await zk.set(path, chance.randbytes(sizes.pop()))
            async with zk.batch() as batch:
                answers = [batch.get(path)]
                for size in sizes:
                    batch.set(path, chance.randbytes(size))
                    answers.append(batch.get(path))
            read[number] += [(it.result().data, it.result().stat.version) for it in answers]

    read = [[] for _ in range(3)]
    async with trio.open_nursery() as nursery:
        for number in range(len(read)):
            nursery.start_soon(work, number)
    return read


@pytest.mark.parametrize("shares_records", [False, True])
@pytest.mark.parametrize("seed", range(4))
async def test_replies_are_the_same_wherever_the_tls_stream_is_cut(
    fake, authority, files, seed, shares_records
):
    open_stream = behind_a_cutting_relay(fake, files, seed, shares_records)
    async with (
        fake.connect() as plain,
        fake.connect("one:1", open_stream=open_stream, tls=Tls(authority.path)) as secure,
    ):
        began = trio.current_time()
        expected = await replies_to_random_requests(plain, "/plain", seed)
        assert await replies_to_random_requests(secure, "/secure", seed) == expected
        assert trio.current_time() == began, "no bytes have waited for a ping"
    assert fake.requests[OpCode.CREATE_SESSION] == 2, "no connection was lost"


async def test_open_stream_may_return_an_ssl_stream_of_trio(fake, authority, files):
    async def open_stream(host, port):
        return trio.SSLStream(await relayed(host, port), authority.context(), server_hostname=host)

    relayed = behind_a_cutting_relay(fake, files, 0, shares_records=True)
    async with fake.connect("one:1", open_stream=open_stream) as zk:
        await zk.create("/a", b"1" * 100_000)
        assert (await zk.get("/a")).data == b"1" * 100_000


# A server that writes its records by hand, because `ssl` cannot send a key update or any alert.

ALERT, HANDSHAKE, DATA = 21, 22, 23
KEY_UPDATE = bytes([24, 0, 0, 1, 1])
"""A TLS 1.3 KeyUpdate message, which asks the client to update its keys too."""


class ScriptedServer:
    """A TLS 1.3 server with which a test can send any record, such as a key update or an alert.

    It reads with `ssl`, but encrypts by itself as in RFC 8446, with the secret from the key log.
    """

    def __init__(self, end, files, key_log):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(files.certificate, files.key)
        context.num_tickets = 0
        context.keylog_filename = self._key_log = key_log
        self.stream = trio.SSLStream(stream_of(end), context, server_side=True)
        self._secret, self._count = b"", 0

    async def shake_hands(self):
        await self.stream.do_handshake()
        assert self.stream.cipher()[0] == "TLS_AES_256_GCM_SHA384"
        words = self._key_log.read_text().split()
        self._secret = bytes.fromhex(words[words.index("SERVER_TRAFFIC_SECRET_0") + 2])

    def record(self, data, kind=DATA):
        header = b"\x17\x03\x03" + (len(data) + 17).to_bytes(2)
        nonce = (int.from_bytes(self._derive(b"iv", 12)) ^ self._count).to_bytes(12)
        self._count += 1
        return header + AESGCM(self._derive(b"key", 32)).encrypt(
            nonce, data + bytes([kind]), header
        )

    def update_keys(self):
        self._secret, self._count = self._derive(b"traffic upd", 48), 0

    async def send(self, *records):
        os.write(self.stream.transport_stream.socket.fileno(), b"".join(records))
        await until_quiet()

    def _derive(self, label, size):
        info = size.to_bytes(2) + bytes([6 + len(label)]) + b"tls13 " + label + b"\0"
        return HKDFExpand(SHA384(), size, info).derive(self._secret)


GREETING = encode_frame(jute.encode(ConnectResponse(0, 30_000, 7, bytes(16))))


@pytest.fixture
async def greeting(authority, files, tmp_path, nursery, autojump_clock):
    """A TLS client connection that awaits the reply to its connect request.

    The fixture yields the connection, its `ScriptedServer`, and the list of watch events received.
    """

    async def run():
        config = ClientConfig("one:1")
        connection.session = await attach(connection, None, config, trio.current_time)
        await connection.run()

    ours, theirs = narrow_pair()
    server, events = ScriptedServer(theirs, files, tmp_path / "keys"), []
    stream = TlsStream(stream_of(ours), authority.context(), "one")
    async with trio.open_nursery() as both:
        both.start_soon(server.shake_hands)
        both.start_soon(stream.do_handshake)
    connection = SessionConnection(stream, 0, 10, trio.current_time, events.append, list)
    nursery.start_soon(run)
    await server.stream.receive_some()
    with server.stream.transport_stream.socket:
        yield connection, server, events


@pytest.fixture
async def ends(greeting):
    connection, server, _events = greeting
    await server.send(server.record(GREETING))
    return connection, server


def post(connection, data=b""):
    connection.post(pending := Pending(OpCode.SET_DATA, SetDataRequest("/a", data, -1)))
    return pending


def reply(xid):
    return encode_reply(xid, 1, 0, b"")


async def test_a_record_that_arrives_with_the_greeting_is_not_left_unread(greeting):
    _connection, server, events = greeting
    await server.send(server.record(GREETING), server.record(encode_notification(1, b"/a", 1)))
    assert len(events) == 1


async def test_a_request_and_its_reply_need_no_writer_task(ends):
    connection, server = ends
    pending = post(connection)
    assert not connection._wake_writer.is_set()
    assert len(await server.stream.receive_some()) == pending.size
    await server.send(server.record(reply(1)))
    assert pending.error == 0


async def test_all_replies_of_one_read_are_handled_at_once(ends):
    connection, server = ends
    requests = [post(connection) for _ in range(4)]
    frames = b"".join(map(reply, range(1, 5)))
    await server.send(server.record(frames[:50]), server.record(b""), server.record(frames[50:]))
    assert [each.error for each in requests] == [0] * 4


@pytest.mark.parametrize("cut", [1, 4, 5], ids=["early", "late", "whole"])
async def test_requests_and_replies_go_on_across_a_key_update(ends, cut):
    """A request is still delivered if it is made between the two records of a split key update.

    TLS accepts no data to encrypt at that moment.
    """
    connection, server = ends
    for xid in (1, 2):
        await server.send(server.record(KEY_UPDATE[:cut], HANDSHAKE))
        pending = post(connection, b"request %d" % xid)
        await until_quiet()
        if KEY_UPDATE[cut:]:
            await server.send(server.record(KEY_UPDATE[cut:], HANDSHAKE))
        server.update_keys()
        with trio.fail_after(1):
            assert b"request %d" % xid in await server.stream.receive_some()
        await server.send(server.record(reply(xid)))
        assert (pending.error, connection.lost) == (0, None)


ENDINGS = {
    "close_notify": (lambda server: server.record(b"\1\0", ALERT), "the server closed"),
    "an alert": (lambda server: server.record(b"\2\x50", ALERT), "TLS has failed.*alert internal"),
    "damage": (lambda server: server.record(reply(2))[:-4] + bytes(4), "TLS has failed"),
}


@pytest.mark.parametrize("ending", ENDINGS)
async def test_the_end_of_tls_drops_the_connection_after_the_replies_before_it(ends, ending):
    connection, server = ends
    answered, unanswered = post(connection), post(connection)
    last, reason = ENDINGS[ending]
    await server.send(server.record(reply(1)), last(server))
    assert (answered.error, unanswered.is_lost) == (0, True)
    assert re.search(reason, connection.lost, re.IGNORECASE)
    assert "certificate" not in connection.lost, "the handshake has accepted it"


@pytest.mark.parametrize("arrived", [0, 3, 20], ids=["between records", "header", "body"])
async def test_an_end_without_close_notify_loses_only_the_unanswered_requests(ends, arrived):
    connection, server = ends
    answered, unanswered = post(connection), post(connection)
    await server.send(server.record(reply(1)), server.record(reply(2))[:arrived])
    await server.stream.transport_stream.send_eof()
    await until_quiet()
    assert (answered.error, unanswered.is_lost) == (0, True)
    assert connection.lost.startswith("the server closed the connection")


async def test_a_request_counts_as_sent_once_it_is_encrypted(ends):
    connection, _server = ends
    in_part, behind = post(connection, bytes(100_000)), post(connection)
    connection.drop("cut")
    assert (in_part.is_lost, behind.is_unsent) == (True, True)


async def test_the_rest_of_a_short_write_leaves_without_a_further_request(ends):
    connection, server = ends
    left = post(connection, bytes(100_000)).size
    with trio.fail_after(1):
        while left:
            left -= len(await server.stream.receive_some())


async def test_a_living_client_sends_no_close_notify(ends):
    """A client that drops its connection sends no TLS close_notify.

    With `release_on_crash`, a server should see an orderly close only from a process that has died.
    """
    connection, server = ends
    connection.drop("cut")
    assert await server.stream.transport_stream.receive_some() == b""


@pytest.mark.parametrize("answer", [b"", b"HTTP/1.1 400 Bad Request\r\n", b"\x15\3\3\0\2\2\x28"])
async def test_a_failed_handshake_raises_what_an_ssl_stream_of_trio_raises(authority, answer):
    async def cause_of(make):
        ours, theirs = trio.testing.memory_stream_pair()
        await theirs.send_all(answer)
        await theirs.send_eof()
        with pytest.raises(trio.BrokenResourceError) as caught:
            await make(ours, authority.context()).do_handshake()
        return type(caught.value.__cause__), caught.value.__cause__.reason

    expected = await cause_of(partial(trio.SSLStream, server_hostname="one"))
    assert await cause_of(partial(TlsStream, name="one")) == expected
