"""Connects to near servers first, and finds a better server to return to after a failover.

Distance only decides which server is tried first. A server that grants no session moves to the end
of the list, so a client still reaches far replicas if the near ones have no leader.
"""

import os
from functools import partial

import trio

from coord.client._base.client_config import (
    ClientConfig,
    OpenStream,
    Tls,
    encryption,
    unread_variables,
)
from coord.client._connection.dials import STAGGER_SECONDS, Dials, connect_repeatedly
from coord.client._connection.distances import Distances, HostPort, Route
from coord.client._connection.server_choice import (
    OpenWith,
    ServerList,
    open_any,
    places_of,
    takes_writes,
    unencrypted,
)


def servers_for(config: ClientConfig, open_stream: OpenStream) -> ServerList:
    """Return the kind of server list that a client's settings ask for."""
    addresses = config.hosts.addresses
    if open_stream is open_any and config.prefer_near:
        servers: ServerList = NearServers(addresses, open_stream, Distances(places_of), config.tls)
    else:
        servers = ServerList(addresses, open_stream, open_with=_opening_with(config.tls))
    servers.unread_variables = unread_variables(config, os.environ)
    return servers


def _opening_with(tls: Tls | None) -> OpenWith:
    return unencrypted if tls is None else encryption(tls)


class NearServers(ServerList):
    """A server list that tries the servers with the shortest round trip first."""

    def __init__(
        self,
        addresses: tuple[HostPort, ...],
        open_stream: OpenStream,
        distances: Distances,
        tls: Tls | None = None,
    ) -> None:
        super().__init__(addresses, open_stream, open_with=_opening_with(tls))
        self._distances = distances
        self._from_race: dict[Route, trio.abc.Stream] = {}
        self._used: dict[HostPort, Route] = {}
        """The route of the latest connection to each server."""
        self._failed_routes: list[Route] = []
        """The routes that have failed since the last stable connection, oldest failure first."""
        self._avoided_until: dict[Route, float] = {}
        self._update_distances()

    def follow(self, members: list[HostPort]) -> None:
        """Also try and rank the ensemble's members."""
        super().follow(members)
        self._update_distances()

    def _update_distances(self) -> None:
        service = self._service
        self._distances.consider({each: service.priority(each) if service else 0 for each in self})

    def _sort(self) -> None:
        self._order = list(dict.fromkeys(each.address for each in self._ranked()))

    def _ranked(self) -> list[Route]:
        return sorted(self._distances.ranked(), key=self._is_avoided)

    def avoid(self, route: Route, seconds: float) -> None:
        """For so long, do not return to a server, and try it late after a lost connection."""
        self._avoided_until[route] = trio.current_time() + seconds

    def _is_avoided(self, route: Route) -> bool:
        return route in self._avoided_until and trio.current_time() < self._avoided_until[route]

    @property
    def current(self) -> Route:
        """The route of the session's latest connection."""
        return self._used.get(self.reached, Route(self.reached))

    @property
    def route_count(self) -> int:
        """How many servers the client knows, also among the IP addresses of one name."""
        return len(self._distances.ranked())

    async def routes_of(self, address: HostPort) -> list[Route]:
        """Return a route for each IP address of a server's name."""
        return await self._distances.resolve(address)

    async def reach(self, dials: Dials | None = None) -> trio.abc.Stream:
        """Connect to any server. Until the distances are known, find a near one first."""
        if self._order and not self._distances.has_raced:
            await self._race()
        try:
            return await super().reach(dials)
        finally:
            if self._from_race:
                await trio.aclose_forcefully(self._from_race.popitem()[1])

    async def _race(self) -> None:
        reasons = self._reasons.copy()
        for address in self:  # so that a timeout during the DNS lookups can name each server
            self._note_no_answer(address)
        self._from_race = await self._distances.race(self._failed_routes)
        self._reasons = reasons
        if self._from_race:
            self._sort()
            failed = [each.address for each in self._failed_routes]
            won = [each.address for each in self._from_race]
            self._order.sort(key=lambda each: (each not in won, each in failed))

    async def _open(self, address: HostPort) -> trio.abc.Stream:
        return await self._open_with(self._open_tcp, *address)

    async def _open_tcp(self, host: str, port: int) -> trio.abc.Stream:
        """Connect to one of a name's IP addresses: near ones first, and failed ones last."""
        address = (host, port)
        for route in self._from_race:
            if route.address == address:
                self._used[address] = route
                return self._from_race.pop(route)
        ranked = sorted(await self._distances.resolve(address), key=self._is_avoided)
        if len(ranked) == 1:
            self._used[address] = ranked[0]
            return await self._connect(ranked[0])
        routes = [each for each in ranked if each not in self._failed_routes]
        routes += [each for each in self._failed_routes if each in ranked]
        places = ServerList(
            tuple(each.place for each in routes if each.place),
            lambda ip, port: self._connect(Route(address, (ip, port))),
            shuffles=False,
            # Once near addresses have refused the client, a far one needs a longer head start.
            stagger=STAGGER_SECONDS * (2 if len(self._failed_routes) > 1 else 1),
        )
        stream = await places.reach()
        self._used[address] = Route(address, places.reached)
        return stream

    async def _connect(self, route: Route) -> trio.abc.Stream:
        if self._may_be_balancer(route.address, self._distances.places_of(route.address)):
            return await connect_repeatedly(partial(self._distances.connect, route))
        return await self._distances.connect(route)

    def failed(self, why: str, *, all_failed: bool = False) -> bool:
        """Count a failure, and try the other IP addresses of that name first from now on."""
        failed = list(self._used.values()) if all_failed else [self.current]
        self._failed_routes = [each for each in self._failed_routes if each not in failed] + failed
        return super().failed(why, all_failed=all_failed)

    def worked(self) -> None:
        """After a stable connection is lost, try near servers first and the lost server last."""
        self._failed_routes = [self.current]
        self._sort()
        self._order.sort(key=lambda each: each != self.reached)
        super().worked()  # moves the front server to the end

    @property
    def may_have_better_server(self) -> bool:
        """Whether a better server than the current one is known, or may yet be measured."""
        current = self.current
        return bool(
            self._distances.better_than(current) or self._distances.needing_measurement(current)
        )

    async def better(self) -> Route | None:
        """Return a preferred or nearer server that accepts writes now; None if there is none."""
        if self.may_have_better_server:
            await self._distances.survey(self.current)
        for route in self._distances.better_than(self.current):
            serves = not self._is_avoided(route) and await self._takes_writes(route)
            # The `isro` probe has measured the round trip again, so check that it is still better.
            if serves and route in self._distances.better_than(self.current):
                return route
        return None

    async def _takes_writes(self, route: Route) -> bool:
        return await takes_writes(self, route)

    async def open_at(self, route: Route) -> trio.abc.Stream:
        """Connect by this route and no other; raises as `open_stream` does."""
        return await self._open_with(lambda *_: self._connect(route), *route.address)

    def try_first(self, route: Route) -> None:
        """Make a server the first that `reach` dials, also ahead of its name's other addresses."""
        super().try_first(route)
        # The other routes count as failed, so that none of them takes part in a race.
        failed = dict.fromkeys([*self._ranked(), *self._failed_routes])
        self._failed_routes = [each for each in failed if each != route]

    def moved_to(self, route: Route) -> None:
        """Note that the session now uses a connection from `open_at`."""
        self.reached = route.address
        self._used[route.address] = route
        super().try_first(route)
