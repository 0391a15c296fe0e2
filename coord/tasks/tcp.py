"""What the kernel is asked of a TCP connection, be it with TLS or without."""

import socket
import sys
from contextlib import suppress
from typing import Final

from coord.tasks.tls import Stream, TlsSocket

NOT_SENT_BYTES: Final = 128 << 10
"""So much may wait in the kernel for a slow network. Without a limit it takes megabytes, and the
reply to a ping waits behind them for longer than its client does."""
PROBE_S: Final = 1
"""A connection on which nothing was said for so long is probed, and again after as long."""
_UNNAMED: Final = {"TCP_NOTSENT_LOWAT": 25} if sys.platform == "linux" else {}
"""Options that the kernel has, but a Python built for older kernels does not name."""


def limit_unsent(stream: Stream) -> None:
    """Let the kernel keep little for a slow network, so that it is known how much waits for it."""
    _ask(stream, "TCP_NOTSENT_LOWAT", NOT_SENT_BYTES)


def limit_silence(stream: Stream, limit_ms: int) -> None:
    """Let a connection end whose other side acknowledges, or takes, nothing for so long.

    A host that has lost its power, or its network, says nothing. The kernel goes on for a quarter
    of an hour, ever more slowly: when the host is back it may be minutes until it is tried again.
    Without Linux's TCP_USER_TIMEOUT the limit holds only while nothing is being sent.
    """
    if hasattr(socket, "TCP_USER_TIMEOUT"):
        _ask(stream, "TCP_USER_TIMEOUT", limit_ms)
    else:
        _ask(stream, "TCP_KEEPCNT", max(1, limit_ms // 1000 // PROBE_S))
    _ask(stream, "TCP_KEEPIDLE", PROBE_S)
    _ask(stream, "TCP_KEEPALIVE", PROBE_S)  # the same on macOS
    _ask(stream, "TCP_KEEPINTVL", PROBE_S)
    _ask(stream, "SO_KEEPALIVE", 1, socket.SOL_SOCKET)


def _ask(stream: Stream, option: str, value: int, level: int = socket.IPPROTO_TCP) -> None:
    """Set an option if the system has it. macOS refuses all once the other side has reset."""
    if number := getattr(socket, option, _UNNAMED.get(option)):
        sock = stream.socket if isinstance(stream, TlsSocket) else stream
        with suppress(OSError):
            sock.setsockopt(level, number, value)
