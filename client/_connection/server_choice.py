"""Chooses which server the client tries next, and when it tries again.

`coord.base.host.dns` resolves names at each attempt. SRV records are looked up at the start, and
again after a failed *pass*, in which every server was tried once. If a server does not answer
within 0.25 s, the next one is tried in parallel, and the first connection wins. The other dials go
on until a server has given a session: see `dials`.
"""

import contextlib
import logging
import os
import random
import socket
import ssl
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Literal

import trio

from coord.base.host import dns
from coord.base.host.forks import delaying_forks
from coord.base.host.installer import install_command
from coord.base.host.pem import reason_of
from coord.base.text.env_file import advice
from coord.base.wire.address import Address
from coord.client._base.client_config import ClientConfigError, OpenStream, is_service
from coord.client._base.runtime.spawning import spawn
from coord.client._connection.dials import STAGGER_SECONDS, Dials, connect_repeatedly
from coord.client._connection.distances import Route, timed_connect
from coord.client._connection.pipeline import LoginRefused

if TYPE_CHECKING:
    from coord.client._connection.srv_records import SrvRecords

TOLD_SECONDS = 5.0
"""After so long without any server, the log says why."""

PAUSE_SECONDS = (0.05, 1.0)
"""The first and the longest pause after all servers have failed."""

ATTEMPT_SECONDS = 3.0
"""The time limit of an attempt, whatever the session timeout: a proxy may accept connections for a
dead server. It doubles each time all servers fail, to allow for a busy one."""

ATTEMPT_SECONDS_MIN = 0.5
"""The shortest time limit of an attempt: a server may have to ask its leader."""

_TAKES_WRITES = b"rw"
"""A writable server's answer to the four-letter word `isro`, which cannot be disabled."""

_DIAL_FAILURES = (OSError, UnicodeError, trio.BrokenResourceError, trio.ClosedResourceError)

WINSOCK = 10_000
"""Error numbers from this one on are Winsock's, which `os.strerror` does not know."""
NO_LOGIN = "a login was refused (AuthFailed)"

Kind = Literal["no name", "no answer", "no session", "no login", "error"]
"""An enum would slow the import of the client."""


class Reason:
    """Why a server has given no session. The client decides by `kind`, and only shows `text`."""

    def __init__(self, kind: Kind, text: str) -> None:
        self.kind: Kind = kind
        self.text = text


NO_ANSWER = Reason("no answer", "no answer yet")
NO_NAME = Reason("no name", "no answer yet; the DNS may not have resolved the name")
NO_SESSION = Reason("no session", "no answer to the request for a session")

OpenWith = Callable[[OpenStream, str, int], Awaitable[trio.abc.Stream]]
"""Calls an `open_stream`, and adds TLS if the client uses it."""

_log = logging.getLogger("coord.client.servers")


class Unreachable(OSError):  # noqa: N818  (named after what happened)
    """None of the servers can be reached; says why, for each."""


def note_stall(error: BaseException) -> None:
    """Keep `withhold_session` in an error, because a cancelled `connect` leaves no client."""
    vars(error)["_is_stalled"] = True


def was_stalled(error: object) -> bool:
    """Whether a server withheld the session when this error ended a wait."""
    return hasattr(error, "_is_stalled")


def service_of(host: str) -> SrvRecords | None:
    """Return the SRV records of a service name; None for a host."""
    if not is_service(host):
        return None
    try:
        with delaying_forks():  # a child would wait for ever for a module that is being imported
            from coord.client._connection.srv_records import SrvRecords
    except ImportError as error:
        install = install_command("coord[srv]")
        fault = (
            f"hosts: looking up the SRV records of {host} needs the package dnspython: run"
            f" {install}"
        )
        raise ClientConfigError([fault]) from error
    return SrvRecords(host)


async def open_any(host: str, port: int) -> trio.abc.Stream:
    """Connect to one of a name's addresses, in random order.

    `trio.open_tcp_stream` always begins with the first address. All clients would gather on that
    server, and keep trying it when it turns them away.
    """
    return await _open_one_of(await places_of(host, port), trio.open_tcp_stream)


async def _open_one_of(places: tuple[tuple[str, int], ...], open_ip: OpenStream) -> trio.abc.Stream:
    if len(places) == 1:
        return await open_ip(*places[0])
    return await ServerList(places, open_ip).reach()


async def _open_balancer(ip: str, port: int) -> trio.abc.Stream:
    async def connect() -> trio.abc.Stream:
        # `trio.open_tcp_stream` takes so many turns that a busy process would repeat it in vain.
        stream, _round_trip = await timed_connect(ip, port)
        return stream

    return await connect_repeatedly(connect)


async def unencrypted(open_stream: OpenStream, host: str, port: int) -> trio.abc.Stream:
    """Call `open_stream`, and add nothing."""
    return await open_stream(host, port)


async def await_names(addresses: Sequence[tuple[str, int]]) -> None:
    """Wait until the IP address of one of these servers is known, or every look-up has failed.

    Callers use it so that the DNS does not use up their time limit for connecting.
    """
    if service := service_of(addresses[0][0]):
        addresses = await service.look_up()

    async def look_up(host: str) -> None:
        with contextlib.suppress(OSError, UnicodeError):
            await dns.look_up(host)
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for host, _port in addresses:
            spawn(nursery, look_up, host)


async def places_of(host: str, port: int) -> tuple[tuple[str, int], ...]:
    """Return the IP addresses of a host, each with its port."""
    if Address(host, port).ip is not None:
        return ((host, port),)
    if not _has_own_resolver():
        return tuple((ip, port) for ip in await dns.look_up(host))
    found = await trio.socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    told = (socket.getnameinfo(place, dns.IN_NUMBERS) for *_, place in found)
    return tuple(dict.fromkeys((ip, int(service)) for ip, service in told))


def _has_own_resolver() -> bool:
    """Whether the program has given Trio its own resolver, which then replaces the system's."""
    resolver = trio.socket.set_custom_hostname_resolver(None)  # Trio has no getter
    trio.socket.set_custom_hostname_resolver(resolver)
    return resolver is not None


async def takes_writes(servers: ServerList, route: Route) -> bool:
    """Ask a server whether it has a leader, on a connection without a session."""
    answer = b""
    with trio.move_on_after(ATTEMPT_SECONDS), contextlib.suppress(*_DIAL_FAILURES):
        stream = await servers.open_at(route)
        try:
            await stream.send_all(b"isro")
            while len(answer) < len(_TAKES_WRITES) and (part := await stream.receive_some()):
                answer += part
        finally:
            await trio.aclose_forcefully(stream)
    return answer == _TAKES_WRITES


class ServerList:
    """The addresses of the servers, in the order in which they are tried."""

    def __init__(
        self,
        addresses: tuple[tuple[str, int], ...],
        open_stream: OpenStream,
        *,
        open_with: OpenWith = unencrypted,
        shuffles: bool = True,
        stagger: float = STAGGER_SECONDS,
    ) -> None:
        self.uses_dns = open_stream is open_any
        """Whether `open_stream` is the library's own, which looks hosts up."""
        self._caches_names = self.uses_dns and not _has_own_resolver()
        self._open_with = open_with
        self.open_stream = partial(open_with, self._open_any if self.uses_dns else open_stream)
        self._stagger = stagger
        self._service = service_of(addresses[0][0])
        self._given = list(addresses) if self._service is None else []
        self._order = self._given.copy()
        if shuffles:
            random.shuffle(self._order)  # so that the clients of an ensemble spread over it
        self._failed_attempts = 0
        self._failed_passes = 0
        """Passes in which all servers failed, since the last connection that lasted."""
        self._reasons: dict[tuple[str, int], Reason] = {}
        self.reached = addresses[0]
        """The last server that accepted a connection."""
        self.dial_seconds = 0.0
        """How long that connection took to open."""
        self.unread_variables: list[str] = []
        """The variables for TLS that the settings lack. They may be why no server has served."""
        self._logged: set[str] = set()
        self._members: list[tuple[str, int]] = []

    def __len__(self) -> int:
        return len(self._order)

    def __iter__(self) -> Iterator[tuple[str, int]]:
        return iter(self._order.copy())

    def follow(self, members: list[tuple[str, int]]) -> None:
        """Also try the ensemble's members. The user's addresses stay: they may lead to members."""
        self._members = members
        wanted = {*self._given, *members}
        new = sorted(wanted.difference(self._order))
        random.shuffle(new)
        self._order = [*(each for each in self._order if each in wanted), *new]
        self._learn_names()

    def _learn_names(self) -> None:
        """Resolve all names now, so that they are known if the DNS fails later."""
        if self._caches_names:
            for host, _port in self._order:
                dns.learn(host)

    def patience(self, session_timeout: float) -> float:
        """Return the time limit of an attempt. All servers share half of the session timeout."""
        longest = ATTEMPT_SECONDS * (1 << min(self._failed_passes, 10))
        return max(ATTEMPT_SECONDS_MIN, min(session_timeout / 2 / max(1, len(self)), longest))

    async def look_up(self, nursery: trio.Nursery) -> None:
        """Update the addresses before each pass over the servers.

        SRV records are looked up before the first pass and after a failed one. The call waits for a
        slow DNS only if no server is known; otherwise the lookup goes on in the nursery.
        """
        is_due = not self._order or (self._failed_passes > 0 and self._failed_attempts == 0)
        if self._service is not None and is_due:
            self._given = await self._service.look_up_soon(nursery)
            self._order = self._given.copy()
            self.follow(self._members)
        elif self._failed_attempts == 0:
            self._learn_names()

    async def reach(self, dials: Dials | None = None) -> trio.abc.Stream:
        """Connect to any server, and move it to the front; raise Unreachable if all fail.

        dials: keeps the dials that do not win, for the next call. Without it they are cancelled.
        """
        stream = await (self._dial_once() if dials is None else self._dial_in_turn(dials))
        if stream is None:
            raise Unreachable(self.why)
        return stream

    async def _dial_once(self) -> trio.abc.Stream | None:
        stream = None
        try:
            async with trio.open_nursery() as nursery:
                stream = await self._dial_in_turn(Dials(nursery))
                nursery.cancel_scope.cancel()
        except BaseException:
            if stream is not None:
                await trio.aclose_forcefully(stream)
            raise
        return stream

    async def _dial_in_turn(self, dials: Dials) -> trio.abc.Stream | None:
        for address in self:
            if dials.has_connection:
                break
            dials.start(address, self._try)
            with trio.move_on_after(self._stagger):
                await dials.wait(address)
        await dials.wait()
        if (taken := dials.take()) is None:
            return None
        self.reached, stream, self.dial_seconds = taken
        if self._kind_at(self.reached) in ("no answer", "no name"):
            self._reasons[self.reached] = NO_SESSION
        self._order = [self.reached, *(each for each in self._order if each != self.reached)]
        return stream

    @property
    def current(self) -> Route:
        """The route of the latest connection that `reach` has returned."""
        return Route(self.reached)

    @property
    def route_count(self) -> int:
        """How many servers the client can tell apart."""
        return len(self)

    @property
    def has_several(self) -> bool:
        """Whether the client can tell several servers apart, and choose among them."""
        return self.route_count > 1

    async def routes_of(self, address: tuple[str, int]) -> list[Route]:
        """Return the routes that `open_at` can choose among for a server; may raise OSError."""
        return [Route(address)]

    async def open_at(self, route: Route) -> trio.abc.Stream:
        """Connect by this route and no other; raises as `open_stream` does."""
        return await self.open_stream(*route.address)

    def try_first(self, route: Route) -> None:
        """Make a server the first that `reach` dials."""
        self._order.sort(key=lambda each: each != route.address)

    def _kind_at(self, address: tuple[str, int]) -> Kind | None:
        return self._reasons[address].kind if address in self._reasons else None

    def _note_no_answer(self, address: tuple[str, int]) -> None:
        is_unknown = self._caches_names and not dns.is_known(address[0])
        if self._kind_at(address) in (None, "no name"):
            self._reasons[address] = NO_NAME if is_unknown else NO_ANSWER

    async def _try(self, address: tuple[str, int]) -> trio.abc.Stream | None:
        self._note_no_answer(address)
        try:
            return await self._open(address)
        except _DIAL_FAILURES as error:
            self._reasons[address] = self._reason(*address, error)
            return None

    async def _open(self, address: tuple[str, int]) -> trio.abc.Stream:
        return await self.open_stream(*address)

    async def _open_any(self, host: str, port: int) -> trio.abc.Stream:
        places = await places_of(host, port)
        is_repeated = self._may_be_balancer((host, port), places)
        return await _open_one_of(places, _open_balancer if is_repeated else trio.open_tcp_stream)

    def _may_be_balancer(self, address: tuple[str, int], places: Sequence[tuple[str, int]]) -> bool:
        """Whether the user has given only this server, and it has one address of each IP version.

        Members that the client follows do not count: it may be unable to reach them directly.
        """
        versions = {":" in ip for ip, _port in places}
        return set(self._given) == {address} and len(versions) == len(places)

    @property
    def why(self) -> str:
        """Why each server that was tried has failed."""
        known = self._reasons.copy()  # another thread may ask, for `Client.standing`
        reasons = [f"{Address(*each)}: {why.text}" for each, why in known.items()]
        if self._service is not None and self._service.why:
            reasons.insert(0, self._service.why)
        if reasons and (unread := self.unread_variables):
            first = advice("set COORD_HOSTS and ", with_file="")
            reasons.append(
                f"this client has not read {', '.join(unread)}: if the servers need that, {first}"
                "pass no servers to connect() or shared(), or pass tls= too"
            )
        return "; ".join(reasons) or "no server has been tried yet"

    @property
    def refuse_login(self) -> bool:
        """Whether the latest answer of any server was to refuse a login."""
        return any(each.kind == "no login" for each in self._reasons.values())

    @property
    def withhold_session(self) -> bool:
        """Whether a server has accepted a connection, but not answered the request for a session.

        Its address and the TLS settings are then not to blame.
        """
        return any(each.kind == "no session" for each in self._reasons.values())

    @property
    def advice(self) -> str:
        """What to do about `why`."""
        if self.refuse_login:
            return "restore this login at the servers, or restart the program with a valid one"
        if self.withhold_session:
            return "a server or its disk may hang, so check the ensemble's status"
        return "check the addresses and that the servers run"

    async def complain(self, scope: trio.CancelScope) -> None:
        """Log why each server has failed, unless the scope is cancelled within TOLD_SECONDS."""
        with scope:
            await trio.sleep(TOLD_SECONDS)
            _log.warning(
                "no server has accepted a session for %.0f s; %s. The client keeps trying: %s",
                TOLD_SECONDS,
                self.advice,
                self.why,
            )

    def warn_once(self, message: str) -> None:
        """Log a fault of a server that retries will not cure, unless it has been logged."""
        if message not in self._logged:
            self._logged.add(message)
            _log.warning("%s", message)

    def serves(self) -> None:
        """Forget why servers have failed, because one has accepted the session."""
        self._reasons.clear()
        self.unread_variables = []

    def refuses(self, error: Exception) -> None:
        """Record why the last server that accepted a connection gave no session, or dropped it."""
        silence = isinstance(error, trio.TooSlowError)
        self._reasons[self.reached] = NO_SESSION if silence else self._reason(*self.reached, error)

    def failed(self, why: str, *, all_failed: bool = False) -> bool:
        """Count a failure of the front server, or of all; return whether the pass is over."""
        _log.debug("%s", why)
        self._rotate()
        self._failed_attempts = len(self) if all_failed else self._failed_attempts + 1
        if self._failed_attempts < len(self):
            return False
        self._failed_attempts = 0
        self._failed_passes += 1
        return True

    @property
    def have_all_failed(self) -> bool:
        """Whether each server has failed since the last connection that lasted."""
        return self._failed_passes > 0

    def worked(self) -> None:
        """Reset the backoff after losing a connection that had lasted."""
        self._failed_attempts = self._failed_passes = 0
        self._rotate()
        if self._service is not None:
            self._order.sort(key=self._service.priority)

    async def pause(self) -> None:
        """Back off, longer after each failed pass."""
        first, longest = PAUSE_SECONDS
        pause = min(longest, first * 2 ** min(max(self._failed_passes - 1, 0), 10))
        await trio.sleep(pause * random.uniform(0.5, 1))

    def _rotate(self) -> None:
        self._order = self._order[1:] + self._order[:1]

    def _reason(self, host: str, port: int, error: Exception) -> Reason:
        """Return why a server failed. A TLS error is also logged once: retries will not cure it."""
        cause: BaseException = error.__cause__ or error
        while isinstance(cause, BaseExceptionGroup):  # one for each address of the host
            cause = cause.exceptions[0]
        text = str(cause) or type(cause).__name__
        if isinstance(cause, ssl.SSLError):
            text = reason_of(cause, "this client")
        elif isinstance(cause, ConnectionRefusedError):  # Windows has no text for its number
            text = "Connection refused"
        elif isinstance(cause, OSError) and cause.errno:  # below 0: a resolver's error
            text = os.strerror(cause.errno) if 0 < cause.errno < WINSOCK else cause.strerror or text
        if isinstance(cause, ssl.SSLError):
            self.warn_once(f"{Address(host, port)}: {text}")
        return Reason("no login" if isinstance(error, LoginRefused) else "error", text)
