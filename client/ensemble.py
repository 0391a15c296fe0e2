"""Following the members of the ensemble: which servers there are, as /zookeeper/config has it."""

import re
from collections.abc import Callable, Iterator

from coord.client.calls import Calls
from coord.client.errors import ClientClosed
from coord.client.logs import LibraryLog
from coord.client.watches import Watch
from coord.lazy import lazy_pattern
from coord.wire.address import Address
from coord.wire.errors import ZooKeeperError

CONFIG = "/zookeeper/config"

SERVER = lazy_pattern(r"^server\.\d+=(\[.*?\]|[^:]*):.*;(?:(.*):)?(\d+)$", re.MULTILINE)
"""Its host for other servers, that for clients, if it has one of its own, and their port."""

_log = LibraryLog("ensemble")


def members(text: str) -> Iterator[Address]:
    """Yield where clients reach the servers that a configuration names.

    One that listens everywhere is reached where the others reach it.
    """
    for own, host, port in SERVER.findall(text):
        address = Address.parse(f"{host or own}:{port}")
        yield Address.parse(f"{own}:{port}") if address.is_wildcard else address


async def follow(calls: Calls, take: Callable[[list[tuple[str, int]]], None]) -> None:
    """Hand over the members, at once and after each change, while the client is open."""
    try:
        async for znode in Watch(calls, CONFIG):
            if znode is not None:
                take([(each.host, each.port) for each in members(znode.data.decode())])
    except ClientClosed:
        return
    except (ZooKeeperError, ValueError) as error:
        _log.warning("the members of the ensemble cannot be followed: %s", error)
