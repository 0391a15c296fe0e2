"""Asks the other replicas how they are, as long as somebody looks at the console.

They are asked as monitoring asks them, by a four-letter word at their client addresses: over TLS
where this replica has no other entrance either. One that does not answer is shown as the leader
sees it.
"""

import ssl
from collections.abc import Callable, Mapping
from typing import Final

import trio

from coord.consensus.configuration import EnsembleMember
from coord.console.ensemble import LAG, Figures
from coord.replica.replica import Replica
from coord.tasks.sockets import UnknownNameError, connect
from coord.wire.address import Address, certified_name

ASK_EVERY_S: Final = 1.0
WANTED_FOR_S: Final = 5.0
"""So long after the last look they are asked on."""
ANSWER_WITHIN_S: Final = 1.0
ANSWER_BYTES_MAX: Final = 64 << 10


class Neighbours:
    """What the others said last."""

    def __init__(
        self, replica: Replica, context: Callable[[], ssl.SSLContext | None] = lambda: None
    ) -> None:
        """`context` gives what the next connections are encrypted with; None: nothing is."""
        self._replica = replica
        self._context = context
        self._told: dict[int, Figures] = {}
        self._wanted = trio.Event()
        self._wanted_until = 0.0

    def look(self) -> Mapping[int, Figures]:
        """Return the figures of each that has answered; ask for newer ones."""
        self._wanted_until = trio.current_time() + WANTED_FOR_S
        self._wanted.set()
        return self._told

    async def keep_asking(self) -> None:
        """Ask all of them while that is wanted."""
        while True:
            await self._wanted.wait()
            told: dict[int, Figures] = {}
            committed, context = self._replica.node.commit_index, self._context()
            async with trio.open_nursery() as nursery:
                for member in self._members():
                    nursery.start_soon(_ask, member, context, committed, told)
            self._told = told
            await trio.sleep(ASK_EVERY_S)
            if trio.current_time() > self._wanted_until:
                self._told = {}
                self._wanted = trio.Event()

    def _members(self) -> list[EnsembleMember]:
        configuration = self._replica.node.configuration
        members = () if configuration is None else configuration.members
        return [each for each in members if each.id != self._replica.id and each.client_address]


async def _connected(member: EnsembleMember, context: ssl.SSLContext | None) -> trio.abc.Stream:
    """Connect as a client does; a replica's certificate names the host that others dial."""
    address = Address.parse(member.client_address)
    sock = await connect(address)
    if sock is None:
        raise ConnectionError(f"nobody answers at {address}")
    stream = trio.SocketStream(trio.socket.from_stdlib_socket(sock))
    if context is None:
        return stream
    host = certified_name(Address.parse(member.peer_address).host)
    return trio.SSLStream(stream, context, server_hostname=host, https_compatible=True)


async def _ask(
    member: EnsembleMember,
    context: ssl.SSLContext | None,
    committed: int,
    told: dict[int, Figures],
) -> None:
    """Take note of what a replica says; it lags behind by what it lacks of what was committed."""
    answer = b""
    with trio.move_on_after(ANSWER_WITHIN_S):
        try:
            async with await _connected(member, context) as stream:
                await stream.send_all(b"tell\n")
                while len(answer) < ANSWER_BYTES_MAX and (piece := await stream.receive_some()):
                    answer += piece
        except (OSError, ValueError, UnknownNameError, trio.BrokenResourceError):
            return
        rows = (line.partition("\t") for line in answer.decode(errors="replace").splitlines())
        figures = {
            key.removeprefix("zk_"): int(value) if value.isdecimal() else value
            for key, _tab, value in rows
        }
        applied = figures.get("coord_applied_index")
        if figures.get("coord_replica") == member.id and isinstance(applied, int):
            told[member.id] = {**figures, LAG: max(0, committed - applied)}
