"""A minimal lock on a blocking socket, which shows the speed of a client with little overhead.

This is no lock to use. It has no thread that pings, watches none of its own znodes, and enters as
soon as the contender ahead is gone.
"""

import socket
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager

from benchmarks.uses.libraries import PeerLibrary
from coord import client
from coord.base import jute
from coord.base.wire.connection import ClientConnection, ClientEvent, Notification, Reply
from coord.base.wire.multi import MultiOperation, MultiReply, MultiRequest
from coord.base.wire.numbers import CreateFlag, OpCode, Xid
from coord.base.wire.records import ConnectRequest
from coord.base.wire.requests import (
    AuthRequest,
    CreateReply,
    CreateRequest,
    DeleteRequest,
    ExistsRequest,
    GetChildrenReply,
    GetChildrenRequest,
)

ENDINGS = ("-", "__lock__", "-lock-")
"""The name endings of a contender's three znodes: for coord's clients, kazoo and Curator."""


class BareLock:
    """A minimal lock client on a blocking socket, to compare the speed of real ones with."""

    def __init__(self, library: PeerLibrary, name: str) -> None:
        library.create(name)
        self._name = name
        self._wire = ClientConnection()
        self._events: deque[ClientEvent] = deque()
        address = library.host, library.port
        self._socket = library.stack.enter_context(socket.create_connection(address))
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if login := library.login:
            encrypted = login.tls.wrap_socket(self._socket, server_hostname=library.host)
            self._socket = library.stack.enter_context(encrypted)
        hello = ConnectRequest(0, 0, 1000 * library.session_s, 0, bytes(16), read_only=False)
        self._socket.sendall(self._wire.connect_frame(hello))
        self._next()
        if login:
            auth = AuthRequest(0, "digest", login.credential.encode())
            self._socket.sendall(self._wire.encode_request(Xid.AUTH, OpCode.AUTH, auth))
            self._next()
        flag = CreateFlag.EPHEMERAL_SEQUENTIAL
        acl = tuple(client.OPEN_ACL)
        creates = [CreateRequest(f"{name}/{0:049}{each}", b"", acl, flag) for each in ENDINGS]
        join = MultiRequest(tuple(MultiOperation(OpCode.CREATE, each) for each in creates))
        listing = GetChildrenRequest(name, watch=False)
        self._join = self._frame(OpCode.MULTI, join) + self._frame(OpCode.GET_CHILDREN, listing)

    @contextmanager
    def hold(self) -> Iterator[None]:
        """Join the queue, wait for the contender ahead, and leave after the block."""
        self._socket.sendall(self._join)
        made = jute.decode(MultiReply, self._reply().body)[0].results
        paths = [each.reply.path for each in made if isinstance(each.reply, CreateReply)]
        names = jute.decode(GetChildrenReply, self._reply().body)[0].children
        if ahead := [(each[-10:], each) for each in names if each[-10:] < paths[0][-10:]]:
            watch = ExistsRequest(f"{self._name}/{max(ahead)[1]}", watch=True)
            self._socket.sendall(self._frame(OpCode.EXISTS, watch))
            if not self._reply().error:
                assert isinstance(self._next(), Notification)
        yield
        deletes = tuple(MultiOperation(OpCode.DELETE, DeleteRequest(each, -1)) for each in paths)
        self._socket.sendall(self._frame(OpCode.MULTI, MultiRequest(deletes)))
        self._reply()

    def _frame(self, opcode: OpCode, request: object) -> bytes:
        return self._wire.encode_request(1, opcode, request)

    def _reply(self) -> Reply:
        reply = self._next()
        assert isinstance(reply, Reply)
        return reply

    def _next(self) -> ClientEvent:
        while not self._events:
            if not (data := self._socket.recv(1 << 16)):
                raise ConnectionError("the server has closed the connection")
            self._events += self._wire.receive(data)
        return self._events.popleft()
