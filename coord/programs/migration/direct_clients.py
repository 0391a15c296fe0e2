"""Finds clients that still connect straight to the old ZooKeeper ensemble in a live migration.

They should use the *relay*, the proxy that later switches them to coord. The four-letter word
`cons` lists a server's clients, except those of its secure port. By default ZooKeeper allows only
`srvr`, which counts all connections, also those of monitors that are just sending a word.
"""

import os
import re
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from typing import Final

import attrs
import trio

from coord.base.host import dns
from coord.base.parallel import results_of
from coord.base.text.difference import first_few
from coord.client import Client
from coord.client._connection.server_choice import open_any
from coord.programs.migration.refusals import Bypassed
from coord.programs.migration.relay import ClientRelay
from coord.programs.migration.servers import Place

ANSWERED_S: Final = 3.0
ASKED_EVERY_S: Final = 10.0
STAYS_S: Final = 3.0
"""A client prevents the switch if each look during this time finds it. A monitor leaves sooner."""
LOOK_EVERY_S: Final = 0.1
_COUNT: Final = re.compile(r"^Connections: (\d+)", re.MULTILINE)
_CONNECTION: Final = re.compile(
    r"^ \S*/([\w.:%\[\]-]+)\[\d+\]\(.*\bsid=0x([0-9a-f]+),lop=(\w+)", re.MULTILINE
)
_WRITES: Final = ("CREA", "DELE", "SETD", "SETA", "MULT", "RECO")
"""How `cons` abbreviates a connection's last operation if that was a write."""


@attrs.frozen
class OldConnection:
    """A client's connection to a server of the old ensemble."""

    address: str
    session: int
    """Signed, as in a handshake or a Stat: it is negative if a server from number 128 gave it."""
    has_written: bool


@attrs.frozen
class Census:
    """The clients of the old ensemble."""

    connections: tuple[OldConnection, ...]
    silent: tuple[str, ...]
    """The servers that do not list their clients."""
    unlisted: int = 0
    """How many connections the servers count but do not list, without the one that asks."""
    absent: frozenset[Place] = frozenset()
    """The addresses that neither list nor count."""

    def without(self, sessions: Collection[int]) -> Census:
        """Leave out these sessions."""
        others = tuple(each for each in self.connections if each.session not in sessions)
        return attrs.evolve(self, connections=others)

    def described(self, owner: int = 0) -> list[str]:
        """Describe the clients in a few phrases. The session `owner` is named first."""
        groups: dict[str, list[str]] = {"owner": [], "writing": [], "connected": []}
        for each in self.connections:
            doing = "writing" if each.has_written else "connected"
            name = f"{each.address} (session 0x{each.session % 2**64:x})"
            groups["owner" if each.session == owner else doing].append(name)
        lines = [
            f"{what} past the relay: {first_few(group)}" for what, group in groups.items() if group
        ]
        if self.silent:
            lines.append(
                f"cannot list the clients of {', '.join(self.silent)}: to see their addresses, add"
                " cons to 4lw.commands.whitelist there"
            )
        return lines


@attrs.frozen
class Bypassers:
    """Reports the old ensemble's clients that bypass the relay."""

    _servers: Sequence[Place]
    _own: Client
    """This command's client of the old ensemble."""
    _relay: ClientRelay
    _say: Callable[[str], None]

    async def census(self) -> Census:
        """Ask the old servers for the clients that bypass the relay."""
        found = await take_census(self._servers)
        return found.without({self._own.session.id, *await self._relay.own_sessions()})

    async def tell(self, sentence: str, owner: int = 0) -> None:
        """Print a sentence, followed by the clients that bypass the relay."""
        self._say("; ".join([sentence, *(await self.census()).described(owner)]))

    async def require_none(self) -> None:
        """Raise Bypassed if a client stays connected past the relay."""
        deadline = trio.current_time() + STAYS_S
        listed, unlisted = await self._look()
        while listed or unlisted:
            await trio.sleep(LOOK_EVERY_S)
            sessions, count = await self._look()
            listed, unlisted = listed & sessions, min(unlisted, count)
            if (listed or unlisted) and trio.current_time() >= deadline:
                raise Bypassed(
                    "other clients are connected to the old ensemble past the relay"
                    f" ({len(listed) + unlisted} in all), and their writes and locks would not"
                    " reach coord. Stop them or give them the relay's address, then try again. If"
                    " they only read, or --from has two addresses of one server, switch with: kill"
                    f" -USR2 {os.getpid()}"
                )

    async def _look(self) -> tuple[set[int], int]:
        """Return the listed sessions past the relay, and the number of further connections."""
        before = await self._relay.connected_sessions()
        found = await take_census(self._servers)
        after = await self._relay.connected_sessions()
        listed, own = {each.session for each in found.connections}, self._own.session.id
        # Clients of the relay come and go meanwhile. The lower number hides the fewest others.
        relayed = min(
            sum(each not in listed and sessions[each] not in found.absent for each in sessions)
            for sessions in (before, after)
        )
        others = found.unlisted - relayed - (own not in listed)
        return listed - {own, *before, *after}, max(0, others)

    async def keep_telling(self) -> None:
        """Print the bypassing clients when they change: a switch would miss a rare writer."""
        told = None
        while True:
            found = await self.census()
            now = {each.session for each in found.connections}, found.silent
            if now != told:
                self._say(
                    "; ".join(found.described())
                    or "no client is left past the relay: all connect through it"
                )
            told = now
            await trio.sleep(ASKED_EVERY_S)


def connections_in(answer: str) -> list[OldConnection]:
    """Read an answer to `cons`; connections without a session are left out."""
    return [
        OldConnection(address, _signed(int(session, 16)), operation.upper().startswith(_WRITES))
        for address, session, operation in _CONNECTION.findall(answer)
    ]


def _signed(session: int) -> int:
    return session if session < 2**63 else session - 2**64


@attrs.frozen
class _Answer:
    """What one address says of its clients."""

    listed: Sequence[OldConnection] | None = None
    unlisted: int | None = None
    """How many further connections it counts."""


async def take_census(servers: Sequence[Place]) -> Census:
    """Ask all servers at once."""
    found: dict[int, OldConnection] = {}
    silent: list[str] = []
    counts: dict[Place, int] = {}
    absent: set[Place] = set()
    for (host, port), answers in (await results_of(_ask_each, servers)).items():
        for answer in answers.values():
            found.update((each.session, each) for each in answer.listed or ())
        absent.update((ip, port) for ip in answers if answers[ip] == _Answer())
        ips = dns.served_family({ip: (ip, port) not in absent for ip in answers})
        for ip in ips:
            counts[ip, port] = answers[ip].unlisted or 0
            if answers[ip].listed is None:
                silent.append(f"{ip if len(ips) > 1 else host}:{port}")
    connections = tuple(found[session] for session in sorted(found))
    return Census(connections, tuple(sorted(silent)), sum(counts.values()), frozenset(absent))


async def _ask_each(server: Place) -> dict[str, _Answer]:
    """Return the answer at each IP address of a name, which may stand for several servers."""
    host, port = server
    with suppress(OSError, UnicodeError):
        return await results_of(lambda ip: _ask((ip, port)), await dns.look_up(host))
    return {host: _Answer()}


async def _ask(server: Place) -> _Answer:
    answer = await _word(server, b"cons")
    count = _COUNT.search(await _word(server, b"srvr")) if answer else None
    listed, known = None, 1  # the connection that asks is counted, and has a line in a list
    if answer.startswith((" ", "\n")):  # a list starts with white space; a refusal does not
        listed, known = connections_in(answer), len(answer.strip().splitlines())
    return _Answer(listed, max(0, int(count[1]) - known) if count else None)


async def _word(server: Place, word: bytes) -> str:
    answer = bytearray()
    with suppress(OSError, trio.BrokenResourceError), trio.move_on_after(ANSWERED_S):
        async with await open_any(*server) as stream:
            await stream.send_all(word)
            while part := await stream.receive_some():
                answer += part
    return answer.decode(errors="replace")
