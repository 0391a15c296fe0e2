"""The process of `coord http`: its socket, descriptors and signals."""

import asyncio
import errno
import gc
import logging
import os
import signal
import socket
from collections.abc import Collection
from functools import partial
from typing import Final

import attrs

from coord.base.host import unix
from coord.base.host.descriptors import take_descriptors
from coord.base.wire.address import Address
from coord.client import ClientConfig
from coord.client.asyncio import connect
from coord.programs.gateway.application import Gateway
from coord.programs.gateway.certificate import Certificate
from coord.programs.gateway.limits import Limits
from coord.programs.gateway.logins import Logins

BACKLOG: Final = 4096

_log = logging.getLogger("coord.http")


def listen(address: Address) -> socket.socket:
    """Return a listening socket. Without IPv6, [::] falls back to 0.0.0.0. Raises OSError."""
    try:
        return _listen(address)
    except OSError as error:
        if address.is_wildcard and error.errno in (errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL):
            return _listen(Address("0.0.0.0", address.port))
        raise


def _listen(address: Address) -> socket.socket:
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
    config: ClientConfig,
    listener: socket.socket,
    tls: Certificate | None,
    hosts: Collection[str],
    *,
    access_log: bool,
) -> None:
    """Serve until SIGTERM or SIGINT."""
    limits = _limits()
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        try:
            loop.add_signal_handler(number, stop.set)
        except NotImplementedError:  # asyncio has no signal handlers on Windows
            signal.signal(number, lambda *_: loop.call_soon_threadsafe(stop.set))
    # The client logs each new session at INFO, so password guessing would flood the log.
    if not _log.isEnabledFor(logging.DEBUG):
        logging.getLogger("coord.client").setLevel(max(logging.WARNING, _log.getEffectiveLevel()))
    # Collect garbage less often. Otherwise each burst of requests makes the collector scan the
    # objects of all long polls.
    gc.set_threshold(50_000)
    address = Address(*listener.getsockname()[:2])
    is_of_dev = os.environ.get("COORD_DEV") == "1"  # `coord dev` takes no certificate
    if tls is None and not (address.ip and address.ip.is_loopback) and not is_of_dev:
        _log.warning("passwords and values travel in clear: give --certificate and --key")
    logins = Logins(config, partial(connect, wait=False), limits)
    gateway = Gateway(logins, limits, hosts if tls is None else {"*"}, access_log=access_log)
    async with gateway.serving(listener, tls):
        _log.info("serving %s at http%s://%s", config.hosts, "" if tls is None else "s", address)
        await stop.wait()
