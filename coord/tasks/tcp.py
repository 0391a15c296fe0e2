"""What the kernel is asked of a TCP connection, be it with TLS or without."""

import socket
from typing import Final

from coord.tasks.tls import Stream, TlsSocket

NOT_SENT_BYTES: Final = 128 << 10
"""So much may wait in the kernel for a slow network. Without a limit it takes megabytes, and the
reply to a ping waits behind them for longer than its client does."""
PROBE_S: Final = 1
"""A connection on which nothing was said for so long is probed, and again after as long."""


def limit_unsent(stream: Stream) -> None:
    """Let the kernel keep little for a slow network, so that it is known how much waits for it."""
    _tcp(stream).setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, NOT_SENT_BYTES)


def limit_silence(stream: Stream, limit_ms: int) -> None:
    """Let a connection end whose other side acknowledges, or takes, nothing for so long.

    A host that has lost its power, or its network, says nothing. The kernel goes on for a quarter
    of an hour, ever more slowly: when the host is back it may be minutes until it is tried again.
    """
    sock = _tcp(stream)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, limit_ms)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, PROBE_S)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, PROBE_S)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)


def _tcp(stream: Stream) -> socket.socket:
    return stream.socket if isinstance(stream, TlsSocket) else stream
