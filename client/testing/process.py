"""The process of a replica: the real one, put together as `coord.server` does it, and its rounds.

Beside the replica here is what a machine gives it: a disk, links, clients' connections, a clock.
"""

from collections.abc import Callable
from typing import Protocol

import attrs

from coord.client.testing.disk import Disk, start_replica
from coord.client.testing.doors import Door
from coord.client.testing.links import End
from coord.client.testing.network import Network
from coord.consensus.configuration import EnsembleMember
from coord.consensus.settings import NodeSettings
from coord.operations.sessions import ExpireRequest, Internal
from coord.state.store import Store

HEARTBEAT_MS = 400
"""Rarer than in a real ensemble, for every one takes time while a test waits."""
ELECTION_MS = 1200
GATHER_MS = 1
"""While writes are gathered, there is a round after this time."""
EPOCH_MS = 1_767_225_600_000
"""What the replicas take for the time of day when Trio's clock shows 0: the first day of 2026."""


@attrs.frozen
class Founding:
    """What all replicas are started with."""

    members: tuple[EnsembleMember, ...]
    """The replicas."""
    quorums: str
    """Text form of the quorum system."""
    genesis: bytes
    """The replicated settings."""
    draw: Callable[[int, int], int]
    """Chance: a number from the first to the second, both included."""


class Surroundings(Protocol):
    """What a process has beside its disk."""

    network: Network
    founding: Founding

    def link_closed(self) -> None:
        """A link was closed by a replica; it may be made anew."""


class Process:
    """One life of a replica; its own `Driver`."""

    backups = None

    def __init__(self, surroundings: Surroundings, replica: int, disk: Disk) -> None:
        self.id = replica
        self.is_over = self.is_paused = False
        self.doors: dict[str, Door] = {}
        self.marked: dict[str, Door] = {}
        self._around = surroundings
        self._loop = surroundings.network.loop
        self._disk = disk
        self._inbox: list[tuple[Callable[..., None], tuple[object, ...]]] = []
        founding = surroundings.founding
        settings = NodeSettings(
            id=replica,
            disk_id=disk.disk_id,
            members=founding.members,
            quorums=founding.quorums,
            heartbeat_ms=HEARTBEAT_MS,
            election_ms=ELECTION_MS,
            genesis=founding.genesis,
        )
        self.replica = start_replica(disk, settings, self, founding.draw)
        self.clients = self.replica.clients
        self._keep_ticking()

    @property
    def leads(self) -> bool:
        """Whether this replica leads, by its own word."""
        node = self.replica.node
        return node.established and node.leader == self.id

    @property
    def serves(self) -> bool:
        """Whether this replica takes clients now."""
        return not self.is_paused and self.clients.lease.holds(self.now_ms())

    # ------------------------------------------------------------------- Driver of the replica

    def now_ms(self) -> int:
        """Part of `Driver`."""
        return self._loop.now_ms

    def send(self) -> None:
        """Part of `Driver`."""

    def install(self) -> Store:
        """Part of `Driver`."""
        raise AssertionError("a snapshot is installed, though nobody sends one")

    def name_tree(self, name: str) -> None:  # noqa: ARG002 - part of a protocol
        """Part of `Driver`."""
        raise AssertionError("a tree is named, though nobody sends one")

    def applied(self, index: int, size: int) -> None:
        """Part of `Driver`."""

    def wall_ms(self) -> int:
        """Part of `Driver`."""
        return EPOCH_MS + self.now_ms()

    def answer_command(self, word: str) -> bytes:  # noqa: ARG002 - part of a protocol
        """Part of `Driver`."""
        return b""

    def warn(self, line: str) -> None:
        """Part of `Driver`."""
        self._around.network.trace("replica", self.id, "warns:", line)

    complain = warn

    # ------------------------------------------------------------------------------ what comes in

    def input(self, handler: Callable[..., None], *arguments: object) -> None:
        """Something has come that the next round handles."""
        if not self.is_over:
            self._inbox.append((handler, arguments))
            self._have_round()

    def dialed(self, end: End, peer: int) -> None:
        """A link to a peer is open."""
        self.input(self._dialed, end, peer)

    def accepted(self, end: End) -> None:
        """A peer has opened a link."""
        self.input(self._accepted, end)

    def frame_came(self, end: End, frame: bytes) -> None:
        """A peer has sent something."""
        self.input(self._frame_came, end, frame)

    def link_ended(self, end: End) -> None:
        """A link is gone."""
        self.input(self._link_ended, end)
        self._around.link_closed()

    def _dialed(self, end: End, peer: int) -> None:
        end.link = self.replica.links.dialed(end, peer)

    def _accepted(self, end: End) -> None:
        end.link = self.replica.links.accepted(end)

    def _frame_came(self, end: End, frame: bytes) -> None:
        if not end.was_closed_here:
            self.replica.received(end.link, frame)

    def _link_ended(self, end: End) -> None:
        self.replica.unlinked(end.link)

    # -------------------------------------------------------------------------------- its rounds

    def _keep_ticking(self) -> None:
        if not self.is_over:
            self._have_round()
            self._loop.after(self.replica.tick_every_ms / 1000, self._keep_ticking)

    def _have_round(self) -> None:
        if not self.is_paused and not self.is_over:
            self._loop.make_due(self)

    def pause(self) -> None:
        """Stop running, as with SIGSTOP; what comes waits."""
        self.is_paused = True

    def resume(self) -> None:
        """Go on."""
        self.is_paused = False
        self._have_round()

    def end(self) -> None:
        """End without a word, as with SIGKILL; what is on the disk stays there."""
        self.is_over = True
        for door in list(self.doors.values()):
            door.break_off()

    def expire(self, session_id: int, attachment: int) -> None:
        """Propose the end of a session, as a leader does."""
        self.clients.origin.submit(Internal.EXPIRE, ExpireRequest(session_id, attachment))

    def round(self) -> None:
        """Handle what has come, and all that follows."""
        if self.is_over or self.is_paused:
            return
        replica, now_ms = self.replica, self.now_ms()
        inbox, self._inbox = self._inbox, []
        persists = replica.round(now_ms, inbox)
        while persists:
            for persist in persists:
                self._disk.store(persist)
            persists = replica.round(now_ms, [(replica.stored, (persists[-1].number,))])
        self._flush()
        if replica.awaits_more_writes:
            self._loop.after(GATHER_MS / 1000, self._have_round)
        if replica.can_go_on:
            self._have_round()

    def _flush(self) -> None:
        # In the order of their addresses: replicas keep connections in sets.
        while self.marked:
            marked, self.marked = self.marked, {}
            for address in sorted(marked):
                marked[address].flush()
