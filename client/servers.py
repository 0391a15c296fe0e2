"""The servers of an ensemble: which to try, and when to try again.

Names are resolved at each attempt, by `coord.names`. Which servers a service has is looked up at
first, and again when none of them will have us. A server that does not answer soon is not waited
for: the next one is tried beside it, and the first connection that stands is taken.
"""

import contextlib
import os
import random
import socket
import ssl
import sys
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

import attrs
import trio

from coord import names
from coord.client.config import ClientConfigError, OpenStream, is_service
from coord.client.logs import LibraryLog
from coord.frozen import define
from coord.pem import reason_of
from coord.wire.address import Address

if TYPE_CHECKING:
    from coord.client.services import SrvRecords

STAGGER_SECONDS = 0.25
"""How long one server has before the next one is tried as well, as RFC 8305 has it."""

TOLD_SECONDS = 5.0
"""After so long without any server, the log says why."""

PAUSE_SECONDS = (0.05, 1.0)
"""After a round in which no server would have us: the first pause, and the longest."""

ATTEMPT_SECONDS = 3.0
"""The most that an attempt gets in the first round, however long the session lasts: a proxy may
have accepted it for a server that is gone. Each failed round doubles this, for a busy server."""

WINSOCK = 10_000
"""From here on the numbers of errors are those of Windows, which `os.strerror` does not know."""
NO_NAME = "no answer yet, perhaps from the name server"

_log = LibraryLog("servers")


class Unreachable(OSError):  # noqa: N818  (named after what happened)
    """None of the servers can be reached; says why, for each."""


@define
class _Race:
    """Attempts beside each other, of which one will do."""

    stream: trio.abc.Stream | None = None
    """The first connection that stands."""
    scope: trio.CancelScope = attrs.field(factory=trio.CancelScope)
    """Ends the attempts."""


def service_of(host: str) -> "SrvRecords | None":
    """Return the service that this is the name of, if it is no host."""
    if not is_service(host):
        return None
    try:
        from coord.client.services import SrvRecords
    except ImportError as error:
        install = f"{sys.executable} -m pip install 'coord[srv]'"
        fault = f"hosts: to look up {host} takes dnspython: {install}"
        raise ClientConfigError([fault]) from error
    return SrvRecords(host)


async def open_any(host: str, port: int) -> trio.abc.Stream:
    """Connect to one of the servers that a name may stand for, in an order drawn each time.

    `trio.open_tcp_stream` begins with the first address of a name each time: clients would all be
    there, and stay when that server turns them away.
    """
    if Address(host, port).ip is not None:
        return await trio.open_tcp_stream(host, port)
    places = await _places(host, port)
    if len(places) == 1:
        return await trio.open_tcp_stream(*places[0])
    return await ServerList(places, trio.open_tcp_stream).reach()


async def await_names(addresses: Sequence[tuple[str, int]]) -> None:
    """Wait until the IP address of one of these servers is known, or every look-up has failed.

    For a caller that limits the time to connect, and does not want the DNS to use it up.
    """
    if service := service_of(addresses[0][0]):
        addresses = await service.look_up()

    async def look_up(host: str) -> None:
        with contextlib.suppress(OSError, UnicodeError):
            await names.look_up(host)
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for host, _port in addresses:
            nursery.start_soon(look_up, host)


async def _places(host: str, port: int) -> tuple[tuple[str, int], ...]:
    if not _has_own_resolver():
        return tuple((ip, port) for ip in await names.look_up(host))
    found = await trio.socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    told = (socket.getnameinfo(place, names.IN_NUMBERS) for *_, place in found)
    return tuple(dict.fromkeys((ip, int(service)) for ip, service in told))


def _has_own_resolver() -> bool:
    """Whether the program has given Trio a resolver, which then counts instead of the system's."""
    resolver = trio.socket.set_custom_hostname_resolver(None)  # the only way to ask
    trio.socket.set_custom_hostname_resolver(resolver)
    return resolver is not None


class ServerList:
    """The addresses of the servers, in the order in which they are tried."""

    def __init__(
        self,
        addresses: tuple[tuple[str, int], ...],
        open_stream: OpenStream,
        *,
        uses_dns: bool = False,
    ) -> None:
        """`uses_dns`: `open_stream` looks the hosts up in `coord.names`."""
        self._uses_dns = uses_dns and not _has_own_resolver()
        self._open_stream = open_stream
        self._service = service_of(addresses[0][0])
        """What the DNS is asked for; None: the servers themselves were given."""
        self._given = list(addresses) if self._service is None else []
        self._order = self._given.copy()
        random.shuffle(self._order)  # so that the clients of an ensemble spread over it
        self._tries = 0
        """Attempts of this round that have failed."""
        self._rounds = 0
        """Rounds in which all have failed, since a connection that lasted."""
        self._reasons: dict[tuple[str, int], str] = {}
        """What keeps each from serving us."""
        self._reached = addresses[0]
        """The last one that was."""
        self._told: set[str] = set()
        self._members: list[tuple[str, int]] = []

    def __len__(self) -> int:
        return len(self._order)

    def __iter__(self) -> Iterator[tuple[str, int]]:
        return iter(self._order.copy())

    def follow(self, members: list[tuple[str, int]]) -> None:
        """Try the members of the ensemble, too: those given may be names that lead to them."""
        self._members = members
        wanted = {*self._given, *members}
        new = wanted.difference(self._order)
        self._order = [*(each for each in self._order if each in wanted), *new]
        self._learn_names()

    def _learn_names(self) -> None:
        """Look all servers up, also those that are not needed before the DNS is away."""
        if self._uses_dns:
            for host, _port in self._order:
                names.learn(host)

    @property
    def patience(self) -> float:
        """The most that an attempt may take, in seconds."""
        return ATTEMPT_SECONDS * (1 << min(self._rounds, 10))

    async def look_up(self, nursery: trio.Nursery) -> None:
        """Learn where the servers are, before each round.

        A service is asked before the first round and after one that failed. A slow DNS is waited
        for only while no server is known; else its answer comes in the nursery, for a later round.
        """
        is_due = not self._order or (self._rounds > 0 and self._tries == 0)
        if self._service is not None and is_due:
            self._given = await self._service.look_up_soon(nursery)
            self._order = self._given.copy()
            self.follow(self._members)
        elif self._tries == 0:
            self._learn_names()

    async def reach(self) -> trio.abc.Stream:
        """Return a connection to one of them, which is the first one in the order from then on.

        Raise Unreachable when none can be reached.
        """
        race = _Race()
        try:
            async with trio.open_nursery() as nursery:
                race.scope = nursery.cancel_scope
                for address in self:
                    over = trio.Event()
                    nursery.start_soon(self._try, address, race, over)
                    with trio.move_on_after(STAGGER_SECONDS):
                        await over.wait()
        except BaseException:
            if race.stream is not None:
                await trio.aclose_forcefully(race.stream)
            raise
        if race.stream is None:
            raise Unreachable(self.why)
        return race.stream

    async def _try(self, address: tuple[str, int], race: "_Race", over: trio.Event) -> None:
        is_unknown = self._uses_dns and not names.is_known(address[0])
        if self._reasons.get(address, NO_NAME) == NO_NAME:
            self._reasons[address] = NO_NAME if is_unknown else "no answer yet"
        try:
            stream = await self._open_stream(*address)
        except (OSError, UnicodeError, trio.BrokenResourceError, trio.ClosedResourceError) as error:
            self._reasons[address] = self._reason(*address, error)
            over.set()
            return
        if race.stream is not None:  # another one stands since a moment ago
            await trio.aclose_forcefully(stream)
            return
        race.stream, self._reached = stream, address
        self._order = [address, *(each for each in self._order if each != address)]
        race.scope.cancel()

    @property
    def why(self) -> str:
        """Why none of them serves us, for each that was tried."""
        reasons = [f"{Address(*each)}: {why}" for each, why in self._reasons.items()]
        if self._service is not None and self._service.why:
            reasons.insert(0, self._service.why)
        return "; ".join(reasons) or "none was tried yet"

    async def complain(self, scope: trio.CancelScope) -> None:
        """Say in the log why there is no server, unless the scope is cancelled soon."""
        with scope:
            await trio.sleep(TOLD_SECONDS)
            _log.warning("no server for %.0f s, trying on: %s", TOLD_SECONDS, self.why)

    def serves(self) -> None:
        """Take note that there is a session."""
        self._reasons.clear()

    def refuses(self, error: Exception) -> None:
        """Take note of why the last one that was reached does not serve us."""
        silence = isinstance(error, trio.TooSlowError)
        self._reasons[self._reached] = (
            "no answer" if silence else self._reason(*self._reached, error)
        )

    def failed(self, why: str, *, all_failed: bool = False) -> bool:
        """Take note of a failure, of the first one or of all; return whether a round is over."""
        _log.debug("%s", why)
        self._turn()
        self._tries = len(self) if all_failed else self._tries + 1
        if self._tries < len(self):
            return False
        self._tries = 0
        self._rounds += 1
        return True

    def worked(self) -> None:
        """Take note of a connection that lasted, and is lost."""
        self._tries = self._rounds = 0
        self._turn()
        if self._service is not None:
            self._order.sort(key=self._service.priority)

    async def pause(self) -> None:
        """Wait for a while, longer after each round of failures."""
        first, longest = PAUSE_SECONDS
        pause = min(longest, first * 2 ** min(max(self._rounds - 1, 0), 10))
        await trio.sleep(pause * random.uniform(0.5, 1))

    def _turn(self) -> None:
        """Let the first one be the last."""
        self._order = self._order[1:] + self._order[:1]

    def _reason(self, host: str, port: int, error: Exception) -> str:
        """Say why a server cannot be reached; say it loudly where trying again will not do."""
        cause: BaseException = error.__cause__ or error
        while isinstance(cause, BaseExceptionGroup):  # one for each address of the host
            cause = cause.exceptions[0]
        text = str(cause) or type(cause).__name__
        if isinstance(cause, ssl.SSLError):
            text = reason_of(cause, "this client")
        elif isinstance(cause, ConnectionRefusedError):  # Windows has no words for its number
            text = "Connection refused"
        elif isinstance(cause, OSError) and cause.errno:  # below 0: of the name's server
            text = os.strerror(cause.errno) if 0 < cause.errno < WINSOCK else cause.strerror or text
        told = f"{Address(host, port)}: {text}"
        if isinstance(cause, ssl.SSLError) and told not in self._told:
            self._told.add(told)
            _log.warning("%s", told)
        return text
