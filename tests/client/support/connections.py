"""A client's connection over streams in memory. The test plays the server."""

import pytest
import trio
import trio.testing
from trio.testing import memory_stream_pair

from coord.base import jute
from coord.base.wire.connection import ServerConnection
from coord.base.wire.frames import encode_frame
from coord.base.wire.records import ConnectRequest, ConnectResponse
from coord.client._base.client_config import ClientConfig
from coord.client._base.runtime.proofs import Proofs
from coord.client._base.session import Session
from coord.client._connection.connection import SessionConnection

HELLO = ConnectRequest(0, 3, 10_000, 0, bytes(16), read_only=False)


def dialled():
    ours, theirs = memory_stream_pair()
    zxid = HELLO.last_zxid_seen
    return SessionConnection(ours, zxid, 10, trio.current_time, print, lambda: None), theirs


def greeting(session_id=1, password=bytes(16)):
    wire = ServerConnection()
    wire.receive(encode_frame(jute.encode(HELLO)))
    return wire.accept(ConnectResponse(0, 10_000, session_id, password))


@pytest.fixture
async def attached(autojump_clock):
    connection, theirs = dialled()
    await theirs.send_all(greeting())
    await connection.greet(None, ClientConfig("one:1"))
    connection.session = Session(1, bytes(16), Proofs(10.0, 0.0, 0.0))
    return connection, theirs
