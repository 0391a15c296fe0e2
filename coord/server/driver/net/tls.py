"""The steps of TLS that wait in a task: for a valid certificate, and for a dialled handshake."""

import contextlib
import socket
import ssl
from collections.abc import Callable
from typing import Final

import trio

from coord.base.host.pem import reason_of
from coord.server.config.credentials import CredentialError, CredentialFiles, contexts
from coord.server.driver.net.tls_socket import CLOSED_EARLY, RECORD_TYPES, TlsSocket

LOOK_AGAIN_S: Final = 1.0
HANDSHAKE_S: Final = 10.0
FAREWELL_S: Final = 1.0
"""How long a refused side gets to read the reason."""


async def await_certificate(files: CredentialFiles, warn: Callable[[str], None]) -> None:
    """Wait, with one warning, while the replica's certificate is not valid yet."""
    is_said = False
    while True:
        try:
            contexts(files)
        except CredentialError as error:
            if not error.is_early:
                return  # the listeners report other faults
            if not is_said:
                warn(
                    f"{error}; waiting until it is valid. If it should be valid already, correct"
                    " this host's clock"
                )
            is_said = True
            await trio.sleep(LOOK_AGAIN_S)
        else:
            return


class HandshakeError(Exception):
    """The handshake has failed, and the connection is closed."""


class MuteError(HandshakeError):
    """The other side has not finished the handshake in time."""


async def speaks_tls(sock: socket.socket) -> bool:
    """Peek at the first byte, and return whether it begins a handshake.

    Raises HandshakeError. Any exception closes the socket.
    """
    with contextlib.ExitStack() as ending:
        ending.enter_context(sock)
        with contextlib.suppress(OSError), trio.move_on_after(HANDSHAKE_S):
            await trio.lowlevel.wait_readable(sock)
            first = int.from_bytes(sock.recv(1, socket.MSG_PEEK))
            ending.pop_all()
            return first in RECORD_TYPES
    raise HandshakeError(
        "the other side connected to the peer port, but has begun no TLS handshake and sent nothing"
        " else, so the connection is closed. If it is a replica, check its log and the network; a"
        " port scan or health check needs no action"
    )


async def shake_hands(tls: TlsSocket, seconds: float) -> TlsSocket:
    """Finish the handshake of a connection that this side has dialled.

    Raises HandshakeError. Any exception closes the socket.
    """
    is_done = False
    try:
        with trio.fail_after(seconds):
            while not tls.shake_hands():
                if tls.push():
                    await trio.lowlevel.wait_readable(tls.fileno())
                else:
                    await trio.lowlevel.wait_writable(tls.fileno())
            while not tls.push():
                await trio.lowlevel.wait_writable(tls.fileno())
        is_done = True
    except trio.TooSlowError:
        raise MuteError(timeout_text(seconds)) from None
    except OSError as error:
        if isinstance(error, ssl.SSLError):
            await drain_and_close(tls.socket)
        raise HandshakeError(failure_text(error)) from None
    finally:
        if not is_done:
            tls.close()
    return tls


def timeout_text(seconds: float) -> str:
    """Describe a handshake that has timed out."""
    return (
        f"the other side did not finish the TLS handshake within {seconds:.0f} s, so the connection"
        " is closed; check that it speaks TLS, and that neither it nor the network hangs"
    )


def failure_text(error: OSError) -> str:
    """Describe the error of a handshake."""
    if isinstance(error, ssl.SSLZeroReturnError | ssl.SSLEOFError):  # OpenSSL's versions differ
        return CLOSED_EARLY
    if isinstance(error, ssl.SSLError):
        return f"{reason_of(error)}. The TLS handshake has failed: check both sides' certificates"
    return error.strerror or str(error)


async def drain_and_close(sock: socket.socket) -> None:
    """Drain a socket, then close it. With unread bytes, a reset would overtake the TLS alert."""
    with sock, contextlib.suppress(OSError), trio.move_on_after(FAREWELL_S):
        sock.shutdown(socket.SHUT_WR)
        while True:
            await trio.lowlevel.wait_readable(sock)
            if not sock.recv(1 << 16):
                return
