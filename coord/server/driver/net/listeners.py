"""Accepts clients and peers, and passes those with TLS to `Handshakes`.

A peer port can accept both plain and TLS connections, because their first bytes differ.
"""

import contextlib
import errno
import os
import socket
import ssl
import sys
from collections.abc import Callable
from functools import partial
from typing import Final

import trio

from coord.base.host.pem import Renewed
from coord.base.wire.records import Id
from coord.core.replica.replica import Replica
from coord.server.config import Config
from coord.server.config.credentials import Contexts, contexts
from coord.server.config.health_certificate import HEALTH_SUBJECT, HEALTH_WORDS
from coord.server.driver.bug_containment import OWN_FAULTS, Complaints, described
from coord.server.driver.net.client_connections import ClientSocket
from coord.server.driver.net.handshake_log import HandshakeLog
from coord.server.driver.net.handshakes import Handshakes, TlsPort
from coord.server.driver.net.mesh import Mesh
from coord.server.driver.net.poller import Handler, Poller
from coord.server.driver.net.sockets import ListenError, caller_text, host_of, is_hidden, listen
from coord.server.driver.net.tls import HandshakeError, speaks_tls
from coord.server.driver.net.tls_socket import Stream, TlsSocket
from coord.server.driver.resources import client_descriptors

ACCEPT_AT_ONCE: Final = 100
"""The most connections accepted in a row, so that a storm of them does not starve other work."""
NO_DESCRIPTORS: Final = frozenset({errno.EMFILE, errno.ENFILE})
SCARCE: Final = NO_DESCRIPTORS | {errno.ENOSPC, errno.ENOMEM, errno.ENOBUFS}
"""The errors of an exhausted resource. Any other error means that the caller has gone."""
LOOK_AGAIN_S: Final = 0.2
SUBJECT_LENGTH_MAX: Final = 1024
"""A longer certificate subject is not used as an identity: each write would have to carry it."""
CLIENT_HANDSHAKES_MAX: Final = 10_000
"""The limit on unfinished handshakes. More would not get their turn before they time out."""
PEER_HANDSHAKES_MAX: Final = 500


class Listener(Handler):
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
        self._spare = os.open(os.devnull, os.O_RDONLY)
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
            if not address:  # macOS, if an IPv6 caller has reset the connection meanwhile
                accepted.close()
                continue
            try:
                self._let_in(accepted, caller_text(address))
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
                f"connections are refused because of a limit of this host: {error.strerror}. Raise"
                " that limit (`ulimit -n` or LimitNOFILE for open files), or reduce the connections"
            )

    def _turn_away(self) -> None:
        """Free the spare descriptor to accept and close a caller, or epoll reports it for ever."""
        os.close(self._spare)
        with contextlib.suppress(OSError):
            self._socket.accept()[0].close()
        self._spare = os.open(os.devnull, os.O_RDONLY)

    def close(self) -> None:
        """Stop listening."""
        self._poller.remove(self._socket.fileno())
        self._socket.close()
        os.close(self._spare)


class Listeners:
    """A replica's client and peer ports. A client gets a `ClientSocket`; a peer goes to `Mesh`."""

    def __init__(
        self,
        config: Config,
        poller: Poller,
        replica: Replica,
        warn: Callable[[str], None],
        nursery: trio.Nursery,
    ) -> None:
        """Begin to listen and to dial; raises CredentialError or ListenError."""
        self._config = config
        self._poller = poller
        self._replica = replica
        self._complain = Complaints(warn).say
        tls = config.tls
        # `Reporter` logs it if renewed certificates are unusable, so that is ignored here.
        self._contexts = Renewed(tls.paths, partial(contexts, tls), lambda _: None) if tls else None
        self._handshake_log = HandshakeLog(warn)
        self._nursery = nursery
        self._mesh = Mesh(config, poller, replica, warn, nursery, self._contexts)
        self._for_peers: list[Listener] = []
        self._peer_handshakes = Handshakes(poller, nursery, self._peer_port())
        with_tls = Handshakes(poller, nursery, self._client_port()).accept
        for key, place in config.places.items():
            if key in ("client", "client_address", "tls_client_address"):
                admit = with_tls if key.startswith("tls") else self._admit_client
                for sock in listen(key, place):
                    Listener(poller, sock, admit, self._complain, client_descriptors())
        if not config.is_alone:
            self._listen_to_peers()
        self.follow_members()
        nursery.start_soon(self._check_own_name, warn)

    def _listen_to_peers(self) -> None:
        admit = self._accept_peer if self._config.has_tls_peers else self._mesh.admit
        for sock in listen(*self._config.peer_place):
            self._for_peers.append(Listener(self._poller, sock, admit, self._complain))

    def follow_members(self) -> float:
        """Keep the peer port open while there may be other members, and dial them. Periodic."""
        node = self._replica.node
        may_have_others = node.others or node.is_untried or not node.membership.is_voter
        if self._config.is_alone and not may_have_others:
            while self._for_peers:
                self._for_peers.pop().close()
        elif not self._for_peers:
            try:
                self._listen_to_peers()
            except ListenError as error:
                self._complain(str(error))
        self._mesh.follow_members()
        self._handshake_log.summarise()
        return LOOK_AGAIN_S

    async def _check_own_name(self, warn: Callable[[str], None]) -> None:
        name = self._config.places.get("peer")
        others = [other.peer for other in self._config.replicas if other.id != self._config.id]
        if name is not None and name.ip is None and await is_hidden(name, others):
            warn(
                f"peer: on this host, {name.host} resolves only to loopback, which no other replica"
                " or client can reach: write this host's real address for that name in /etc/hosts,"
                " and restart the replica and any gateway"
            )

    def _newest_contexts(self) -> Contexts:
        assert self._contexts is not None
        return self._contexts.newest

    def _client_port(self) -> TlsPort:
        return TlsPort(
            context=lambda: self._newest_contexts().client_listener,
            admit=self._admit_tls_client,
            refused=self._note_refused_client,
            callers_max=CLIENT_HANDSHAKES_MAX,
        )

    def _peer_port(self) -> TlsPort:
        return TlsPort(
            context=lambda: self._newest_contexts().peer_listener,
            admit=self._mesh.admit,
            refused=self._note_refused_peer,
            callers_max=PEER_HANDSHAKES_MAX,
        )

    def _admit_client(self, sock: Stream, address: str, shown: tuple[Id, ...] = ()) -> None:
        ClientSocket(self._poller, self._replica.clients, sock, address, shown)

    def _admit_tls_client(self, tls: TlsSocket, address: str) -> None:
        named = [subject for subject in tls.subjects if len(subject) <= SUBJECT_LENGTH_MAX]
        if HEALTH_SUBJECT in named:
            check = ClientSocket(self._poller, self._replica.clients, tls, address)
            check.only_words = HEALTH_WORDS
        else:
            self._admit_client(tls, address, tuple(Id("x509", subject) for subject in named))

    def _note_refused_client(self, address: str, reason: str) -> None:
        self._replica.clients.refusal_log.count += 1
        self._handshake_log.note(host_of(address), reason)

    def _accept_peer(self, sock: socket.socket, address: str) -> None:
        if self._config.takes_plain_peers:
            self._nursery.start_soon(self._accept_plain_or_tls_peer, sock, address)
        else:
            self._peer_handshakes.accept(sock, address)

    async def _accept_plain_or_tls_peer(self, sock: socket.socket, address: str) -> None:
        try:
            if await speaks_tls(sock):
                self._peer_handshakes.accept(sock, address)
            else:
                self._mesh.admit(sock, address)
        except HandshakeError as error:
            self._note_refused_peer(address, str(error))
        except (OSError, *OWN_FAULTS) as error:
            sock.close()
            self._complain(f"could not accept {host_of(address)}: {described(error)}")

    def _note_refused_peer(self, address: str, reason: str) -> None:
        self._complain(f"refused a link from {host_of(address)}: {reason}")

    def client_context(self) -> ssl.SSLContext | None:
        """Return the TLS context for the client ports of other replicas; None: they are plain.

        This assumes that they are configured like this replica.
        """
        config = self._config
        if config.listen is not None or not config.has_tls_peers or self._contexts is None:
            return None
        return self._contexts.newest.peer_dialer
