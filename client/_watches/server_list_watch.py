"""Watches /zookeeper/config, so that the client can also connect to servers that join later."""

import logging

from coord.base.wire.address import members
from coord.base.wire.errors import AuthFailed, ZooKeeperError
from coord.client._base.errors import ClientClosed
from coord.client._connection.server_choice import ServerList
from coord.client._requests.calls import Calls
from coord.client._requests.versions import CONFIG
from coord.client._watches.watches import Watch

_log = logging.getLogger("coord.client.ensemble")


async def follow(calls: Calls, servers: ServerList) -> None:
    """Add the members to `servers`, now and after each change, until the client closes."""
    states = Watch(calls, CONFIG)
    has_warned = False
    while True:
        try:
            if (znode := await anext(states)) is not None:
                servers.follow([(each.host, each.port) for each in members(znode.data.decode())])
        except ClientClosed:
            return
        except (ZooKeeperError, ValueError) as error:
            if not (has_warned or isinstance(error, AuthFailed)):
                has_warned = True
                _log.warning(
                    "follow_members cannot read the ensemble's members, so the client keeps the"
                    " servers that it knows. Check that it may read /zookeeper/config: %s",
                    error,
                )
            await calls.loop.logins.pause_after_refusal()
