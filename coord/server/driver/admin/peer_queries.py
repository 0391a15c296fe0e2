"""Asks the other replicas for their figures and their clients, when the web console needs them.

It sends four-letter words to their client addresses, over TLS if this replica takes clients only
over TLS. A row is one replica's figures, from `tell`: coord's extended `mntr`.
"""

import math
import re
import ssl
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import trio

from coord.base.wire.address import Address, certified_name
from coord.core.consensus.configuration import EnsembleMember
from coord.core.console.clients import Whereabouts
from coord.core.console.ensemble import OtherReplicas
from coord.core.console.scans import NAMES_AT_ONCE
from coord.core.replica.replica import Replica
from coord.core.status.report import Report, failure, report_in
from coord.server.driver.net.sockets import DialFailure, UnknownNameError, dial

ROWS_FRESH_S: Final = 0.8
CLIENTS_FRESH_S: Final = 1.8
"""All open pages share an answer for this long. They fetch rows every 1 s, clients every 2 s."""
CLIENTS_PER_S: Final = 600
CLIENTS_FRESH_S_MAX: Final = 10.0
"""A long list of clients is kept longer, because both replicas spend time on each client."""
ANSWER_WITHIN_S: Final = 2.0
ANSWER_BYTES_MAX: Final = 4 << 20
"""Enough for the list of 40,000 clients."""
_CONNECTION: Final = re.compile(rb" /(\S+)\[\d+\]\(queued=\d+,recved=(\d+),.*sid=0x([0-9a-f]+),")


class Neighbours:
    """Keeps `answers` fresh. Nobody is asked while nobody looks at the console."""

    def __init__(
        self, replica: Replica, context: Callable[[], ssl.SSLContext | None] = lambda: None
    ) -> None:
        """`context` gives the TLS context for the next connections; None: no TLS."""
        self._replica = replica
        self._context = context
        self.answers = OtherReplicas()
        self._rows_lock, self._clients_lock = trio.Lock(), trio.Lock()
        self._rows_until = self._clients_until = -math.inf

    async def ask_for_rows(self) -> None:
        """Get the figures of each replica, unless they are fresh."""
        async with self._rows_lock:
            if trio.current_time() >= self._rows_until:
                committed = self._replica.node.commit_index
                self.answers.rows = await self._ask_all(self._row)
                self.answers.committed = committed
                self._rows_until = trio.current_time() + ROWS_FRESH_S

    async def ask_for_clients(self) -> None:
        """Get the connections of each replica, unless they are fresh."""
        async with self._clients_lock:
            if trio.current_time() >= self._clients_until:
                lists = await self._ask_all(self._clients)
                clients: dict[int, Whereabouts] = {}
                for each in lists.values():
                    clients |= each or {}
                others = self._replica.node.membership.others
                self.answers.clients = clients
                self.answers.unlisted = [each for each in others if lists.get(each) is None]
                fresh_s = min(len(clients) // CLIENTS_PER_S, CLIENTS_FRESH_S_MAX)
                self._clients_until = trio.current_time() + max(fresh_s, CLIENTS_FRESH_S)

    async def _ask_all[T](self, ask: Callable[[EnsembleMember], Awaitable[T]]) -> dict[int, T]:
        answers: dict[int, T] = {}

        async def note(member: EnsembleMember) -> None:
            answers[member.id] = await ask(member)

        async with trio.open_nursery() as nursery:
            for member in self.members():
                nursery.start_soon(note, member)
        return answers

    def members(self) -> list[EnsembleMember]:
        """Return the other replicas that have a client address."""
        configuration = self._replica.node.configuration
        members = () if configuration is None else configuration.members
        return [each for each in members if each.id != self._replica.id and each.client_address]

    async def dial(self, member: EnsembleMember) -> trio.abc.Stream:
        """Connect to a replica's client port; raises ConnectionError."""
        try:
            return await _connected(member, self._context())
        except ConnectionRefusedError:
            raise
        except (OSError, ValueError, UnknownNameError) as error:
            raise ConnectionError(str(error)) from None

    async def _row(self, member: EnsembleMember) -> Report:
        try:
            row = report_in((await self._ask(member, b"tell")).decode(errors="replace"))
        except ConnectionError as error:
            row = failure(str(error), error)
        else:
            if row.replica != member.id:
                row = failure("another server answers there; check the replica's `client` address")
        return row.without_asker().at(member.client_address)

    async def _clients(self, member: EnsembleMember) -> dict[int, Whereabouts] | None:
        try:
            answer = await self._ask(member, b"cons")
        except ConnectionError:
            return None
        if answer != b"\n" and not answer.endswith(b")\n\n"):
            return None  # the replica does not serve, does not allow `cons`, or cut the list off
        clients = {}
        for place, found in enumerate(_CONNECTION.finditer(answer), 1):
            address = found[1].decode(errors="replace")
            clients[int(found[3], 16)] = Whereabouts(member.id, address, int(found[2]))
            if place % NAMES_AT_ONCE == 0:
                await trio.lowlevel.checkpoint()
        return clients

    async def _ask(self, member: EnsembleMember, word: bytes) -> bytes:
        """Return the answer to a word, b"" after a reset; raises ConnectionError."""
        answer = bytearray()
        with trio.move_on_after(ANSWER_WITHIN_S):
            stream = await self.dial(member)
            async with stream:
                with suppress(trio.BrokenResourceError):
                    await stream.send_all(word + b"\n")
                    while len(answer) < ANSWER_BYTES_MAX and (piece := await stream.receive_some()):
                        answer += piece
            return bytes(answer)
        raise ConnectionError(
            f"no answer within {ANSWER_WITHIN_S:g} s; check that replica's process and the network"
        )


async def _connected(member: EnsembleMember, context: ssl.SSLContext | None) -> trio.abc.Stream:
    """Connect as a client does. A replica's certificate names the host of its peer address."""
    sock = await dial(Address.parse(member.client_address))
    if isinstance(sock, DialFailure):
        kind = ConnectionRefusedError if sock is DialFailure.PORT_CLOSED else ConnectionError
        raise kind(
            "connection refused, or no route; check that the replica runs, and that this host can"
            " reach its client port"
        )
    stream = trio.SocketStream(trio.socket.from_stdlib_socket(sock))
    if context is None:
        return stream
    host = certified_name(Address.parse(member.peer_address).host)
    return trio.SSLStream(stream, context, server_hostname=host, https_compatible=True)
