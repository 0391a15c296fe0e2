"""Watches /zookeeper/config, so that the client can also connect to servers that join later."""

import re
from collections.abc import Iterator

from coord.client._diagnosis.logs import LibraryLog
from coord.client._network.server_choice import ServerList
from coord.client._requests.calls import Calls
from coord.client._requests.versions import CONFIG
from coord.client.errors import ClientClosed
from coord.client.watches import Watch
from coord.wire.address import Address
from coord.wire.errors import ZooKeeperError

SERVER = re.compile(r"^server\.\d+=(\[.*?\]|[^:]*):.*;(?:(.*):)?(\d+)$", re.MULTILINE)
"""Captures a member's peer host, its client host if given, and its client port."""

_log = LibraryLog("ensemble")


def members(text: str) -> Iterator[Address]:
    """Yield each member's client address. A wildcard is replaced by the member's peer host."""
    for own, host, port in SERVER.findall(text):
        address = Address.parse(f"{host or own}:{port}")
        yield Address.parse(f"{own}:{port}") if address.is_wildcard else address


async def follow(calls: Calls, servers: ServerList) -> None:
    """Add the members to `servers`, now and after each change, until the client closes."""
    try:
        async for znode in Watch(calls, CONFIG):
            if znode is not None:
                servers.follow([(each.host, each.port) for each in members(znode.data.decode())])
    except ClientClosed:
        return
    except (ZooKeeperError, ValueError) as error:
        _log.warning(
            "follow_members cannot read the ensemble's members, so the client keeps the servers"
            " that it knows. Check that it may read /zookeeper/config: %s",
            error,
        )
