"""Closes the session of a `coord lock` that was killed, so that the next holder need not wait.

The guardian process keeps the session alive until the command and all its descendants are gone.
This module encodes the few requests itself, because importing the client library takes 0.2 s. If it
cannot close the session, the session expires as usual.
"""

import os
import socket
import struct
from collections.abc import Callable
from contextlib import suppress
from io import BufferedReader
lazy from pathlib import Path

lazy from coord.base.host.pem import client_context
lazy from coord.base.wire.digest_md5 import answer

ATTEMPT_S = 1.0
"""The time that a server has for each step, before the next server is tried."""
PING_SHARE = 0.1
"""The interval between pings, as a share of the session timeout."""
_PING = 11
_AUTH = 100
_SASL = 102
_CLOSE_SESSION = -11
_PING_XID = -2
_AUTH_XID = -4
_FRAME_MAX = 1 << 16

Server = tuple[str, int]
TlsFiles = tuple[str | None, str | None, str | None, bool]
"""The fields of `client.Tls`."""
Identity = tuple[str, bytes]
Farewell = tuple[list[Server], TlsFiles | None, list[Identity], tuple[int, int, bytes]]
"""The arguments of `close_session`."""


def close_session(
    servers: list[Server],
    tls: TlsFiles | None,
    identities: list[Identity],
    session: tuple[int, int, bytes],
    ends_within: Callable[[float], bool] = lambda _seconds: True,
) -> bool:
    """Resume a session at the first available server, ping until the command ends, and close it.

    Return True if the session is now closed or had expired, and False if every server failed.

    session: the timeout in ms, the id and the password.
    ends_within: waits up to the given seconds, and returns whether the command has ended.
    """
    timeout_ms, session_id, password = session
    greeting = struct.pack(">iqiq", 0, 0, timeout_ms, session_id) + _sized(password) + b"\0"
    for server in servers:
        with (
            suppress(OSError, ValueError, struct.error),
            _connected(server, tls) as connection,
            connection.makefile("rb") as replies,
        ):
            connection.sendall(_sized(greeting))
            if struct.unpack_from(">ii", _frame(replies))[1] > 0:  # else it has expired
                for scheme, credential in identities:  # the servers may require a login
                    _log_in(connection, replies, scheme, credential)
                while not ends_within(timeout_ms / 1000 * PING_SHARE):
                    _ask(connection, replies, _PING_XID, _PING, b"")
                _ask(connection, replies, 2, _CLOSE_SESSION, b"")
            return True
    return False


def _connected(server: Server, tls: TlsFiles | None) -> socket.socket:
    if tls is None:
        return socket.create_connection(server, ATTEMPT_S)
    ca, certificate, key = (None if name is None else Path(name) for name in tls[:3])
    context = client_context(ca, certificate, key, check_hostname=tls[3])
    with socket.create_connection(server, ATTEMPT_S) as plain:
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return context.wrap_socket(plain, server_hostname=server[0].partition("%")[0].rstrip("."))


def _log_in(
    connection: socket.socket, replies: BufferedReader, scheme: str, credential: bytes
) -> None:
    if scheme != "sasl":
        body = bytes(4) + _sized(scheme.encode()) + _sized(credential)
        _ask(connection, replies, _AUTH_XID, _AUTH, body)
        return
    user, _, password = credential.decode().partition(":")
    challenge = _ask(connection, replies, 1, _SASL, _sized(b""))[4:]
    told, _proof = answer(user, password, challenge, os.urandom(32).hex().encode())
    _ask(connection, replies, 1, _SASL, _sized(told))


def _ask(
    connection: socket.socket, replies: BufferedReader, xid: int, opcode: int, body: bytes
) -> bytes:
    """Send a request and return the body of its reply. Raises ValueError if it is refused."""
    connection.sendall(_sized(struct.pack(">ii", xid, opcode) + body))
    while True:
        answered, _zxid, error = struct.unpack_from(">iqi", reply := _frame(replies))
        if error:
            raise ValueError(
                "cannot close the session of a killed `coord lock`: the server refused request"
                f" {opcode} with the error code {error}. No action is needed: the next server is"
                " tried, or the session expires"
            )
        if answered == xid:  # else it is an event
            return reply[16:]


def _frame(replies: BufferedReader) -> bytes:
    (size,) = struct.unpack(">I", replies.read(4))
    return replies.read(min(size, _FRAME_MAX))


def _sized(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data
