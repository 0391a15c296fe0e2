"""A simulated process around a real `Replica`, with simulated ends of its sockets.

A *link* leads to another replica, a *connection* to a client. The process queues all input, and
hands it to the replica in the next *round*: one pass of the replica's loop.
"""

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Iterable
from typing import Any

from coord.core.replica.clients.connections import Connection
from coord.core.replica.driver_interface import RecoveredState, ReplicaSettings
from coord.core.replica.peers.links import Link
from coord.core.replica.peers.snapshot_transfers import SnapshotStore
from coord.core.replica.replica import Replica
from coord.core.replica.rounds import Rounds
from coord.core.replica.rounds_interface import Output
from coord.core.state.store import Store

Draw = Callable[[int, int], int]
"""Returns a random number of a range, both ends included."""
Inbox = list[tuple[Callable[..., object], tuple[Any, ...]]]
"""The input since the last round: functions and their arguments."""


class VirtualProcess(Output, ABC):
    """A replica from one start to its stop; its `Driver`. A subclass adds scheduling and a disk."""

    backups = None
    rounds: Rounds
    """The subclass makes it, with its disk."""

    def __init__(
        self,
        settings: ReplicaSettings,
        recovered: RecoveredState,
        snapshots: SnapshotStore,
        draw: Draw,
    ) -> None:
        self.id = settings.node.id
        self.connections: dict[Any, ConnectionEnd] = {}
        self.woken: deque[ConnectionEnd] = deque()
        """The connections that have something to send, to resume or to close."""
        self.replica = Replica(settings, recovered, snapshots, self, draw)
        self.clients, self.node = self.replica.clients, self.replica.node

    @abstractmethod
    def input(self, handler: Callable[..., object], *arguments: Any) -> None:
        """Queue a call for the next round."""

    @abstractmethod
    def now_ms(self) -> int:
        """Read the monotonic clock."""

    @abstractmethod
    def wall_ms(self) -> int:
        """Return the milliseconds since 1970."""

    @abstractmethod
    def warn(self, line: str) -> None:
        """Log a warning."""

    def complain(self, line: str) -> None:
        """Log a warning, also when it repeats."""
        self.warn(line)

    def send(self) -> None:
        """Send all output now."""

    def applied(self, index: int, size: int, tree_bytes: int) -> None:
        """Note that an entry was applied."""

    def install(self) -> Store:
        """Open a received snapshot. A subclass with snapshots overrides this."""
        raise NotImplementedError

    def name_tree(self, name: str) -> None:
        """Name a received snapshot. A subclass with snapshots overrides this."""
        raise NotImplementedError

    def answer_command(self, word: str) -> bytes:  # noqa: ARG002 - part of a protocol
        """Answer a four-letter word with nothing."""
        return b""

    def run_round(self, inbox: Inbox) -> bool:
        """Run a round with the queued calls as input; return whether the next one is due."""
        self.rounds.begin(self.now_ms())
        for handler, arguments in inbox:
            handler(*arguments)
        return self.rounds.finish()

    def flush_all(self) -> None:
        """Send the output. A subclass whose links queue their frames sends those too."""
        self.flush_connections()

    def flush_connections(self) -> None:
        """Flush the woken connections, sorted by key so that every run has the same order."""
        while self.woken:
            keys = sorted({end.key for end in self.woken})
            self.woken.clear()
            for key in keys:
                if key in self.connections:
                    self.connections[key].flush()


def leader_among(processes: Iterable[VirtualProcess]) -> int | None:
    """Return the id of the leader with the latest epoch, among those that a quorum has accepted."""
    leaders = [
        (each.node.epoch, each.id)
        for each in processes
        if each.node.established and each.node.leader == each.id
    ]
    return max(leaders)[1] if leaders else None


class LinkEnd(ABC):
    """A replica's end of a link; a `LinkTransport`. A subclass carries the frames."""

    unsent_bytes = 0

    def __init__(self, process: VirtualProcess, peer: int) -> None:
        self.process = process
        self.peer = peer
        self.address = f"replica {peer}"
        self.link: Link
        """Set in the round that opens the link."""
        self.is_open = True
        self.is_closing = False

    @abstractmethod
    def send(self, frame: bytes) -> None:
        """Send one frame."""

    @abstractmethod
    def close(self) -> None:
        """Close the link; frames that were sent before still arrive."""

    def vouches_for(self, peer: int, /) -> bool:  # noqa: ARG002 - part of a protocol
        """Accept every peer: there are no certificates."""
        return True

    def opened(self, *, is_dialer: bool) -> None:
        """Hand the new link to the replica."""
        self.process.input(self._open, is_dialer)

    def arrived(self, frames: list[bytes]) -> None:
        """Hand frames to the replica."""
        self.process.input(self._receive, frames)

    def ended(self) -> None:
        """Tell the replica, once, that the link is gone."""
        if self.is_open:
            self.is_open = False
            self.process.input(self._unlink)

    def _open(self, is_dialer: bool) -> None:  # noqa: FBT001 - queued with its arguments
        links = self.process.replica.links
        self.link = links.dialed(self, self.peer) if is_dialer else links.accepted(self)

    def _receive(self, frames: list[bytes]) -> None:
        for frame in frames:
            if not self.is_closing:
                self.process.replica.received(self.link, frame)

    def _unlink(self) -> None:
        self.process.replica.unlinked(self.link)


class ConnectionEnd(ABC):
    """A replica's end of a client's connection; a `Transport`. Its methods run within rounds."""

    is_secure = False

    def __init__(self, process: VirtualProcess, key: Any, address: str) -> None:
        """`key` orders the connections of one process; `address` is the client's."""
        self.process = process
        self.woken = process.woken
        self.key = key
        self.address = address
        self.connection: Connection | None = None
        """Set from `accept` until `close`."""
        self._held: list[bytes] = []
        """Data that came while the replica did not read from this client."""

    @abstractmethod
    def _send_down(self, frames: list[bytes]) -> None:
        """Carry frames to the client."""

    def _hang_up(self) -> None:
        """Close because the replica wants to; a subclass also tells the client."""
        self.close()

    def accept(self) -> None:
        """Hand the new connection to the replica."""
        self.process.connections[self.key] = self
        self.connection = self.process.clients.opened(self, self.address)

    def receive(self, data: bytes) -> None:
        """Hand the client's data to the replica, or hold them while it does not read."""
        connection = self.connection
        if connection is None:
            return
        if connection.paused:
            self._held.append(data)
            return
        self.process.clients.received(connection, data)
        if connection.paused:
            connection.wake()

    def close(self) -> None:
        """Tell the replica, once, that the connection is gone."""
        connection, self.connection = self.connection, None
        self.process.connections.pop(self.key, None)
        if connection is not None:
            self.process.clients.closed(connection)

    def closed_in_order(self) -> None:
        """Take an orderly close (FIN) of the client's side. After a reset, call `close`."""
        if self.connection is not None:
            self.process.clients.closed_in_order(self.connection)
        self.close()

    def ends(self) -> bytes:
        """Name the connection by the client's address."""
        return self.address.encode()

    def unread_bytes(self) -> int:
        """Return how many bytes wait for the replica to resume reading."""
        return sum(map(len, self._held))

    def traffic(self) -> tuple[int, int]:
        """Return no counts: there is no TCP here."""
        return 0, 0

    def flush(self) -> None:
        """Send the output, close if the replica asked for that, and resume reading."""
        connection = self.connection
        if connection is None:
            return
        if not connection.cut:
            frames = connection.take_output()
            connection.sent(0)
            if frames:
                self._send_down(frames)
        if connection.cut or (connection.close_when_sent and not connection.held):
            self._hang_up()
        while self._held and not connection.paused and not connection.closed:
            self.process.clients.received(connection, self._held.pop(0))
