"""Listens at addresses, connects to them, and sets the options of TCP connections.

Rules
1. A name is resolved at each use, by `coord.base.host.dns`, because its addresses may change.
2. A replica listens at every local address of a name, because others may dial any of them.
3. A replica waits for an address that its host does not have yet. A host may boot before its
   network is up, and a pod's name has no address until the pod is ready.
"""

import contextlib
import errno
import ipaddress
import socket
import sys
from collections.abc import Callable, Iterable, Mapping
from enum import Enum, auto
from typing import Any, Final

import trio

from coord.base.host import dns, tcp
from coord.base.wire.address import Address
from coord.server.driver.net.tls_socket import Stream, TlsSocket

BACKLOG: Final = 8192
"""Room for a whole fleet of clients that reconnects at once. Linux caps it at `somaxconn`."""
ATTEMPT_EVERY_S: Final = 0.2
"""The kernel waits a second before it repeats a SYN. A parallel attempt notices sooner that the
network is back."""
DIAL_TIMEOUT_S: Final = 2.0
LOOK_AGAIN_S: Final = 0.5
ABSENT: Final = frozenset({errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT})
"""The errors of listening at an address that this host does not have."""
HINTS: Final = {
    errno.EINVAL: 'a link-local address needs its interface, as in "[fe80::1%eth0]:2888"',
    errno.EACCES: "this user may not listen at ports below 1024: choose a higher port",
    errno.EADDRINUSE: "stop the process that listens there, or choose another port",
}
"""Hints that the system's messages lack."""
NOT_SENT_BYTES: Final = 128 << 10
"""Without this limit the kernel queues megabytes on a slow network, and the reply to a ping waits
behind them until its client gives up."""
KEEP_ALIVE_S: Final = 1
"""The idle time before a keep-alive probe, and between probes."""
PROBES_MAX: Final = 127
"""Linux's limit. The session timeout ends a dead client's connection, not the probes."""
_UNNAMED: Final = (
    {"TCP_USER_TIMEOUT": 18, "TCP_NOTSENT_LOWAT": 25} if sys.platform == "linux" else {}
)
"""Options that the kernel has, but that a Python built for older kernels does not name."""


class ListenError(Exception):
    """Listening has failed. The message begins with the configuration key."""


class AbsentError(ListenError):
    """This host does not have the address yet."""

    def __init__(self, fault: str, advice: str) -> None:
        super().__init__(f"{fault}. {advice}")
        self.fault = fault
        self.advice = advice


class UnknownNameError(Exception):
    """A host name does not resolve."""


def listen(key: str, address: Address, port: int | None = None) -> list[socket.socket]:
    """Listen at each local IP address of `address`; raises ListenError.

    `key` is the address's configuration key. `port` overrides its port; 0 takes any free one.
    """
    port = address.port if port is None else port
    try:
        found = _places(dns.look_up_blocking(address.host), port)
    except (OSError, UnicodeError) as error:
        fault = (
            f"{key}: cannot listen on {address}: the host name cannot be resolved"
            f" ({_reason(error)})"
        )
        raise AbsentError(fault, _advice(key, address)) from None
    listeners: list[socket.socket] = []
    for place in found:
        try:
            listeners.append(_listener(*place))
        except OSError as error:
            if error.errno not in ABSENT:
                for listener in listeners:
                    listener.close()
                raise ListenError(f"{key}: cannot listen on {address}: {_reason(error)}") from None
    if not listeners and address.is_wildcard and ":" in address.host:
        return listen(key, Address("0.0.0.0", address.port), port)  # a host without IPv6
    if not listeners:
        raise AbsentError(
            f"{key}: cannot listen on {address}: this host has no such address",
            _advice(key, address),
        )
    return listeners


def caller_text(address: tuple[Any, ...]) -> str:
    """Return the `host:port` of an accepted socket's address."""
    host, port = address[:2]
    if host.startswith("::ffff:") and "." in host:
        host = host[7:]  # an IPv4 caller at a dual-stack listener
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def host_of(caller: str) -> str:
    """Drop a caller's port, which differs for each connection."""
    return caller.rpartition(":")[0]


async def await_places(places: Mapping[str, Address], warn: Callable[[str], None]) -> None:
    """Wait until this host has all these addresses (rule 3). Each fault is logged once."""
    for key, place in places.items():
        said = set[str]()
        while fault := await trio.to_thread.run_sync(_absence, key, place, abandon_on_cancel=True):
            if fault.fault not in said:
                said.add(fault.fault)
                warn(
                    f"{fault.fault}; waiting for it. This replica starts by itself once its host"
                    f" has that address. {fault.advice}"
                )
            await trio.sleep(LOOK_AGAIN_S)


class DialFailure(Enum):
    """Why an address has given no connection."""

    PORT_CLOSED = auto()
    """The host has refused the connection."""
    UNREACHED = auto()
    """There is no route or no answer, so a server may well listen there."""


async def connect(address: Address) -> socket.socket | None:
    """Return a connected, non-blocking socket; None if nobody answers. Raises UnknownNameError."""
    outcome = await dial(address)
    return None if isinstance(outcome, DialFailure) else outcome


async def dial(address: Address) -> socket.socket | DialFailure:
    """Like `connect`, but say why nobody answers.

    One refusal among a name's addresses counts, because many hosts have no route for IPv6.
    """
    failure = DialFailure.UNREACHED
    for family, place in await _resolve(address):
        outcome = await _first_connected(family, place)
        if not isinstance(outcome, DialFailure):
            return outcome
        if outcome is DialFailure.PORT_CLOSED:
            failure = outcome
    return failure


async def is_hidden(name: Address, others: Iterable[Address]) -> bool:
    """Whether a name resolves only to loopback here, while other replicas are on other hosts.

    Debian's hosts file puts a host's own name at 127.0.1.1.
    """
    if not await _is_loopback(name):
        return False
    for other in others:
        if await _is_loopback(other) is False:
            return True
    return False


async def _is_loopback(address: Address) -> bool | None:
    with contextlib.suppress(UnknownNameError):
        hosts = [place[0].partition("%")[0] for _, place in await _resolve(address)]
        return all(ipaddress.ip_address(host).is_loopback for host in hosts)
    return None


async def _resolve(address: Address) -> list[tuple[int, Any]]:
    """Return pairs of a family and a socket address. Raises UnknownNameError."""
    try:
        return _places(await dns.look_up(address.host), address.port)
    except (OSError, UnicodeError) as error:
        raise UnknownNameError(
            f"the host name cannot be resolved ({_reason(error)}); check the name and the DNS"
        ) from None


def _places(ips: Iterable[str], port: int) -> list[tuple[int, Any]]:
    found = (socket.getaddrinfo(ip, port, type=socket.SOCK_STREAM)[0] for ip in ips)
    return [(family, place) for family, _, _, _, place in found]


async def _first_connected(family: int, place: Any) -> socket.socket | DialFailure:
    """Start a new attempt every ATTEMPT_EVERY_S. Return the outcome of the first that ends."""
    answers: list[socket.socket | DialFailure] = []

    async def attempt(scope: trio.CancelScope) -> None:
        connected = await _connected(family, place)
        if answers and not isinstance(connected, DialFailure):
            connected.close()
        else:
            answers.append(connected)
        scope.cancel()

    try:
        with trio.move_on_after(DIAL_TIMEOUT_S):
            async with trio.open_nursery() as nursery:
                while True:
                    nursery.start_soon(attempt, nursery.cancel_scope)
                    await trio.sleep(ATTEMPT_EVERY_S)
    except BaseException:  # the caller may be cancelled just after an attempt has succeeded
        for connected in answers:
            if not isinstance(connected, DialFailure):
                connected.close()
        raise
    return answers[0] if answers else DialFailure.UNREACHED


async def _connected(family: int, place: Any) -> socket.socket | DialFailure:
    try:
        with trio.socket.socket(family, socket.SOCK_STREAM) as dialing:
            dialing.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await dialing.connect(place)
            connected = socket.socket(fileno=dialing.detach())
    except ConnectionRefusedError:
        return DialFailure.PORT_CLOSED
    except OSError:
        return DialFailure.UNREACHED
    connected.settimeout(0)
    return connected


def _listener(family: int, place: Any) -> socket.socket:
    listener = socket.socket(family, socket.SOCK_STREAM)
    try:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:  # [::] includes IPv4, whatever the system's default
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        listener.bind(place)
        listener.listen(BACKLOG)
    except OSError:
        listener.close()
        raise
    listener.settimeout(0)
    return listener


def _absence(key: str, address: Address) -> AbsentError | None:
    try:
        for listener in listen(key, address, port=0):
            listener.close()
    except AbsentError as error:
        return error
    except ListenError:
        pass  # waiting does not help with other faults
    return None


def _advice(key: str, address: Address) -> str:
    anywhere = f'"0.0.0.0:{address.port}"'
    if key in ("peer", "client"):
        return (
            "If others reach this replica at an address that its host does not have (published"
            f" ports, NAT), say where it should listen, for example {key}_address = {anywhere}"
        )
    return f"To listen at every address of this host, write {anywhere}"


def _reason(error: OSError | UnicodeError) -> str:
    if isinstance(error, UnicodeError):
        return str(error)
    words = error.strerror or str(error)
    return f"{words} ({HINTS[error.errno]})" if error.errno in HINTS else words


def limit_unsent(stream: Stream, size: int = NOT_SENT_BYTES) -> None:
    """Limit the bytes that wait in the kernel."""
    _set_option(stream, "TCP_NOTSENT_LOWAT", size)


def limit_silence(stream: Stream, limit_ms: int) -> None:
    """Have the kernel close a connection whose peer acknowledges or reads nothing for `limit_ms`.

    By default the kernel retries a dead host for 15 minutes with growing pauses, so a host that is
    back may wait minutes. Without Linux's TCP_USER_TIMEOUT, the limit covers only idle connections.
    """
    if hasattr(socket, "TCP_USER_TIMEOUT") or "TCP_USER_TIMEOUT" in _UNNAMED:
        _set_option(stream, "TCP_USER_TIMEOUT", limit_ms)
    else:
        _set_option(stream, "TCP_KEEPCNT", max(1, limit_ms // 1000 // KEEP_ALIVE_S))
    _set_option(stream, "TCP_KEEPIDLE", KEEP_ALIVE_S)
    _set_option(stream, "TCP_KEEPALIVE", KEEP_ALIVE_S)  # its name on macOS
    _set_option(stream, "TCP_KEEPINTVL", KEEP_ALIVE_S)
    _set_option(stream, "SO_KEEPALIVE", 1, socket.SOL_SOCKET)


def probe_host(stream: Stream, *, is_wanted: bool) -> None:
    """Begin or end the keep-alive probes whose answers `traffic_of` counts; only on Linux."""
    if sys.platform != "linux":
        return
    if is_wanted:
        _set_option(stream, "TCP_KEEPCNT", PROBES_MAX)
        _set_option(stream, "TCP_KEEPIDLE", KEEP_ALIVE_S)
        _set_option(stream, "TCP_KEEPINTVL", KEEP_ALIVE_S)
    _set_option(stream, "SO_KEEPALIVE", int(is_wanted), socket.SOL_SOCKET)


def traffic_of(stream: Stream) -> tuple[int, int]:
    """Count the bytes that the other side has sent or acknowledged, and its packets; 0: unknown."""
    return tcp.traffic_of(_socket_of(stream))


def ends_at_server(stream: Stream) -> bytes:
    """Name the ends of an accepted connection; b"" if the system does not tell its TCP state."""
    sock = _socket_of(stream)
    with contextlib.suppress(OSError):
        if tcp.state_of(sock) in (tcp.ESTABLISHED, tcp.CLOSE_WAIT):
            return tcp.ends_of(sock.getpeername(), sock.getsockname())
    return b""


def is_closed_in_order(stream: Stream) -> bool:
    """Whether the other side has sent FIN.

    An empty read does not show that. It also follows the end of TLS, and a reset that a `send` has
    met first.
    """
    return tcp.state_of(_socket_of(stream)) == tcp.CLOSE_WAIT


def _socket_of(stream: Stream) -> socket.socket:
    return stream.socket if isinstance(stream, TlsSocket) else stream


def _set_option(stream: Stream, option: str, value: int, level: int = socket.IPPROTO_TCP) -> None:
    """Set an option if the system has it. macOS refuses all options after a reset."""
    if number := getattr(socket, option, _UNNAMED.get(option)):
        with contextlib.suppress(OSError):
            _socket_of(stream).setsockopt(level, number, value)
