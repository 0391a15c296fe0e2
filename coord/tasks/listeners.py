"""Accepts clients and peers, and keeps a link to every other member.

A peer port can accept plain and TLS links at once, because a frame and a handshake begin with
different bytes. Of two replicas, the one with the higher id dials; the other dials too if no link
arrives. The ensemble's configuration says whom to dial, or the file until there is one. A replica
may have moved, so its addresses from both are tried.

A link falls silent (`coord.replica.silence`) if it is dead, but also if the peer is paused. A probe
tells the two apart: it is a new connection that the peer closes without a Hello. If the peer
answers the probe and the link stays silent, the link is closed and dialled again.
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
from coord.credentials import names_host, renewed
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
    limit_silence,
    limit_unsent,
    listen,
)
from coord.tasks.tls import HandshakeError, Handshakes, MuteError, Stream, TlsSocket, speaks_tls
from coord.wire.address import Address, certified_name
from coord.wire.records import Id

ACCEPT_AT_ONCE: Final = 100
"""Connections accepted in one round, so that a storm of them does not starve other work."""
NO_DESCRIPTORS: Final = frozenset({errno.EMFILE, errno.ENFILE})
SCARCE: Final = NO_DESCRIPTORS | {errno.ENOSPC, errno.ENOMEM, errno.ENOBUFS}
"""The errors of an exhausted resource. Any other error means that the caller has gone."""
DIAL_AGAIN_S: Final = 0.1
"""The pause between dials. It is short, so a restarted replica is found before it is missed."""
SILENCE_MIN_MS: Final = 10_000
"""A link survives this much silence, or twice `election_ms` if that is longer. The peer may only be
paused or wait for its disk, and a new link would resend all that is in flight."""
HELLO_S: Final = 10.0
"""An accepted link is closed if no Hello arrives within this time."""
PROBE_S: Final = 1.5
"""A probe's timeout. It is below DIAL_TIMEOUT_S, whose expiry would look like an answer."""
DIAL_BACK_S: Final = 1.0
"""The pause between dials to a replica that should dial itself, but may not know the address."""
REFUSED_PAUSE_S: Final = 1.0
"""The pause after a bad certificate or an unknown name, which nobody fixes at once."""
MUTE: Final = (
    "the connection is accepted, but no replica answers: the replica is paused or still starting,"
    " or a proxy in front of it does not reach it"
)
LOOK_AGAIN_S: Final = 0.2
SUBJECT_LENGTH_MAX: Final = 1024
"""A longer certificate subject gives no identity, because it would travel with each write."""


class Listener:
    """A listening socket. It hands each accepted socket to `admit`."""

    def __init__(
        self,
        poller: Poller,
        sock: socket.socket,
        admit: Callable[[socket.socket, str], None],
        complain: Callable[[str], None],
        descriptors_max: int = sys.maxsize,
    ) -> None:
        """Callers are refused while this process has `descriptors_max` descriptors open."""
        self._poller = poller
        self._socket = sock
        self._admit = admit
        self._complain = complain
        self._descriptors_max = descriptors_max
        self._spare = _open_spare()
        poller.add(sock.fileno(), self)

    def ready(self, _events: int) -> None:
        """Accept the waiting callers."""
        for _ in range(ACCEPT_AT_ONCE):
            try:
                accepted, address = self._socket.accept()
            except OSError as error:
                self._note(error)
                if error.errno not in NO_DESCRIPTORS:
                    return  # nobody else is waiting
                self._turn_away()
                continue
            try:
                self._let_in(accepted, _text(address))
            except OSError as error:
                self._note(error)
                accepted.close()  # the caller has gone, or the kernel can watch no more sockets

    def _let_in(self, accepted: socket.socket, address: str) -> None:
        if accepted.fileno() >= self._descriptors_max:  # the kernel assigns the lowest free number
            raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
        accepted.settimeout(0)
        accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._admit(accepted, address)

    def _note(self, error: OSError) -> None:
        if error.errno in SCARCE:
            self._complain(
                f"connections are refused because of a limit of this host: {error.strerror}"
            )

    def _turn_away(self) -> None:
        """Accept and close a caller with the spare descriptor, or epoll reports it for ever."""
        os.close(self._spare)
        with contextlib.suppress(OSError):
            self._socket.accept()[0].close()
        self._spare = _open_spare()

    def flush(self) -> None:
        """Do nothing: a listener has no output."""

    def close(self) -> None:
        """Stop listening."""
        self._poller.remove(self._socket.fileno())
        self._socket.close()
        os.close(self._spare)


def _open_spare() -> int:
    return os.open(os.devnull, os.O_RDONLY)


def _text(address: tuple[Any, ...]) -> str:
    host, port = address[:2]
    if host.startswith("::ffff:") and "." in host:
        host = host[7:]  # an IPv4 caller at a dual-stack listener
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


class Listeners:
    """A replica's listening sockets, their TLS handshakes, and a dialling task for each peer."""

    def __init__(
        self,
        config: Config,
        poller: Poller,
        replica: Replica,
        warn: Callable[[str], None],
        nursery: trio.Nursery,
        silence_min_ms: int = SILENCE_MIN_MS,
    ) -> None:
        """Begin to listen and to dial; raises CredentialError or ListenError."""
        self._replica = replica
        self._silence_ms = max(silence_min_ms, 2 * config.election_ms)
        self._config = config
        self._poller = poller
        self._warn = warn
        self._complain = Complaints(warn).say
        self._contexts = None if config.tls is None else renewed(config.tls)
        # Separate, so that clients with unfinished handshakes cannot keep peers out.
        self._client_handshakes, self._peer_handshakes = Handshakes(), Handshakes()
        self._nursery = nursery
        self._dialing: dict[int, trio.CancelScope] = {}
        self._hears_peers = False
        for key, place in config.places.items():
            if key in ("client", "client_address", "tls_client_address"):
                admit = self._admit_tls_client if key.startswith("tls") else self._admit_client
                for sock in listen(key, place):
                    Listener(poller, sock, admit, self._complain, client_descriptors())
        if not config.is_alone:
            self._listen_to_peers()
        self.follow_members()
        nursery.start_soon(self._check_own_name)

    def _listen_to_peers(self) -> None:
        admit = self._admit_tls_peer if self._config.has_tls_peers else self._admit_peer
        for sock in listen(*self._config.peer_place):
            Listener(self._poller, sock, admit, self._complain)
        self._hears_peers = True

    def follow_members(self) -> float:
        """Start a dialling task for each new member, and cancel those of former ones; a chore."""
        others, dialing = set(self._replica.node.others), self._dialing
        if others and not self._hears_peers:
            try:
                self._listen_to_peers()
            except ListenError as error:
                self._complain(str(error))
        for other in dialing.keys() - others:
            dialing.pop(other).cancel()
            self._replica.links.mute.discard(other)
        for other in others - dialing.keys():
            dialing[other] = trio.CancelScope()
            self._nursery.start_soon(self._keep_link, other, dialing[other])
        return LOOK_AGAIN_S

    def _places(self, other: int) -> list[Address]:
        """Return a replica's addresses, from the file and from the ensemble's configuration."""
        found = [item.peer for item in self._config.replicas if item.id == other]
        configuration = self._replica.node.configuration
        member = configuration.member(other) if configuration is not None else None
        if member is not None:
            with contextlib.suppress(ValueError):  # an older release accepted any text
                found.append(Address.parse(member.peer_address))
        return list(dict.fromkeys(found))

    async def _check_own_name(self) -> None:
        """Warn if this replica's name resolves to loopback here, where no peer can reach it."""
        name = self._config.places.get("peer")
        others = [other.peer for other in self._config.replicas if other.id != self._config.id]
        if name is not None and name.ip is None and await is_hidden(name, others):
            self._warn(
                f"peer: on this host, {name.host} resolves only to loopback, which no other replica"
                f' can reach: fix the hosts file, or set peer_address = "0.0.0.0:{name.port}"'
            )

    async def _contained(
        self,
        shake_hands: Callable[[socket.socket, str], Awaitable[None]],
        sock: socket.socket,
        address: str,
    ) -> None:
        """Run one handshake. An error in it closes only this connection."""
        try:
            await shake_hands(sock, address)
        except (OSError, *OWN_FAULTS) as error:
            sock.close()
            self._complain(f"could not accept {_host(address)}: {described(error)}")

    # ------------------------------------------------------------------------------- clients

    def _admit_client(self, sock: Stream, address: str) -> None:
        ClientSocket(self._poller, self._replica.clients, sock, address)

    def _admit_tls_client(self, sock: socket.socket, address: str) -> None:
        self._nursery.start_soon(self._contained, self._shake_hands_with_client, sock, address)

    async def _shake_hands_with_client(self, sock: socket.socket, address: str) -> None:
        assert self._contexts is not None
        context = self._contexts.newest.client_listener
        try:
            tls = await self._client_handshakes.accept(sock, context)
        except HandshakeError as error:
            self._replica.clients.refusal_log.count += 1
            self._complain(f"refused a client at {_host(address)}: {error}")
            return
        named = [subject for subject in tls.subjects if len(subject) <= SUBJECT_LENGTH_MAX]
        shown = tuple(Id("x509", subject) for subject in named)
        ClientSocket(self._poller, self._replica.clients, tls, address, shown)

    def client_context(self) -> ssl.SSLContext | None:
        """Return the TLS context for the client ports of other replicas; None: they are plain.

        This assumes that they are configured like this replica.
        """
        config = self._config
        if config.listen is not None or not config.has_tls_peers or self._contexts is None:
            return None
        return self._contexts.newest.peer_dialer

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
        self._nursery.start_soon(self._contained, self._shake_hands_with_peer, sock, address)

    async def _shake_hands_with_peer(self, sock: socket.socket, address: str) -> None:
        assert self._contexts is not None
        context = self._contexts.newest.peer_listener
        stream: Stream = sock
        try:
            if not self._config.takes_plain_peers or await speaks_tls(sock):
                stream = await self._peer_handshakes.accept(sock, context)
        except HandshakeError as error:
            self._complain(f"refused a link from {_host(address)}: {error}")
        else:
            self._admit_peer(stream, address)

    async def _keep_link(self, other: int, scope: trio.CancelScope) -> None:
        """Dial a replica, wait until the link is lost, and dial again."""
        links = self._replica.links
        pause_s = DIAL_BACK_S if other > self._config.id else DIAL_AGAIN_S
        with scope:
            if other > self._config.id:
                await trio.sleep(DIAL_BACK_S)
            while True:
                has_fault = await self._dial_all(other)
                if link := links.ready.get(other):
                    await _socket_of(link).closed.wait()
                    # After a silence, the peer may not know that the link is gone, so dial soon.
                    await trio.sleep(min(pause_s, 3 * DIAL_AGAIN_S) if link.is_silent else pause_s)
                elif other in links.mute:  # Hellos would pile up at a paused replica
                    await self._probe_until(other, lambda: other in links.ready)
                else:
                    await trio.sleep(REFUSED_PAUSE_S if has_fault else pause_s)

    async def _dial_all(self, other: int) -> bool:
        """Dial a replica's addresses until one gives a link. Return whether any had a fault."""
        links, faults = self._replica.links, set[str]()
        for place in self._places(other):
            if other in links.ready:
                names.learn(place.host)  # this side may have to dial next time
            elif fault := await self._link_once(other, place):
                faults.add(fault)
                if fault != MUTE or other in links.mute:  # a starting replica is mute once
                    self._complain(f"no link to replica {other} at {place}: {fault}")
        if MUTE in faults and other not in links.ready:
            links.mute.add(other)
        else:
            links.mute.discard(other)
        return bool(faults)

    async def _link_once(self, other: int, place: Address) -> str:
        """Dial, and wait for the Hello or the end of the link. Return the fault, or ""."""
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
            return f"a limit of this host is reached: {error.strerror}"
        finally:
            self._poller.flush_all()
        with trio.move_on_after(max(DIAL_BACK_S, self._config.election_ms / 1000)):
            await transport.closed.wait()
            return stream.fault if isinstance(stream, TlsSocket) else ""
        if link.ready:
            return ""
        self._close(link)
        return MUTE

    def _fell_silent(self, link: Link) -> None:
        self._nursery.start_soon(self._close_if_dead, link)

    async def _close_if_dead(self, link: Link) -> None:
        """Close a silent link once its peer answers a probe, or after a long silence."""
        closed, since_ms = _socket_of(link).closed, link.quiet_since_ms

        def is_over() -> bool:
            return closed.is_set() or not link.is_silent or link.quiet_since_ms != since_ms

        await self._probe_until(link.peer, is_over)
        await trio.sleep(DIAL_AGAIN_S)  # a peer that just resumed answers on the link, too
        if not is_over():
            self._close(link)

    async def _probe_until(self, other: int, is_over: Callable[[], bool]) -> None:
        """Probe a replica until it answers, `is_over()` holds, or the silence limit passes."""
        with trio.move_on_after(self._silence_ms / 1000):
            while not is_over():
                for place in self._places(other):
                    with trio.move_on_after(PROBE_S):
                        if await self._probe(place):
                            return
                await trio.sleep(DIAL_AGAIN_S)

    async def _probe(self, place: Address) -> bool:
        """Wait for any reaction from an address. Return False if nobody listens there."""
        try:
            stream = await self._dial(place)  # with TLS, the handshake is the probe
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
        """Connect; None if nobody answers. Raises HandshakeError or UnknownNameError."""
        sock = await connect(place)
        if sock is None or self._config.dials_in_clear:
            return sock
        assert self._contexts is not None
        context = self._contexts.newest.peer_dialer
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
        """Allow the link, but warn: plain links are only meant for the switch to TLS."""
        key = f'tls_peers = "{self._config.tls_peers}"'
        self._complain(f"the link with replica {peer} is not encrypted, as {key} allows")
        return True

    def _names_replica(self, tls: TlsSocket, peer: int) -> bool:
        hosts = [certified_name(place.host) for place in self._places(peer)]
        return any(names_host(tls.certificate, host) for host in hosts)

    def _refused(self, link: Link, error: PeerMessageError) -> None:
        """Close a link that has sent a malformed message."""
        address = link.transport.address
        if link.ready:
            self._warn(f"replica {link.peer} at {address}: {error}")
        else:  # a stranger may repeat this at will
            self._complain(f"refused a link from {_host(address)}: it is not a replica")
        link.transport.close()


def _socket_of(link: Link) -> PeerSocket:
    assert isinstance(link.transport, PeerSocket)
    return link.transport


def _host(address: str) -> str:
    """Drop the port, which differs for each connection."""
    return address.rpartition(":")[0]
