"""Decides when a displaced client moves to a better server, so that its program does not notice.

`NearServers` names the server, and `SessionLoop.move` reconnects. A move is as safe as any other
reconnect. These rules only keep it from disturbing the program:

1. The client stays while it has a *tie*: a hold, a place in a lock's queue, or a watch whose events
   it cannot make up for by reading again. It also stays with a local session, which only its
   replica knows, with an exported one, which another process may be resuming, and on ZooKeeper.
2. The client first opens a short trial session at the new server. That shows that the server has a
   leader and accepts the client's logins. A refused login would end the client.
3. The client waits for a moment without ties. A loop over a lock has one only when it asks for the
   lock again, so `SessionLoop.attached` reports that moment. If the locks of several tasks always
   overlap, new ones wait briefly for the others' release.
4. The client pauses new requests, and waits for the replies in flight. It gives up its connection
   only when it has a new one. If anything fails before that, it goes on where it is.
"""

import random
from functools import partial

import trio

from coord.client._diagnosis.logs import LibraryLog
from coord.client._network.distances import Route
from coord.client._network.near_servers import NearServers
from coord.client._network.pipeline import Pending
from coord.client._requests.abilities import ASK_ABILITIES, VISIT_FAILURES, visit_by
from coord.client._requests.session_loop import SessionLoop
from coord.client.connection import SessionConnection
from coord.client.instruments import State
from coord.wire.address import Address
from coord.wire.errors import ZooKeeperError
from coord.wire.numbers import OpCode

WAIT_SECONDS = (10.0, 40.0)
"""The range of the random wait before each attempt, so that clients do not all move at once."""
DOUBLINGS_MAX = 4
"""The wait doubles after each failed attempt but the first, at most so often."""
GAP_SECONDS = 5.0
"""How long an attempt waits for a moment without ties."""
HOLD_BACK_SECONDS = 1.0
"""How long new locks then wait for the release of the others."""
PAUSE_SECONDS = 2.0
"""The time limit for the replies in flight and the new connection."""
PAUSES_MAX = 3
"""A reply in flight can begin a hold. An attempt then waits for another moment without ties."""
POLL_SECONDS = 0.005
"""An attempt polls, so that requests and locks need not report to it."""

LOCAL_IDS = range(1 << 61, 1 << 62)
"""The ids of sessions that began as local ones. A client is not told of an upgrade."""

_log = LibraryLog("keeper")


class Returning:
    """The task that brings one client back to its first choice, or to a nearer server."""

    def __init__(self, loop: SessionLoop, servers: NearServers) -> None:
        self._loop = loop
        self._servers = servers
        self._resumed = loop.session
        """The session that another client has exported."""
        self._failures = 0

    async def run(self) -> None:
        """Look for a better server from time to time, until cancelled."""
        while True:
            earlier_ties = self._ties()
            doublings = min(max(self._failures - 1, 0), DOUBLINGS_MAX)
            await trio.sleep(random.uniform(*WAIT_SECONDS) * 2**doublings)
            connection = self._loop.live
            if not self._servers.is_displaced:
                self._failures = 0
            elif connection and self._may_leave(connection) and not earlier_ties & self._ties():
                await self._attempt(connection)

    def _ties(self) -> set[object]:
        loop = self._loop
        holds = loop.session.holds if loop.session else ()
        return {*holds, *loop.leases, *loop.queued, *loop.watches.irreplaceable()}

    def _may_leave(self, connection: SessionConnection) -> bool:
        loop = self._loop
        session = connection.session
        if connection is not loop.live or loop.state is not State.CONNECTED or loop.is_ending:
            return False
        assert session is not None
        return not (session.is_exported or session is self._resumed or session.id in LOCAL_IDS)

    async def _attempt(self, connection: SessionConnection) -> None:
        if not await _is_coord(connection) or (route := await self._servers.better()) is None:
            return
        server = Address(*route.address)
        try:
            async with visit_by(self._loop, partial(self._servers.open_at, route)) as trial:
                await trial.ask(OpCode.GET_DATA, ASK_ABILITIES)  # ZooKeeper answers NoNode
            if (stream := await self._prepare(connection, route)) is not None:
                go_back = partial(self._servers.open_at, self._servers.current)
                await self._loop.move(stream, partial(self._servers.moved_to, route), go_back)
                self._failures = 0
                _log.info("the session has moved to %s, which this client prefers", server)
        except (ZooKeeperError, *VISIT_FAILURES) as error:
            self._failures += 1
            _log.debug("the client could not move to %s, and will try again: %r", server, error)
        finally:
            self._loop.unpause(connection)

    async def _prepare(self, connection: SessionConnection, route: Route) -> trio.abc.Stream | None:
        """Pause and drain the connection; return a stream to the new server, or None to stay."""
        for _ in range(PAUSES_MAX):
            await self._pause_between_ties(connection)
            if not (connection.is_paused and self._may_leave(connection)):
                break
            with trio.fail_after(PAUSE_SECONDS):
                await connection.post_ping().settled()  # the move then has a full session timeout
                if await self._drained(connection):
                    stream = await self._servers.open_at(route)
                    if self._is_free(connection) and not any(connection.unanswered()):
                        return stream
                    await trio.aclose_forcefully(stream)
            self._loop.unpause(connection)
        return None

    async def _pause_between_ties(self, connection: SessionConnection) -> None:
        """Pause the connection at the first moment without ties, if one comes in time (rule 3)."""
        holds_back = False
        ended = trio.Event()

        def try_to_pause() -> bool:
            connection.is_paused = connection.is_paused or not self._ties()
            return connection.is_paused

        async def before_hold() -> None:
            if not try_to_pause() and holds_back:
                await ended.wait()

        async def poll(seconds: float) -> None:
            with trio.move_on_after(seconds):
                while self._may_leave(connection) and not try_to_pause():  # noqa: ASYNC110
                    await trio.sleep(POLL_SECONDS)

        self._loop.before_hold = before_hold
        try:
            await poll(GAP_SECONDS - HOLD_BACK_SECONDS)
            earlier_ties = self._ties()
            await poll(HOLD_BACK_SECONDS)
            if not earlier_ties & self._ties():  # else new locks would probably wait in vain
                holds_back = True
                await poll(HOLD_BACK_SECONDS)
        finally:
            self._loop.before_hold = None
            ended.set()

    async def _drained(self, connection: SessionConnection) -> bool:
        """Wait until no request is in flight; return False as soon as the client must stay."""
        while self._is_free(connection) and any(connection.unanswered()):  # noqa: ASYNC110
            await trio.sleep(POLL_SECONDS)
        return self._is_free(connection)

    def _is_free(self, connection: SessionConnection) -> bool:
        return self._may_leave(connection) and not self._ties()


async def _is_coord(connection: SessionConnection) -> bool:
    """Whether the server is coord. The oldest releases look like ZooKeeper."""
    connection.post(asked := Pending(OpCode.GET_DATA, ASK_ABILITIES))
    await asked.settled()
    return asked.error == 0
