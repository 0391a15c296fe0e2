"""Remembers which servers have failed a client after it moved there, and has it avoid them.

A replica that hangs every few minutes passes each trial in between, and would catch its clients
again and again. A restarted replica must get its clients back, even after a second rolling restart.
So each setback gives its server points, and silence gives more than a closed connection.
"""

from collections import Counter
from typing import Final, NamedTuple

import trio

from coord.client._connection.connection import SessionConnection
from coord.client._connection.distances import Route
from coord.client._connection.near_servers import NearServers

PROBATION_SECONDS: Final = 300.0
"""A connection that is lost within this time of a move is a setback. One that lasts longer clears
its server's points."""
AVOID_SECONDS: Final = (300.0, 1800.0)
"""The first and the longest time for which the client avoids a server."""
POINTS_PER_STEP: Final = 3
"""So many points make the client avoid a server, and as many more double the time."""


class _Arrival(NamedTuple):
    route: Route
    connection: SessionConnection
    at: float


class Setbacks:
    """The points that one client has given to servers."""

    def __init__(self, servers: NearServers) -> None:
        self._servers = servers
        self._points: Counter[Route] = Counter()
        self._arrival: _Arrival | None = None
        """The latest move, while its server is on probation."""

    def moved(self, route: Route, connection: SessionConnection) -> None:
        """Put the server of a successful move on probation."""
        self._arrival = _Arrival(route, connection, trio.current_time())

    def move_failed(self, route: Route) -> None:
        """Count a move that has paused the program's requests in vain."""
        if self._arrival is not None and self._arrival.connection.lost is not None:
            self._arrival = None  # the client itself has dropped that connection
        self._add(route, 1)

    def found_foreign(self, route: Route) -> None:
        """Avoid a server of another ensemble. It may become a member again later."""
        self._add(route, POINTS_PER_STEP)

    def review(self) -> None:
        """End the probation if it is over, or if its connection is lost."""
        if self._arrival is None:
            return
        route, connection, at = self._arrival
        if connection.heard_at - at >= PROBATION_SECONDS:
            del self._points[route]
        elif connection.lost is not None:
            self._add(route, POINTS_PER_STEP if connection.was_silent else 1)
        else:
            return
        self._arrival = None

    def _add(self, route: Route, points: int) -> None:
        self._points[route] += points
        if steps := self._points[route] // POINTS_PER_STEP:
            first, longest = AVOID_SECONDS
            self._servers.avoid(route, min(first * 2 ** min(steps - 1, 10), longest))
