"""From an address to sockets: to listen there, or to reach who does.

Rules

1. A name is looked up each time, by `coord.names`: what it means may change.
2. A replica listens at every address of its host that a name means: others may dial any of them.
3. An address that this host does not have yet is waited for: after a power cut a host may be up
   before its network is, and the name of a pod that is not ready means none.
"""

import contextlib
import errno
import ipaddress
import socket
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

import trio

from coord import names
from coord.wire.address import Address

BACKLOG: Final = 1024
"""Connections that may wait to be accepted: a whole fleet that reconnects at once."""
ATTEMPT_EVERY_S: Final = 0.2
"""The kernel waits a second before it sends the first packet of a connection again. A new attempt
beside it finds out sooner that the network is whole again."""
DIAL_TIMEOUT_S: Final = 2.0
"""An attempt that hangs is given up, the next one may find the replica restarted."""
LOOK_AGAIN_S: Final = 0.5
"""Pause before it is seen again whether one can listen at an address."""
ABSENT: Final = frozenset({errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT})
"""Why one cannot listen at an address that this host does not have."""
WHY: Final = {
    errno.EINVAL: 'a link-local address needs its interface, as in "[fe80::1%eth0]:2888"',
    errno.EACCES: "only some users may listen at ports below 1024",
}
"""What the system's own words leave open."""


class ListenError(Exception):
    """An address cannot be listened at; one sentence that begins with its key."""


class AbsentError(ListenError):
    """The address is none of this host's, so far; what to do then follows in `advice`."""

    def __init__(self, fault: str, advice: str) -> None:
        super().__init__(f"{fault}. {advice}")
        self.fault = fault
        self.advice = advice


class UnknownNameError(Exception):
    """A name means no address, so far; a few words that say why."""


def listen(key: str, address: Address, port: int | None = None) -> list[socket.socket]:
    """Return sockets that listen at each place which an address means here; raises ListenError.

    key: what gives the address in the configuration.
    port: another one than the address has, as 0 for any that is free.
    """
    where = f"{key}: cannot listen on {address}"
    port = address.port if port is None else port
    try:
        found = _places(names.look_up_blocking(address.host), port)
    except (OSError, UnicodeError) as error:
        fault = f"{where}: the name is not known ({_words(error)})"
        raise AbsentError(fault, _advice(key, address)) from None
    listeners: list[socket.socket] = []
    for place in found:
        try:
            listeners.append(_listener(*place))
        except OSError as error:
            if error.errno not in ABSENT:
                for listener in listeners:
                    listener.close()
                raise ListenError(f"{where}: {_words(error)}") from None
    if not listeners and address.is_wildcard and ":" in address.host:
        return listen(key, Address("0.0.0.0", address.port), port)  # a host without IPv6
    if not listeners:
        raise AbsentError(f"{where}: this host has no such address", _advice(key, address))
    return listeners


async def await_places(places: Mapping[str, Address], warn: Callable[[str], None]) -> None:
    """Wait until these addresses, by their keys, are this host's (rule 3); say so once."""
    for key, place in places.items():
        said = set[str]()
        while fault := await trio.to_thread.run_sync(_absence, key, place, abandon_on_cancel=True):
            if fault.fault not in said:
                said.add(fault.fault)
                warn(f"{fault.fault}; waiting for it. {fault.advice}")
            await trio.sleep(LOOK_AGAIN_S)


async def connect(address: Address) -> socket.socket | None:
    """Return a connected, non-blocking socket; None when nobody answers there.

    Raises UnknownNameError.
    """
    for family, place in await _meanings(address):
        connected = await _first_connected(family, place)
        if connected is not None:
            return connected
    return None


async def is_hidden(name: Address, others: Iterable[Address]) -> bool:
    """Whether a name means nothing but this host's loopback here, and others are elsewhere.

    Debian has a host's own name at 127.0.1.1 in its hosts file.
    """
    try:
        if not await _is_loopback(name):
            return False
    except UnknownNameError:
        return False
    for other in others:
        with contextlib.suppress(UnknownNameError):
            if not await _is_loopback(other):
                return True
    return False


async def _is_loopback(address: Address) -> bool:
    places = [place[0].partition("%")[0] for _, place in await _meanings(address)]
    return all(ipaddress.ip_address(host).is_loopback for host in places)


async def _meanings(address: Address) -> list[tuple[int, Any]]:
    """Return families, and addresses as their sockets take them. Raises UnknownNameError."""
    try:
        return _places(await names.look_up(address.host), address.port)
    except (OSError, UnicodeError) as error:
        raise UnknownNameError(f"the name is not known ({_words(error)})") from None


def _places(ips: Iterable[str], port: int) -> list[tuple[int, Any]]:
    """The same for IP addresses, which need no resolver."""
    found = (socket.getaddrinfo(ip, port, type=socket.SOCK_STREAM)[0] for ip in ips)
    return [(family, place) for family, _, _, _, place in found]


async def _first_connected(family: int, place: Any) -> socket.socket | None:
    """Connect in several attempts, each begun a little later; the first that is answered counts."""
    answers: list[socket.socket | None] = []

    async def attempt(scope: trio.CancelScope) -> None:
        connected = await _connected(family, place)
        if answers and connected is not None:
            connected.close()
        else:
            answers.append(connected)
        scope.cancel()

    with trio.move_on_after(DIAL_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            while True:
                nursery.start_soon(attempt, nursery.cancel_scope)
                await trio.sleep(ATTEMPT_EVERY_S)
    return answers[0] if answers else None


async def _connected(family: int, place: Any) -> socket.socket | None:
    try:
        with trio.socket.socket(family, socket.SOCK_STREAM) as dialing:
            dialing.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await dialing.connect(place)
            connected = socket.socket(fileno=dialing.detach())
    except OSError:
        return None
    connected.settimeout(0)
    return connected


def _listener(family: int, place: Any) -> socket.socket:
    listener = socket.socket(family, socket.SOCK_STREAM)
    try:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:  # whatever the system's default: [::] means IPv4 too
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        listener.bind(place)
        listener.listen(BACKLOG)
    except OSError:
        listener.close()
        raise
    listener.settimeout(0)
    return listener


def _absence(key: str, address: Address) -> AbsentError | None:
    """Why one cannot listen at an address, as far as it is none of this host's."""
    try:
        for listener in listen(key, address, port=0):
            listener.close()
    except AbsentError as error:
        return error
    except ListenError:
        pass  # another fault, that waiting does not mend
    return None


def _advice(key: str, address: Address) -> str:
    anywhere = f'"0.0.0.0:{address.port}"'
    if key in ("peer", "client"):
        return (
            "Where others reach this replica at an address that its host does not have (published"
            f" ports, NAT), {key}_address says where it listens, as {key}_address = {anywhere}"
        )
    return f"{anywhere} means every address of this host"


def _words(error: OSError | UnicodeError) -> str:
    if isinstance(error, UnicodeError):
        return str(error)
    words = error.strerror or str(error)
    return f"{words} ({WHY[error.errno]})" if error.errno in WHY else words
