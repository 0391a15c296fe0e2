"""Where a replica is reached, and reaches others: its listening sockets, and who comes in where.

Clients come in plain, over TLS, or both; the other replicas plain, or over TLS with certificates on
both sides, or both while an ensemble goes from one to the other: a frame begins with another byte
than a handshake. Of two replicas the one with the higher id dials. Whom there is to dial, the log's
configuration says, and while there is none, the file. A replica may have moved: it is looked for
where either of them has it, and if nobody comes who should, it dials itself.

A link is silent (`coord.replica.silence`) when it leads nowhere, but also when the peer is paused.
To tell the two apart a replica knocks: it opens a connection that the peer ends without a Hello. A
peer that answers the knock runs, so a link that is still silent then is closed and dialled anew.
"""

import contextlib
import errno
import os
import socket
import ssl
import sys
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

import trio

from coord import names
from coord.config import Config
from coord.credentials import Credentials, names_host
from coord.replica.links import Link
from coord.replica.messages import PeerMessageError
from coord.replica.replica import Replica
from coord.tasks.client_connections import ClientSocket
from coord.tasks.faults import OWN_FAULTS, Complaints, described
from coord.tasks.peer_links import NO_FRAME, PeerSocket
from coord.tasks.poller import Poller
from coord.tasks.resources import client_descriptors
from coord.tasks.sockets import (
    DIAL_TIMEOUT_S,
    ListenError,
    UnknownNameError,
    connect,
    is_hidden,
    listen,
)
from coord.tasks.tcp import limit_silence, limit_unsent
from coord.tasks.tls import HandshakeError, Handshakes, MuteError, Stream, TlsSocket, speaks_tls
from coord.wire.address import Address, certified_name
from coord.wire.records import Id

ACCEPT_AT_ONCE: Final = 100
"""Connections taken from a listener in one go, so that a storm does not starve the others."""
NO_DESCRIPTORS: Final = frozenset({errno.EMFILE, errno.ENFILE})
SCARCE: Final = NO_DESCRIPTORS | {errno.ENOSPC, errno.ENOMEM, errno.ENOBUFS}
"""What the system says when it has no more of something: other errors are those of who has gone."""
DIAL_AGAIN_S: Final = 0.1
"""Pause between attempts to reach a replica: a restarted one is found before it is missed."""
SILENCE_MIN_MS: Final = 10_000
"""A link is kept through so long a silence, as that of a process that is stopped or waits for its
disk: what is under way on it would be sent again. Twice as long as followers wait, where that is
longer."""
HELLO_S: Final = 10.0
"""Who has opened a link and not said who it is by then is cut, as a client that does not greet."""
KNOCK_S: Final = 1.5
"""How long a knock may take; less than DIAL_TIMEOUT_S, which would look like an answer."""
MISSED_S: Final = 1.0
"""Pause between attempts to reach a replica that is to dial: it may not know where."""
REFUSED_PAUSE_S: Final = 1.0
"""Pause after an attempt that a certificate or a name has ended: they are not mended at once."""
MUTE: Final = (
    "the connection is accepted, but no replica answers: the replica is paused or still starting,"
    " or a proxy before it does not reach it"
)
LOOK_AGAIN_S: Final = 0.2
"""Between two looks at who belongs to the ensemble."""
SUBJECT_LENGTH_MAX: Final = 1024
"""A longer subject of a certificate is no identity: it would travel with each write."""


class Listener:
    """A listening socket; every accepted one is handed to `admit`."""

    def __init__(
        self,
        poller: Poller,
        sock: socket.socket,
        admit: Callable[[socket.socket, str], None],
        complain: Callable[[str], None],
        descriptors_max: int = sys.maxsize,
    ) -> None:
        """`complain` takes a line for the operator, as often as there is a reason.

        Who comes when this process has `descriptors_max` open, or more, is turned away.
        """
        self._poller = poller
        self._socket = sock
        self._admit = admit
        self._complain = complain
        self._descriptors_max = descriptors_max
        self._spare = _open_spare()
        poller.add(sock.fileno(), self)

    def ready(self, _events: int) -> None:
        """Somebody has connected."""
        for _ in range(ACCEPT_AT_ONCE):
            try:
                accepted, address = self._socket.accept()
            except OSError as error:
                self._note(error)
                if error.errno not in NO_DESCRIPTORS:
                    return  # nobody waits any more
                self._turn_away()
                continue
            try:
                self._let_in(accepted, _text(address))
            except OSError as error:
                self._note(error)
                accepted.close()  # it is gone already, or the kernel can watch no more sockets

    def _let_in(self, accepted: socket.socket, address: str) -> None:
        if accepted.fileno() >= self._descriptors_max:  # each gets the lowest number that is free
            raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
        accepted.settimeout(0)
        accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._admit(accepted, address)

    def _note(self, error: OSError) -> None:
        if error.errno in SCARCE:
            self._complain(
                f"connections are turned away, for this host sets a limit: {error.strerror}"
            )

    def _turn_away(self) -> None:
        """No descriptor is left: close one that waits, or the epoll would report it for ever."""
        os.close(self._spare)
        try:
            self._socket.accept()[0].close()
        except OSError:
            pass
        finally:
            self._spare = _open_spare()

    def flush(self) -> None:
        """A listener sends nothing."""

    def close(self) -> None:
        """Accept nobody any more."""
        self._poller.remove(self._socket.fileno())
        self._socket.close()
        os.close(self._spare)


def _open_spare() -> int:
    """A descriptor to give back when there are no others."""
    return os.open(os.devnull, os.O_RDONLY)


def _text(address: tuple[Any, ...]) -> str:
    """Return "host:port", whatever else a family has in its addresses."""
    host, port = address[:2]
    if host.startswith("::ffff:") and "." in host:
        host = host[7:]  # IPv4 that has come to a listener for both
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


class Listeners:
    """All that one replica listens at."""

    def __init__(
        self,
        config: Config,
        poller: Poller,
        replica: Replica,
        warn: Callable[[str], None],
        silence_min_ms: int = SILENCE_MIN_MS,
    ) -> None:
        """Raises CredentialError."""
        self._replica = replica
        self._silence_ms = max(silence_min_ms, 2 * config.election_ms)
        self._config = config
        self._poller = poller
        self._warn = warn
        self._complaints = Complaints(warn)
        self._credentials = None if config.tls is None else Credentials(config.tls)
        # Apart: clients that begin many and finish none keep no replica from the others.
        self._client_handshakes, self._peer_handshakes = Handshakes(), Handshakes()
        self._nursery: trio.Nursery
        self._dialing: dict[int, trio.CancelScope] = {}
        """Ends the task that keeps the link to each member."""
        self._hears_peers = False

    def open(self) -> None:
        """Listen; raises ListenError. Nobody is admitted before `begin`."""
        admitting: dict[str, Callable[[socket.socket, str], None]] = {
            "client": self._admit_client,
            "client_address": self._admit_client,
            "tls_client_address": self._admit_tls_client,
        }
        places = self._config.places
        for key, admit in admitting.items():
            if key in places:
                for sock in listen(key, places[key]):
                    limit = client_descriptors()
                    Listener(self._poller, sock, admit, self._complaints.say, limit)
        if not self._config.is_alone:
            self._listen_to_peers()

    def _listen_to_peers(self) -> None:
        """Listen to the other replicas; raises ListenError. Who is alone has no need to."""
        admit = self._admit_tls_peer if self._config.has_tls_peers else self._admit_peer
        for sock in listen(*self._config.peer_place):
            Listener(self._poller, sock, admit, self._complaints.say)
        self._hears_peers = True

    def begin(self, nursery: trio.Nursery) -> None:
        """Dial, and admit who comes, with tasks of this nursery."""
        self._nursery = nursery
        self.follow_members()
        nursery.start_soon(self._doubt_own_name)

    def follow_members(self) -> float:
        """Keep a link to each member, as long as it is one; a chore."""
        others, dialing = set(self._replica.node.others), self._dialing
        if others and not self._hears_peers:
            try:
                self._listen_to_peers()
            except ListenError as error:
                self._complaints.say(str(error))
        for other in dialing.keys() - others:
            dialing.pop(other).cancel()
        for other in others - dialing.keys():
            dialing[other] = trio.CancelScope()
            self._nursery.start_soon(self._keep_link, other, dialing[other])
        return LOOK_AGAIN_S

    def _places(self, other: int) -> list[Address]:
        """Where a replica may be reached: by the file, and by the log's configuration."""
        found = [item.peer for item in self._config.replicas if item.id == other]
        configuration = self._replica.node.configuration
        member = configuration.member(other) if configuration is not None else None
        if member is not None:
            with contextlib.suppress(ValueError):  # of a release that took any text
                found.append(Address.parse(member.peer_address))
        return list(dict.fromkeys(found))

    async def _doubt_own_name(self) -> None:
        """Say so where no other replica can come in by the name that they know."""
        name = self._config.places.get("peer")
        others = [other.peer for other in self._config.replicas if other.id != self._config.id]
        if name is not None and name.ip is None and await is_hidden(name, others):
            self._warn(
                f"peer: on this host, {name.host} means the host itself alone, and no other replica"
                f' gets in there: mend its hosts file, or set peer_address = "0.0.0.0:{name.port}"'
            )

    async def _alone(
        self,
        shake_hands: Callable[[socket.socket, str], Awaitable[None]],
        sock: socket.socket,
        address: str,
    ) -> None:
        """Let a connection in; what it brings up is no reason for the others to go."""
        try:
            await shake_hands(sock, address)
        except (OSError, *OWN_FAULTS) as error:
            sock.close()
            self._complaints.say(f"could not let in {_host(address)}: {described(error)}")

    # ------------------------------------------------------------------------------- clients

    def _admit_client(self, sock: Stream, address: str) -> None:
        ClientSocket(self._poller, self._replica.clients, sock, address)

    def _admit_tls_client(self, sock: socket.socket, address: str) -> None:
        self._nursery.start_soon(self._alone, self._shake_hands_with_client, sock, address)

    async def _shake_hands_with_client(self, sock: socket.socket, address: str) -> None:
        assert self._credentials is not None
        context = self._credentials.contexts.client_listener
        try:
            tls = await self._client_handshakes.accept(sock, context)
        except HandshakeError as error:
            self._replica.clients.refusal_log.count += 1
            self._complaints.say(f"refused a client at {_host(address)}: {error}")
            return
        named = [subject for subject in tls.subjects if len(subject) <= SUBJECT_LENGTH_MAX]
        shown = tuple(Id("x509", subject) for subject in named)
        ClientSocket(self._poller, self._replica.clients, tls, address, shown)

    def client_context(self) -> ssl.SSLContext | None:
        """Return what to speak to other replicas with as their client; None: in clear.

        They are taken to have the same entrances as this one.
        """
        config = self._config
        if config.listen is not None or not config.has_tls_peers or self._credentials is None:
            return None
        return self._credentials.contexts.peer_dialer

    # ---------------------------------------------------------------------------------- peers

    def _admit_peer(self, sock: Stream, address: str) -> None:
        transport = self._peer_socket(sock, address)
        link = self._replica.links.accepted(transport, self._fell_silent)
        transport.start(link)
        self._nursery.start_soon(self._expect_hello, link, transport)

    async def _expect_hello(self, link: Link, transport: PeerSocket) -> None:
        with trio.move_on_after(HELLO_S):
            await transport.closed.wait()
        if not link.ready:
            transport.close()

    def _admit_tls_peer(self, sock: socket.socket, address: str) -> None:
        self._nursery.start_soon(self._alone, self._shake_hands_with_peer, sock, address)

    async def _shake_hands_with_peer(self, sock: socket.socket, address: str) -> None:
        assert self._credentials is not None
        context = self._credentials.contexts.peer_listener
        stream: Stream = sock
        try:
            if not self._config.takes_plain_peers or await speaks_tls(sock):
                stream = await self._peer_handshakes.accept(sock, context)
        except HandshakeError as error:
            self._complaints.say(f"refused a link from {_host(address)}: {error}")
        else:
            self._admit_peer(stream, address)

    async def _keep_link(self, other: int, scope: trio.CancelScope) -> None:
        """Keep the link to a replica: dial, wait until it is lost, dial again."""
        links = self._replica.links
        pause_s = MISSED_S if other > self._config.id else DIAL_AGAIN_S
        with scope:
            if other > self._config.id:
                await trio.sleep(MISSED_S)
            while True:
                has_fault = await self._seek(other)
                if link := links.ready.get(other):
                    await _socket_of(link).closed.wait()
                    # After a silence the peer may not know of it; else it is the first to dial.
                    await trio.sleep(min(pause_s, 3 * DIAL_AGAIN_S) if link.is_silent else pause_s)
                elif other in links.mute:  # Hellos would pile up at a replica that is paused
                    await self._knock_until(other, lambda: other in links.ready)
                else:
                    await trio.sleep(REFUSED_PAUSE_S if has_fault else pause_s)

    async def _seek(self, other: int) -> bool:
        """Dial each place of a replica until there is a link; whether a fault was met."""
        links, faults = self._replica.links, set[str]()
        for place in self._places(other):
            if other in links.ready:
                names.learn(place.host)  # this side may have to dial the next link
            elif fault := await self._link_once(other, place):
                faults.add(fault)
                if fault != MUTE or other in links.mute:  # once is usual for one that starts
                    self._complaints.say(f"no link to replica {other} at {place}: {fault}")
        if MUTE in faults and other not in links.ready:
            links.mute.add(other)
        else:
            links.mute.discard(other)
        return bool(faults)

    async def _link_once(self, other: int, place: Address) -> str:
        """Dial, and wait until the link is lost or has been greeted; what went wrong, or ""."""
        try:
            stream = await self._dial(place)
        except (HandshakeError, UnknownNameError) as error:
            return MUTE if isinstance(error, MuteError) else str(error)
        if stream is None:
            return ""
        transport = self._peer_socket(stream, str(place))
        link = self._replica.links.dialed(transport, other, self._fell_silent)
        try:
            transport.start(link)
        except OSError as error:  # the kernel can watch no more sockets
            transport.close()
            return f"this host sets a limit: {error.strerror}"
        finally:
            self._poller.flush_all()
        with trio.move_on_after(max(MISSED_S, self._config.election_ms / 1000)):
            await transport.closed.wait()
            return stream.fault if isinstance(stream, TlsSocket) else ""
        if link.ready:
            return ""
        self._close(link)
        return MUTE

    def _fell_silent(self, link: Link) -> None:
        self._nursery.start_soon(self._close_if_dead, link)

    async def _close_if_dead(self, link: Link) -> None:
        """Close a silent link as soon as its peer is known to run, or after a long silence."""
        closed, since_ms = _socket_of(link).closed, link.quiet_since_ms

        def is_over() -> bool:
            return closed.is_set() or not link.is_silent or link.quiet_since_ms != since_ms

        await self._knock_until(link.peer, is_over)
        await trio.sleep(DIAL_AGAIN_S)  # a peer that has just woken up answers on the link, too
        if not is_over():
            self._close(link)

    async def _knock_until(self, other: int, is_over: Callable[[], bool]) -> None:
        """Return when a replica has answered a knock, that is of no more use, or time is up."""
        with trio.move_on_after(self._silence_ms / 1000):
            while not is_over():
                for place in self._places(other):
                    with trio.move_on_after(KNOCK_S):
                        if await self._knock(place):
                            return
                await trio.sleep(DIAL_AGAIN_S)

    async def _knock(self, place: Address) -> bool:
        """Wait until whoever is behind an address reacts; False when nobody is there."""
        try:
            stream = await self._dial(place)  # with TLS, the handshake is the knock
        except UnknownNameError:
            return False
        except HandshakeError:
            return True
        if stream is None:
            return False
        with contextlib.closing(stream), contextlib.suppress(OSError):
            if isinstance(stream, socket.socket):
                stream.send(NO_FRAME)
                await trio.lowlevel.wait_readable(stream)
        return True

    def _close(self, link: Link) -> None:
        link.transport.close()
        self._poller.flush_all()

    async def _dial(self, place: Address) -> Stream | None:
        """Connect; None when nobody answers there. Raises HandshakeError, UnknownNameError."""
        sock = await connect(place)
        if sock is None or self._config.dials_in_clear:
            return sock
        assert self._credentials is not None
        context = self._credentials.contexts.peer_dialer
        tls = TlsSocket(sock, context, certified_name(place.host))
        return await self._peer_handshakes.shake_hands(tls, DIAL_TIMEOUT_S)

    def _peer_socket(self, stream: Stream, address: str) -> PeerSocket:
        replica = self._replica
        made = PeerSocket(
            self._poller, stream, address, replica.received, self._refused, replica.unlinked
        )
        limit_silence(stream, self._silence_ms)
        limit_unsent(stream)
        if isinstance(stream, TlsSocket):
            made.vouches_for = partial(self._names_replica, stream)
        elif self._config.has_tls_peers:
            made.vouches_for = self._allows_plain
        return made

    def _allows_plain(self, peer: int) -> bool:
        """Say so: from some day on no link is to be in clear."""
        key = f'tls_peers = "{self._config.tls_peers}"'
        self._complaints.say(f"the link with replica {peer} is in clear, as {key} allows")
        return True

    def _names_replica(self, tls: TlsSocket, peer: int) -> bool:
        hosts = [certified_name(place.host) for place in self._places(peer)]
        return any(names_host(tls.certificate, host) for host in hosts)

    def _refused(self, link: Link, error: PeerMessageError) -> None:
        """A replica, or somebody else, has sent what is no message."""
        address = link.transport.address
        if link.ready:
            self._warn(f"replica {link.peer} at {address}: {error}")
        else:  # anybody may say anything, as often as he likes
            self._complaints.say(f"refused a link from {_host(address)}: no replica speaks so")
        link.transport.close()


def _socket_of(link: Link) -> PeerSocket:
    assert isinstance(link.transport, PeerSocket)
    return link.transport


def _host(address: str) -> str:
    """The host alone: each connection comes from another port."""
    return address.rpartition(":")[0]
