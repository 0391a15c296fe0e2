"""Makes clients switch replicas constantly, so that a short simulation covers many switches."""

import random
from collections import Counter

import pytest

from coord.client._connection.distances import Distances, Route
from coord.client._connection.near_servers import NearServers
from coord.client._session import returning


class SwitchingServers(NearServers):
    """Recommends moving to a random other replica, even one that is down or has no leader."""

    may_have_better_server = True

    def __init__(self, config, open_stream, counts: Counter) -> None:
        async def resolve(host, port):
            return [(host, port)]

        async def connect(host, port):
            return await open_stream(host, port), 0.0

        super().__init__(config.hosts.addresses, open_stream, Distances(resolve, connect))
        self._counts = counts

    async def better(self) -> Route | None:
        others = [Route(each, each) for each in self if each != self.reached]
        return random.choice(others) if others else None

    def moved_to(self, route: Route) -> None:
        super().moved_to(route)
        self._counts["client moved"] += 1


def make_clients_switch(patch: pytest.MonkeyPatch, counts: Counter) -> None:
    patch.setattr(
        "coord.client.client.servers_for", lambda *given: SwitchingServers(*given, counts)
    )
    patch.setattr(returning, "WAIT_SECONDS", (0.02, 0.3))
    patch.setattr(returning, "DOUBLINGS_MAX", 0)
