"""The client's side of `release_on_crash`: only the death of the process closes in order.

A replica that has accepted the option ends the session when the connection is closed in order
(FIN): see `coord.core.replica.clients.release_on_crash`. A *lifeline* is the client's control over
how a connection ends.

1. The lifeline exists before the client makes its offer. It keeps a second descriptor of the
   socket, which Python never finalizes. So neither the garbage collector, nor the end of the
   interpreter, nor an error in the client's thread closes the connection.
2. The client gives a connection up only by `cut`, which resets it.
3. An exported session must outlive its process. The export *disarms* the lifeline: even the death
   of the process then resets the connection. No later connection of that session makes an offer,
   in this client or in one that resumes it.
4. A fork shares the socket with its parent. It changes no option of it, and makes no offer.
"""

import logging
import os
import socket
import struct
import sys
from abc import ABC, abstractmethod
from contextlib import suppress

import trio

from coord.base.host.tcp import ends_of
from coord.base.wire.crash import CrashVerdict
from coord.client._base.runtime.tls_stream import ENCRYPTED
from coord.client._base.session import Session

_CLOSE_IN_ORDER = struct.pack("ii", 0, 0)
_RESET_AT_CLOSE = struct.pack("ii", 1, 0)
"""The values of SO_LINGER: off, and on with a time of 0."""
_TCP = (socket.AF_INET, socket.AF_INET6)

_REFUSALS: dict[bytes, str] = {
    CrashVerdict.INDIRECT: "there is a proxy or NAT between this client and its server",
    CrashVerdict.UNABLE: (
        "the server does not run on Linux, so it cannot tell a closed connection from a reset one"
    ),
}
_UNKNOWN = "the server is ZooKeeper or an older coord, and does not support the option"
_EXPORTED = "the session was exported, so it outlives its process"

_log = logging.getLogger("coord.client.lifeline")


class Lifeline(ABC):
    """Decides how one connection ends. A stream in memory is its own lifeline."""

    ends: bytes
    """The ends of the connection, as the client sees them."""

    @abstractmethod
    def disarm(self) -> None:
        """Make the connection end with a reset, whatever closes it."""

    def cut(self) -> None:
        """Disarm, and let go of the connection. The caller then closes the stream."""
        self.disarm()


class _UnfinalizedSocket(socket.socket):
    """A socket that Python never closes by itself."""

    def __del__(self) -> None:
        self.detach()


class SocketLifeline(Lifeline):
    """The lifeline of a TCP socket."""

    def __init__(self, sock: trio.socket.SocketType) -> None:
        """Raises OSError, also if the system would not let `disarm` work."""
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _CLOSE_IN_ORDER)
        self.ends = ends_of(sock.getsockname(), sock.getpeername())
        self._process = os.getpid()
        self._kept = _UnfinalizedSocket(fileno=os.dup(sock.fileno()))

    def disarm(self) -> None:
        """Part of `Lifeline`."""
        if self._process == os.getpid():
            with suppress(OSError):  # it is cut already, or macOS has seen a reset
                self._kept.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_AT_CLOSE)

    def cut(self) -> None:
        """Part of `Lifeline`."""
        self.disarm()
        with suppress(OSError):
            self._kept.close()


class Lifelines:
    """Gives the connections of one client their lifelines, and says once if the option fails."""

    def __init__(self, resumed: Session | None, *, is_wanted: bool) -> None:
        """`resumed`: the session that another client has exported."""
        self._resumed = resumed
        self._is_wanted = is_wanted
        self._process = os.getpid()
        self._newest: Lifeline | None = None
        """The client cuts a connection before it opens the next, so all others are cut."""
        self._why_none = ""
        self._has_warned = False

    def of(self, stream: trio.abc.Stream, session: Session | None) -> Lifeline | None:
        """Return the lifeline of a new connection for `session`; None: it makes no offer."""
        if self._is_wanted:
            found = _EXPORTED if self._must_outlive(session) else self._lifeline_of(stream)
            self._newest, self._why_none = (None, found) if isinstance(found, str) else (found, "")
        return self._newest

    def _must_outlive(self, session: Session | None) -> bool:
        if session is None or session.ended is not None:
            return False
        return session.is_exported or session is self._resumed

    def _lifeline_of(self, stream: trio.abc.Stream) -> Lifeline | str:
        """Return the stream's lifeline, or why it has none."""
        while isinstance(stream, ENCRYPTED):
            stream = stream.transport_stream
        if self._process != os.getpid():
            return "this process is a fork of the one that connected"
        if isinstance(stream, Lifeline):
            return stream
        if sys.platform == "win32":
            return "the client runs on Windows, which resets the connections of a process that ends"
        if type(stream) is not trio.SocketStream or stream.socket.family not in _TCP:
            return "open_stream has returned a stream that is not a trio.SocketStream over TCP"
        try:
            return SocketLifeline(stream.socket)
        except OSError as error:
            return (
                "the client cannot set the socket option that decides how its connection closes:"
                f" {error}"
            )

    def attached(self, verdict: bytes) -> None:
        """Note that the newest connection has its session, and the server's answer to its offer."""
        if verdict != CrashVerdict.ACCEPTED:
            self._fall_back(self._why_none or _REFUSALS.get(verdict, _UNKNOWN))

    def cut(self) -> None:
        """Reset the newest connection, so that the server does not take its close for a crash."""
        if self._newest is not None:
            self._newest.cut()

    def exported(self) -> None:
        """Keep the present connection from ending the session (rule 3)."""
        if self._newest is not None:
            self._newest.disarm()
            self._fall_back(_EXPORTED)

    def _fall_back(self, reason: str) -> None:
        if self._is_wanted and not self._has_warned:
            self._has_warned = True
            _log.warning(
                "release_on_crash falls back to the session timeout, so after a crash this"
                " client's locks stay held until its session expires. Accept that delay, or remove"
                " the cause: %s",
                reason,
            )
