"""The process of `coord http`: its socket, certificate, descriptors and signals."""

import asyncio
import gc
import logging
import signal
import socket
import ssl
from collections.abc import Callable, Collection
from functools import partial
from pathlib import Path
from typing import Final

import attrs

from coord.client import ClientConfig
from coord.client.asyncio import connect
from coord.gateway.application import Gateway
from coord.gateway.limits import Limits
from coord.gateway.logins import Logins
from coord.host import unix
from coord.host.descriptors import take_descriptors
from coord.host.pem import Renewed, load_identity, pem_faults
from coord.wire.address import Address

BACKLOG: Final = 4096
Tls = Callable[[], ssl.SSLContext]

_log = logging.getLogger("coord.http")


def tls_of(certificate: Path, key: Path | None) -> Tls:
    """Return what gives the context of the newest usable files. Raises ValueError."""

    def load() -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.options |= ssl.OP_NO_RENEGOTIATION
        try:
            load_identity(context, certificate, key)
        except (OSError, ValueError) as error:
            faults = [f"{path}: {fault}" for _, path, fault in pem_faults(certificate, key, None)]
            raise ValueError("; ".join(faults) or f"{certificate}: {error}") from None
        return context

    renewed = Renewed((certificate, key), load, _log.warning)
    return lambda: renewed.newest


def listen(address: Address) -> socket.socket:
    """Return a listening socket. Raises OSError."""
    found = socket.getaddrinfo(address.host, address.port, type=socket.SOCK_STREAM)
    family, *_, place = min(found, key=lambda each: each[0] != socket.AF_INET)
    both = address.host == "::" and socket.has_dualstack_ipv6()
    return socket.create_server(place, family=family, backlog=BACKLOG, dualstack_ipv6=both)


def _limits() -> Limits:
    limits = Limits()
    if unix.IS_HERE:
        take_descriptors()
        files = unix.getrlimit(unix.RLIMIT_NOFILE)[0]
        if 0 < (room := max(files - 2 * limits.logins, files // 2)) < limits.connections:
            _log.warning("only %d connections fit: raise the limit on open files for more", room)
            return attrs.evolve(limits, connections=room)
    return limits


async def serve(
    config: ClientConfig, listener: socket.socket, tls: Tls | None, hosts: Collection[str]
) -> None:
    """Serve until SIGTERM or SIGINT."""
    limits, stop, loop = _limits(), asyncio.Event(), asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        try:
            loop.add_signal_handler(number, stop.set)
        except NotImplementedError:  # Windows
            signal.signal(number, lambda *_: loop.call_soon_threadsafe(stop.set))
    gc.set_threshold(50_000)  # else each burst of requests scans all that wait
    address = Address(*listener.getsockname()[:2])
    if tls is None and not (address.ip and address.ip.is_loopback):
        _log.warning("passwords and values travel in clear: give --certificate and --key")
    logins = Logins(config, partial(connect, wait=False), limits)
    async with Gateway(logins, limits, hosts if tls is None else {"*"}).serving(listener, tls):
        _log.info("serving %s at http%s://%s", config.hosts, "" if tls is None else "s", address)
        await stop.wait()
