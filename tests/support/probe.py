"""A raw ZooKeeper client for tests: it sends and reads single frames, and exposes every byte."""

import contextlib
import socket
import struct
from typing import Any

import attrs

from tests.support import frames
from tests.support.frames import OPEN, FieldReader, StatFields

SECONDS = 60.0
"""How long the probe waits for bytes before the test fails."""


@attrs.frozen
class RawReply:
    """One frame from the server, without its length prefix."""

    xid: int
    zxid: int
    error: int
    body: bytes

    def reader(self) -> FieldReader:
        """Assert that the request has succeeded, and return a reader for the reply's body."""
        assert self.error == 0, f"error {self.error}"
        return FieldReader(self.body)


@attrs.frozen
class SentEvent:
    type: int
    path: str


@attrs.frozen
class ResumableSession:
    """The id, password and timeout with which a client resumes its session on a new connection."""

    id: int
    password: bytes
    timeout_ms: int


class RefusedError(Exception):
    """The server answered the ConnectRequest with timeout 0: the session is not valid."""


class ClosedError(Exception):
    """The server closed the connection."""


class FrameConnection:
    """A TCP connection that sends and receives length-prefixed frames. It opens no session."""

    def __init__(self, address: tuple[str, int], *, seconds: float = SECONDS) -> None:
        self.socket = socket.create_connection(address, timeout=seconds)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._received = bytearray()

    def __enter__(self) -> FrameConnection:
        return self

    def __exit__(self, *_: object) -> None:
        self.drop()

    def drop(self) -> None:
        self.socket.close()

    def send_frame(self, payload: bytes) -> None:
        self.socket.sendall(frames.int32(len(payload)) + payload)

    def receive_frame(self) -> bytes:
        """The next frame's payload; ClosedError when the server closed instead."""
        received = self._received
        while len(received) < 4 or len(received) < (end := 4 + int.from_bytes(received[:4])):
            self._receive()
        payload = bytes(received[4:end])
        del received[:end]
        return payload

    def is_closed_by_server(self) -> bool:
        """Wait, and return whether the server closes the connection without sending more bytes."""
        try:
            if not self._received:
                self._receive()
        except ClosedError:
            return True
        except TimeoutError:
            return False
        return False

    def _receive(self) -> None:
        try:
            piece = self.socket.recv(1 << 20)
        except ConnectionResetError:
            piece = b""
        if not piece:
            raise ClosedError
        self._received += piece


def greeting(
    *,
    session: ResumableSession | None = None,
    timeout_ms: int = 120_000,
    last_zxid: int = 0,
    read_only: bool = False,
) -> bytes:
    """Encode a ConnectRequest, as clients send it since ZooKeeper 3.4.

    The default session timeout is long, because a `Probe` never pings by itself.
    """
    known = session or ResumableSession(0, bytes(16), timeout_ms)
    request = struct.pack(">iqiq", 0, last_zxid, timeout_ms, known.id)
    return request + frames.buffer(known.password) + frames.boolean(read_only)


class Probe(FrameConnection):
    """A raw ZooKeeper client: one connection with a session.

    `call` sends a request and returns its reply; notifications that come first go to `events`.
    The test fails if the next reply has another xid than that request.
    """

    def __init__(
        self, address: tuple[str, int], *, last_zxid: int = 0, seconds: float = SECONDS, **told: Any
    ) -> None:
        """Connect, and open or resume a session. `told` has more fields of the ConnectRequest."""
        super().__init__(address, seconds=seconds)
        self.events: list[SentEvent] = []
        self.last_zxid = last_zxid
        self._xid = 0
        try:
            self.send_frame(greeting(last_zxid=last_zxid, **told))
            self.session = self._welcome()
        except BaseException:
            self.drop()
            raise

    def _welcome(self) -> ResumableSession:
        reader = FieldReader(self.receive_frame())
        version, timeout_ms, identity = reader.take("iiq")
        password = reader.buffer()
        assert version == 0
        assert password is not None
        if timeout_ms <= 0:
            raise RefusedError
        return ResumableSession(identity, password, timeout_ms)

    def __enter__(self) -> Probe:
        return self

    def __exit__(self, *_: object) -> None:
        """Close the session if the connection is still open, so that no ephemeral znodes remain."""
        with contextlib.suppress(ClosedError, OSError, AssertionError):
            self.socket.settimeout(SECONDS)
            self.send(frames.CLOSE_SESSION)
            while True:
                self.receive()
        self.drop()

    # Requests and replies.

    def next_xid(self) -> int:
        self._xid += 1
        return self._xid

    def send(self, code: int, body: bytes = b"", *, xid: int | None = None) -> int:
        """Send a request without waiting; returns its xid."""
        if xid is None:
            xid = self.next_xid()
        self.send_frame(struct.pack(">ii", xid, code) + body)
        return xid

    def receive(self) -> RawReply:
        """The next frame of any kind; a notification is kept in `events` as well."""
        payload = self.receive_frame()
        xid, zxid, error = struct.unpack_from(">iqi", payload)
        reply = RawReply(xid, zxid, error, payload[16:])
        if reply.xid == frames.NOTIFICATION_XID:
            reader = FieldReader(reply.body)
            kind, state = reader.take("ii")
            assert state == frames.SYNC_CONNECTED
            self.events.append(SentEvent(kind, reader.text()))
            reader.end()
        elif reply.zxid > 0:
            self.last_zxid = reply.zxid
        return reply

    def reply_to(self, xid: int) -> RawReply:
        """Return the next reply that is no watch notification; assert that it has this xid."""
        while True:
            reply = self.receive()
            if reply.xid != frames.NOTIFICATION_XID:
                assert reply.xid == xid, f"reply to {reply.xid} instead of {xid}"
                assert reply.error == 0 or not reply.body, "an error with a body"
                return reply

    def call(self, code: int, body: bytes = b"", *, xid: int | None = None) -> RawReply:
        return self.reply_to(self.send(code, body, xid=xid))

    def take_events(self) -> list[SentEvent]:
        events, self.events = self.events, []
        return events

    def wait_event(self) -> SentEvent:
        assert self.receive().xid == frames.NOTIFICATION_XID
        return self.events[-1]

    # The operations that most tests need.

    def ping(self) -> RawReply:
        return self.call(frames.PING, xid=frames.PING_XID)

    def authenticate(self, scheme: str, credential: bytes) -> RawReply:
        body = frames.int32(0) + frames.text(scheme) + frames.buffer(credential)
        return self.call(frames.AUTH, body, xid=frames.AUTH_XID)

    def try_create(
        self, path: str, data: bytes | None = b"", *, flags: int = 0, acl: bytes = OPEN
    ) -> RawReply:
        return self.call(frames.CREATE, frames.create_body(path, data, flags, acl))

    def create(self, path: str, data: bytes | None = b"", **more: Any) -> str:
        return self.try_create(path, data, **more).reader().text()

    def try_delete(self, path: str, version: int = -1) -> RawReply:
        return self.call(frames.DELETE, frames.text(path) + frames.int32(version))

    def delete(self, path: str) -> None:
        self.try_delete(path).reader()

    def try_exists(self, path: str, *, watch: bool = False) -> RawReply:
        return self.call(frames.EXISTS, frames.text(path) + frames.boolean(watch))

    def stat(self, path: str) -> StatFields:
        return self.try_exists(path).reader().stat()

    def try_get(self, path: str, *, watch: bool = False) -> RawReply:
        return self.call(frames.GET_DATA, frames.text(path) + frames.boolean(watch))

    def get(self, path: str, *, watch: bool = False) -> tuple[bytes | None, StatFields]:
        reader = self.try_get(path, watch=watch).reader()
        return reader.buffer(), reader.stat()

    def try_set(self, path: str, data: bytes | None, version: int = -1) -> RawReply:
        body = frames.text(path) + frames.buffer(data) + frames.int32(version)
        return self.call(frames.SET_DATA, body)

    def set(self, path: str, data: bytes | None) -> StatFields:
        return self.try_set(path, data).reader().stat()

    def try_children(self, path: str, *, watch: bool = False) -> RawReply:
        return self.call(frames.GET_CHILDREN2, frames.text(path) + frames.boolean(watch))

    def children(self, path: str, *, watch: bool = False) -> tuple[list[str], StatFields]:
        reader = self.try_children(path, watch=watch).reader()
        return sorted(reader.vector(reader.text)), reader.stat()

    def add_watch(self, path: str, mode: int) -> RawReply:
        return self.call(frames.ADD_WATCH, frames.text(path) + frames.int32(mode))

    def sync(self) -> None:
        """Send a sync, after which this replica has every write that was acknowledged before."""
        self.call(frames.SYNC, frames.text("/")).reader()

    def close_session(self) -> RawReply:
        return self.call(frames.CLOSE_SESSION)


def remove_tree(probe: Probe, path: str) -> None:
    """Delete a znode and its subtree. Only the znodes that have children need to be readable."""
    waiting, parents = [path], []  # no recursion: some trees are deeper than Python's stack
    for each in waiting:
        if probe.try_delete(each).error == frames.NOT_EMPTY:
            parents.append(each)
            waiting += [f"{each}/{child}" for child in probe.children(each)[0]]
    for each in reversed(parents):
        assert probe.try_delete(each).error in (0, frames.NO_NODE)  # a container may be reaped
