"""Keeps a link (a TCP connection) to every other replica: dials, accepts, replaces dead links.

Of two replicas, the one with the higher id dials; the other dials too if no link arrives. The
ensemble's configuration says whom to dial; before the replica has one, its configuration file does.
A peer may have moved, so its addresses from both are tried. A link begins with a Hello message from
each side. A peer that accepts the connection but sends no Hello is called mute.

A link falls silent if it is dead, but also if the peer is paused. A probe tells the two apart: it
is a new connection, which only a running peer reacts to. If the peer reacts to the probe and the
link stays silent, the link is closed and dialled again.
"""

import contextlib
import socket
from collections.abc import Callable
from functools import partial
from typing import Final

import trio

from coord.base.host import dns
from coord.base.host.pem import Renewed
from coord.base.wire.address import Address, certified_name
from coord.core.replica.messages import PeerMessageError
from coord.core.replica.peers.links import Link
from coord.core.replica.replica import Replica
from coord.server.config import Config
from coord.server.config.credentials import Contexts, names_host
from coord.server.config.security_warnings import TO_SSL_QUORUM
from coord.server.driver.bug_containment import Complaints
from coord.server.driver.net.peer_links import NO_FRAME, PeerSocket
from coord.server.driver.net.poller import Poller
from coord.server.driver.net.sockets import (
    DIAL_TIMEOUT_S,
    UnknownNameError,
    connect,
    host_of,
    limit_silence,
)
from coord.server.driver.net.tls import HandshakeError, MuteError, shake_hands
from coord.server.driver.net.tls_socket import Stream, TlsSocket

DIAL_AGAIN_S: Final = 0.1
"""The pause between dials. It is short, so a restarted replica is found before it is missed."""
SILENCE_MIN_MS: Final = 10_000
"""A link survives this much silence, or twice `election_ms` if that is longer. The peer may only be
paused or wait for its disk, and a new link would resend all that is in flight."""
HELLO_S: Final = 10.0
"""An accepted link is closed if no Hello arrives within this time."""
PROBE_S: Final = 1.5
"""A probe's timeout. It is below DIAL_TIMEOUT_S, or a TLS handshake that times out would count as a
reaction."""
DIAL_BACK_S: Final = 1.0
"""The pause between dials to a higher id. That replica should dial, but may not know our
address."""
REFUSED_PAUSE_S: Final = 1.0
"""The pause after a bad certificate or an unknown name, which nobody fixes at once."""
MUTE: Final = (
    "the connection is accepted, but no replica answers: the replica is paused or still starting,"
    " or a proxy in front of it does not reach it. This replica keeps trying; if it lasts, check"
    " that replica and any proxy"
)


class Mesh:
    """A replica's links: one task dials each other member, and one probes each silent link."""

    def __init__(
        self,
        config: Config,
        poller: Poller,
        replica: Replica,
        warn: Callable[[str], None],
        nursery: trio.Nursery,
        contexts: Renewed[Contexts] | None,
    ) -> None:
        self._config = config
        self._poller = poller
        self._replica = replica
        self._warn = warn
        self._complain = Complaints(warn).say
        self._nursery = nursery
        self._contexts = contexts
        self._silence_ms = max(SILENCE_MIN_MS, 2 * config.election_ms)
        self._dialing: dict[int, trio.CancelScope] = {}

    def follow_members(self) -> None:
        """Start a dialling task for each new member, and cancel those of former ones."""
        others = set(self._replica.node.others)
        dialing = self._dialing
        for other in dialing.keys() - others:
            dialing.pop(other).cancel()
            self._replica.links.mute.discard(other)
        for other in others - dialing.keys():
            dialing[other] = trio.CancelScope()
            self._nursery.start_soon(self._keep_link, other, dialing[other])

    def admit(self, sock: Stream, address: str) -> None:
        """Make a link of an accepted socket."""
        transport = self._peer_socket(sock, address)
        link = self._replica.links.accepted(transport, self._fell_silent)
        transport.start(link)
        self._nursery.start_soon(self._expect_hello, link, transport)

    async def _expect_hello(self, link: Link, transport: PeerSocket) -> None:
        with trio.move_on_after(HELLO_S):
            await transport.closed.wait()
        if not link.ready:
            transport.close()

    def _places(self, other: int) -> list[Address]:
        """Return a replica's addresses, from the file and from the ensemble's configuration."""
        found = [item.peer for item in self._config.replicas if item.id == other]
        configuration = self._replica.node.configuration
        member = configuration.member(other) if configuration is not None else None
        if member is not None:
            with contextlib.suppress(ValueError):  # an older release accepted any text
                found.append(Address.parse(member.peer_address))
        return list(dict.fromkeys(found))

    async def _keep_link(self, other: int, scope: trio.CancelScope) -> None:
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
                elif other in links.mute:  # only probe: Hellos would pile up at a paused replica
                    await self._probe_until(other, lambda: other in links.ready)
                else:
                    await trio.sleep(REFUSED_PAUSE_S if has_fault else pause_s)

    async def _dial_all(self, other: int) -> bool:
        """Dial a replica's addresses until one gives a link. Return whether any had a fault."""
        links = self._replica.links
        faults = set[str]()
        for place in self._places(other):
            if other in links.ready:
                dns.learn(place.host)  # resolve it now, in case this side has to dial later
            elif fault := await self._link_once(other, place):
                faults.add(fault)
                if fault != MUTE or other in links.mute:  # the first time, it may just be starting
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
            return f"a limit of this host is reached: {error.strerror}; raise that limit"
        finally:
            self._poller.flush_all()
        with trio.move_on_after(max(DIAL_BACK_S, self._config.election_ms / 1000)):
            await transport.closed.wait()
            fault = stream.fault if isinstance(stream, TlsSocket) else ""
            return fault and f"{fault}; check both sides' certificates"
        if link.ready:
            return ""
        self._close(link)
        return MUTE

    def _fell_silent(self, link: Link) -> None:
        self._nursery.start_soon(self._close_if_dead, link)

    async def _close_if_dead(self, link: Link) -> None:
        """Close a silent link once its peer answers a probe, or after a long silence."""
        closed = _socket_of(link).closed
        since_ms = link.quiet_since_ms

        def is_over() -> bool:
            return closed.is_set() or not link.is_silent or link.quiet_since_ms != since_ms

        await self._probe_until(link.peer, is_over)
        await trio.sleep(DIAL_AGAIN_S)  # a peer that just resumed needs time to answer on the link
        if not is_over():
            self._close(link)

    async def _probe_until(self, other: int, is_over: Callable[[], bool]) -> None:
        """Probe a replica until it reacts, `is_over()` is true, or `_silence_ms` have passed."""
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
        return await shake_hands(tls, DIAL_TIMEOUT_S)

    def _peer_socket(self, stream: Stream, address: str) -> PeerSocket:
        replica = self._replica
        made = PeerSocket(
            self._poller, stream, address, replica.received, self._refused, replica.unlinked
        )
        limit_silence(stream, self._silence_ms)
        if isinstance(stream, TlsSocket):
            made.vouches_for = partial(self._names_replica, stream)
        elif self._config.has_tls_peers:
            made.vouches_for = self._allows_plain
        return made

    def _allows_plain(self, peer: int) -> bool:
        """Allow the link, but warn: plain links are only meant for the switch to TLS."""
        if self._config.file.is_zoo_cfg:
            why = f"as the zoo.cfg allows. To refuse such links, {TO_SSL_QUORUM}"
        else:
            why = (
                f'as tls_peers = "{self._config.tls_peers}" allows. Once all replicas use TLS,'
                " remove tls_peers from their files"
            )
        self._complain(f"the link with replica {peer} is not encrypted, {why}")
        return True

    def _names_replica(self, tls: TlsSocket, peer: int) -> bool:
        hosts = [certified_name(place.host) for place in self._places(peer)]
        common_name = self._config.tls_common_name
        return any(names_host(tls.certificate, host, common_name=common_name) for host in hosts)

    def _refused(self, link: Link, error: PeerMessageError) -> None:
        address = link.transport.address
        if link.ready:
            self._warn(
                f"replica {link.peer} at {address}: {error}. The link to that replica is closed,"
                " and is opened again by itself"
            )
        else:  # a stranger may repeat this at will, so log it only once
            self._complain(
                f"refused a link from {host_of(address)}: it is not a replica. Clients must use"
                " the client port"
            )
        link.transport.close()


def _socket_of(link: Link) -> PeerSocket:
    assert isinstance(link.transport, PeerSocket)
    return link.transport
