"""Connects to near servers first, and finds a better server to return to after a failover.

Distance only decides which server is tried first. A server that grants no session moves to the end
of the list, so a client still reaches far replicas if the near ones have no leader.
"""

from contextlib import suppress
from functools import partial

import trio

from coord.client._network.distances import Distances, HostPort, Route
from coord.client._network.server_choice import ATTEMPT_SECONDS, ServerList, open_any, places_of
from coord.client.config import ClientConfig, OpenStream, Tls, encrypted, encryption

_TAKES_WRITES = b"rw"
"""A writable server's answer to the four-letter word `isro`, which cannot be disabled."""


def servers_for(config: ClientConfig, open_stream: OpenStream) -> ServerList:
    """Return the kind of server list that a client's settings ask for."""
    uses_dns = open_stream is open_any
    if uses_dns and config.prefer_near:
        return NearServers(config.hosts.addresses, open_stream, Distances(places_of), config.tls)
    if config.tls is not None:
        open_stream = encrypted(open_stream, config.tls)
    return ServerList(config.hosts.addresses, open_stream, uses_dns=uses_dns)


async def _unencrypted(open_stream: OpenStream, host: str, port: int) -> trio.abc.Stream:
    return await open_stream(host, port)


class NearServers(ServerList):
    """A server list that tries the servers with the shortest round trip first."""

    def __init__(
        self,
        addresses: tuple[HostPort, ...],
        open_stream: OpenStream,
        distances: Distances,
        tls: Tls | None = None,
    ) -> None:
        self._open_with = _unencrypted if tls is None else encryption(tls)
        uses_dns = open_stream is open_any
        super().__init__(addresses, partial(self._open_with, open_stream), uses_dns=uses_dns)
        self._distances = distances
        self._from_race: dict[Route, trio.abc.Stream] = {}
        self._used: dict[HostPort, Route] = {}
        """The route of the latest connection to each server."""
        self._failed_routes: list[Route] = []
        """The routes that have failed since the last stable connection, oldest failure first."""
        self._update_distances()

    def follow(self, members: list[HostPort]) -> None:
        """Also try and rank the ensemble's members."""
        super().follow(members)
        self._update_distances()

    def _update_distances(self) -> None:
        service = self._service
        self._distances.consider({each: service.priority(each) if service else 0 for each in self})

    def _sort(self) -> None:
        self._order = list(dict.fromkeys(each.address for each in self._distances.ranked()))

    @property
    def current(self) -> Route:
        """The route of the session's latest connection."""
        return self._used.get(self.reached, Route(self.reached))

    async def reach(self) -> trio.abc.Stream:
        """Connect to any server. Until the distances are known, find a near one first."""
        if self._order and not self._distances.has_raced:
            await self._race()
        try:
            return await super().reach()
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
        ranked = await self._distances.resolve(address)
        if len(ranked) == 1:
            self._used[address] = ranked[0]
            return await self._distances.connect(ranked[0])
        routes = [each for each in ranked if each not in self._failed_routes]
        routes += [each for each in self._failed_routes if each in ranked]
        places = ServerList(
            tuple(each.place for each in routes if each.place),
            lambda ip, port: self._distances.connect(Route(address, (ip, port))),
            shuffles=False,
        )
        stream = await places.reach()
        self._used[address] = Route(address, places.reached)
        return stream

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
            serves = await self._takes_writes(route)
            # The `isro` probe has measured the round trip again, so check that it is still better.
            if serves and route in self._distances.better_than(self.current):
                return route
        return None

    async def _takes_writes(self, route: Route) -> bool:
        answer = b""
        with trio.move_on_after(ATTEMPT_SECONDS), suppress(OSError, trio.BrokenResourceError):
            stream = await self.open_at(route)
            try:
                await stream.send_all(b"isro")
                while len(answer) < len(_TAKES_WRITES) and (part := await stream.receive_some()):
                    answer += part
            finally:
                await trio.aclose_forcefully(stream)
        return answer == _TAKES_WRITES

    async def open_at(self, route: Route) -> trio.abc.Stream:
        """Connect by this route and no other; raises as `open_stream` does."""
        return await self._open_with(lambda *_: self._distances.connect(route), *route.address)

    def moved_to(self, route: Route) -> None:
        """Note that the session now uses a connection from `open_at`."""
        self.reached = route.address
        self._used[route.address] = route
        self._order.sort(key=lambda each: each != route.address)
