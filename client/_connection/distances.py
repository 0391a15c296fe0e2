"""Measures how far the servers are, and ranks them. It times TCP's handshake, and sends nothing.

1. A client draws one random order of the servers, and keeps it. Its *first choice* is the first in
   that order among those within EQUAL_SECONDS of the nearest. SRV priorities go before distance.
2. A new client dials the first server of its order. An answer within EQUAL_SECONDS settles the
   choice, so an ensemble in one site sees no further connection. Otherwise the client dials the
   others too. In this *race*, each server gets EQUAL_SECONDS more than the nearest has taken. A
   client races once: at its start, or at the first reconnect that finds no such quick answer.
3. A server that has not answered may be far, or near and down. It ranks last, and `survey` measures
   it later if it could be the first choice.
"""

import math
import random
import socket
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from typing import NamedTuple

import trio

from coord.base.host import tcp
from coord.base.wire.address import Address
from coord.client._base.runtime.spawning import spawn

EQUAL_SECONDS = 0.005
RACE_SECONDS = 0.25
"""The time limit of a race in which no server answers."""
NAMES_SECONDS = 0.05
"""How long a race waits for the other names after the first has been resolved."""
SURVEY_SECONDS = 2.0
SAMPLES = 2
"""How many round trips are kept for a route. The minimum counts, because a packet can be late."""

HostPort = tuple[str, int]


class Route(NamedTuple):
    """One IP address of a server. A host name has a route for each address that it resolves to."""

    address: HostPort
    """The host and port as the user configured them. TLS verifies this name."""
    place: HostPort | None = None
    """The IP address and the port; None if the name has not been resolved."""


def name_of(route: Route) -> str:
    """Return how messages name a server: as it was configured, and by its IP address."""
    if route.place is None or route.place == route.address:
        return str(Address(*route.address))
    return f"{Address(*route.address)} at the address {Address(*route.place)}"


async def timed_connect(ip: str, port: int) -> tuple[trio.abc.Stream, float]:
    """Open a TCP connection; return it, and its round trip in seconds."""
    found = socket.getaddrinfo(ip, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
    family, *_, target = found[0]
    sock = trio.socket.socket(family)
    try:
        began = trio.current_time()
        await sock.connect(target)
        # Prefer the kernel's RTT, which excludes the time for which this process was busy.
        return trio.SocketStream(sock), tcp.round_trip_of(sock) or trio.current_time() - began
    except BaseException:
        sock.close()
        raise


class Distances:
    """The round trips from one client to its servers."""

    def __init__(
        self,
        resolve: Callable[[str, int], Awaitable[Sequence[HostPort]]],
        connect: Callable[[str, int], Awaitable[tuple[trio.abc.Stream, float]]] = timed_connect,
    ) -> None:
        self._resolve = resolve
        self._connect = connect
        self._priorities: dict[HostPort, float] = {}
        self._routes: dict[HostPort, list[Route]] = {}
        """The routes of each server, in the random order that this client has drawn."""
        self._samples: dict[Route, list[float]] = {}
        self.has_raced = False
        """Whether the client has connected to all servers in parallel to compare their round trips.
        It postpones that while the first server that it tries is near."""

    def consider(self, priorities: dict[HostPort, float]) -> None:
        """Set the servers. Known ones keep their order, and new ones follow in the order given."""
        self._priorities = priorities
        self._routes = {each: self._routes[each] for each in self._routes if each in priorities}
        for address in priorities:
            self._routes.setdefault(address, [Route(address)])

    async def resolve(self, address: HostPort) -> list[Route]:
        """Look a server's name up; return its routes, the best first."""
        found = [Route(address, place) for place in await self._resolve(*address)]
        random.shuffle(found)
        if address not in self._routes:  # it has left the ensemble meanwhile
            return found
        kept = [each for each in self._routes[address] if each in found]
        self._routes[address] = list(dict.fromkeys([*kept, *found]))
        ranked = self.ranked()
        self._samples = {each: self._samples[each] for each in ranked if each in self._samples}
        return [each for each in ranked if each.address == address]

    def places_of(self, address: HostPort) -> list[HostPort]:
        """Return a server's IP addresses, as of the last lookup."""
        return [each.place for each in self._routes.get(address, ()) if each.place]

    async def connect(self, route: Route) -> trio.abc.Stream:
        """Open a TCP connection, and note its round trip."""
        stream, seconds = await self._connect(*(route.place or route.address))
        self._samples[route] = [*self._samples.get(route, ()), seconds][-SAMPLES:]
        return stream

    def ranked(self) -> list[Route]:
        """Return all routes by SRV priority, then by round trip. Unmeasured routes come last."""
        ranked: list[Route] = []
        left = self._drawn()
        while left:
            priority, seconds = min(map(self._cost, left))
            equal = (priority, seconds + EQUAL_SECONDS)
            ranked += [each for each in left if self._cost(each) <= equal]
            left = [each for each in left if each not in ranked]
        return ranked

    def better_than(self, current: Route) -> list[Route]:
        """Return the routes to prefer to `current`: the top-ranked one, and clearly nearer ones."""
        priority, seconds = self._cost(current)
        measured = [each for each in self.ranked() if each in self._samples]
        nearer = (priority, seconds - EQUAL_SECONDS)
        return [
            each
            for each in measured
            if each != current and (each == measured[0] or self._cost(each) < nearer)
        ]

    def needing_measurement(self, current: Route) -> list[Route]:
        """Return the routes that have too few measurements, and might be better than `current`."""
        priority, seconds = self._cost(current)
        rivals = self._drawn()
        if current in rivals and (seconds <= EQUAL_SECONDS or len(rivals) == 1):
            rivals = rivals[: rivals.index(current)]
        return [
            each
            for each in rivals
            if self._priorities[each.address] <= priority
            and len(self._samples.get(each, ())) < SAMPLES
            and not self._is_of_unserved_family(each)
        ]

    def _drawn(self) -> list[Route]:
        addresses = sorted(self._routes, key=self._priorities.__getitem__)
        return [route for address in addresses for route in self._routes[address]]

    def _cost(self, route: Route) -> tuple[float, float]:
        seconds = min(self._samples.get(route, ()), default=math.inf)
        return self._priorities.get(route.address, math.inf), seconds

    def _is_of_unserved_family(self, route: Route) -> bool:
        """Whether the host has answered only over the other IP version, as `localhost` may."""
        served = {_is_ipv6(each) for each in self._routes[route.address] if each in self._samples}
        return bool(served) and _is_ipv6(route) not in served

    async def race(self, failed: Collection[Route] = ()) -> dict[Route, trio.abc.Stream]:
        """Connect in parallel by all routes that have not failed.

        Return the best route with its connection, if any has answered.
        """
        await self._resolve_all(NAMES_SECONDS)
        best = min(self._priorities.values(), default=0)
        routes = [each for each in self._drawn() if each.place and self._cost(each)[0] == best]
        routes = [each for each in routes if each not in failed]
        if len(routes) < 2:
            self.has_raced = True
            return {}
        opened: dict[Route, trio.abc.Stream] = {}
        try:
            await self._dial(routes, opened)
            answered = [each for each in self.ranked() if each in opened]
            return {each: opened.pop(each) for each in answered[:1]}
        finally:
            for stream in opened.values():
                await trio.aclose_forcefully(stream)

    async def _dial(self, routes: list[Route], opened: dict[Route, trio.abc.Stream]) -> None:
        first, *others = routes
        head_start = trio.CancelScope()
        began: dict[trio.CancelScope, float] = {}

        def set_deadlines() -> None:
            nearest = min((self._cost(each)[1] for each in opened), default=math.inf)
            for limit, start in began.items():
                limit.deadline = start + min(nearest + EQUAL_SECONDS, RACE_SECONDS)

        async def dial(route: Route) -> None:
            # A busy process starts this task late, so its time limits count from here.
            _end_within(head_start, EQUAL_SECONDS)
            with trio.CancelScope() as limit, suppress(OSError):
                began[limit] = trio.current_time()
                set_deadlines()
                opened[route] = await self.connect(route)
                set_deadlines()
            head_start.cancel()

        async with trio.open_nursery() as nursery:
            spawn(nursery, dial, first)
            with head_start:
                await trio.sleep_forever()
            # If the answer and the deadline came in one round of Trio's loop, let `dial` run first.
            await trio.lowlevel.cancel_shielded_checkpoint()
            if first not in opened or self._cost(first)[1] > EQUAL_SECONDS:
                self.has_raced = True
                for route in others:
                    spawn(nursery, dial, route)

    async def survey(self, current: Route) -> None:
        """Measure the round trips of the routes that might be better than `current`."""

        async def measure(route: Route) -> None:
            with suppress(OSError):
                for _ in range(SAMPLES - len(self._samples.get(route, ()))):
                    await trio.aclose_forcefully(await self.connect(route))

        with trio.move_on_after(SURVEY_SECONDS):  # a restarted server may have a new IP address
            await self._resolve_all(SURVEY_SECONDS)
        with trio.move_on_after(SURVEY_SECONDS):
            async with trio.open_nursery() as nursery:
                for route in self.needing_measurement(current):
                    if route.place is not None:
                        spawn(nursery, measure, route)

    async def _resolve_all(self, seconds_after_first: float) -> None:
        async def resolve(address: HostPort) -> None:
            with suppress(OSError, UnicodeError):
                await self.resolve(address)
                _end_within(nursery.cancel_scope, seconds_after_first)

        async with trio.open_nursery() as nursery:
            for address in self._routes:
                spawn(nursery, resolve, address)


def _end_within(scope: trio.CancelScope, seconds: float) -> None:
    scope.deadline = min(scope.deadline, trio.current_time() + seconds)


def _is_ipv6(route: Route) -> bool:
    return route.place is not None and ":" in route.place[0]
