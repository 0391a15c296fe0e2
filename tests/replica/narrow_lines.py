"""An in-memory ensemble with low-bandwidth links, so that a burst of writes makes replicas lag.

A *narrow line* is a network path with a limited bandwidth. Bulk messages, such as entries,
snapshots and forwarded writes, wait in the sender's backlog for as long as the line needs to carry
them, if they are long or the backlog is not empty. Control messages, such as heartbeats, overtake
them, as on real sockets.
"""

from functools import partial
from typing import Any, NamedTuple

from coord.base import jute
from coord.base.wire.numbers import OpCode
from coord.base.wire.records import ConnectRequest
from coord.core.consensus.settings import Limits
from coord.core.status.admin_pages import page
from coord.core.status.four_letter_words import answer
from coord.core.status.status import Status
from tests.replica.ensemble import ServedEnsemble, WakingClient
from tests.simulation.network import QueuedEnd, SimulatedNetwork

PIECE_BYTES = 16 << 10


class Burst(NamedTuple):
    """A load of writes, and the bandwidth in Mbit/s of a link that is too slow for that load."""

    mbit: float
    value_bytes: int
    writers: int

    def __str__(self) -> str:
        return f"{self.mbit}Mbit-{self.writers}x{self.value_bytes}B"


BURSTS = [Burst(2, 900_000, 1), Burst(0.5, 10_000, 8), Burst(5, 100_000, 3)]


class NarrowNetwork(SimulatedNetwork):
    def __init__(self, world) -> None:
        super().__init__(world)
        self.mbit_to: dict[int, float] = {}
        self._carrying: set[QueuedEnd] = set()

    def carry(self, end: QueuedEnd) -> None:
        if end.peer in self.mbit_to and hasattr(end, "link"):
            end.link.on_backlog = partial(self._begin_piece, end)
        super().carry(end)

    def _begin_piece(self, end: QueuedEnd) -> None:
        size = min(end.link.backlog.size, PIECE_BYTES)
        if size and end not in self._carrying:
            self._carrying.add(end)
            takes_us = int(8 * size / self.mbit_to[end.peer])
            self._world.timeline.after(takes_us, self._end_piece, end, size)

    def _end_piece(self, end: QueuedEnd, size: int) -> None:
        self._carrying.remove(end)
        if end.is_open:
            while size > 0 and end.link.backlog.size:
                end.queue.append(end.link.backlog.take(PIECE_BYTES))
                size -= len(end.queue[-1])
            self.carry(end)
            self._begin_piece(end)


class NarrowEnsemble(ServedEnsemble):
    """An in-memory ensemble in which a test can limit the bandwidth to any replica.

    By default, the limits of consensus have their production values. `far` is the follower with the
    highest id, and `near` lists the other followers.
    """

    network_class = NarrowNetwork

    def __init__(self, voters: int = 3, **plan: Any) -> None:
        super().__init__(voters, **{"limits": Limits(), "log_kept": 1000} | plan)
        self.await_leader()
        self.run(6000)  # a new leader needs some seconds until it reports that writes are quick
        *self.near, self.far = sorted(self.followers)
        self.writer = self.pinging(self.leader)
        self.writer.create("/large")
        self.writer.create("/small")
        self.run(200)

    def pinging(self, number: int) -> WakingClient:
        """Return a client with a session of 10 s, which pings as long as its connection lasts."""
        client = self.resuming(number)
        self.run(200)
        client.welcome()
        self.keep_pinging(client)
        return client

    def resuming(
        self, number: int, former: WakingClient | None = None, *, zxid: int = 0
    ) -> WakingClient:
        """Return a client that has just sent its handshake, without waiting for the reply.

        The handshake asks to resume the session of the client `former`, or else for a new session.
        """
        session = (former.session.session_id, former.session.password) if former else (0, b"")
        client = WakingClient(self[number])
        client.send_frame(jute.encode(ConnectRequest(0, zxid, 10_000, *session, None)))
        return client

    def keep_pinging(self, client: WakingClient) -> None:
        if not client.is_cut and self.hosts[client.served.id].life is client.served:
            client.send(OpCode.PING, xid=-2)
            self.timeline.after(3_000_000, self.keep_pinging, client)

    def narrow(self, number: int, mbit: float) -> None:
        self.network.mbit_to[number] = mbit
        self.run(500)  # a link is slowed down only from the next message that it sends

    def overfill(self, burst: Burst, *, seconds: int) -> None:
        """Write, as fast as possible, as much data as the slow link can carry in `seconds`."""
        writers = [self.pinging(self.leader) for _ in range(burst.writers)]
        turn_bytes = burst.value_bytes * burst.writers
        for _ in range(round(seconds * burst.mbit * 125_000 / turn_bytes)):
            for writer in writers:
                writer.set("/large", bytes(burst.value_bytes))
            self.until(lambda: not any(writer.connection.queue for writer in writers))

    def write_ms(self) -> float:
        """Make a small write at the leader, and return how many ms it took."""
        begun_ms = self.now_ms
        self.writer.set("/small", b"")
        self.until(lambda: not self.writer.connection.queue, 60_000)
        assert not self.writer.is_cut
        return self.now_ms - begun_ms

    def passes(self, number: int, path: str) -> bool:
        return page(path, Status(self[number].replica)).status == 200

    def rows(self, *numbers: int) -> list[dict[str, str]]:
        """Return the status fields that `coord status` would read, as one dict per replica.

        Without `numbers`, all running replicas are asked.
        """
        found = []
        for number in numbers or self.living:
            lines = answer("tell", Status(self[number].replica)).decode().splitlines()
            row = dict(line.removeprefix("zk_").split("\t") for line in lines)
            found.append(row | {"address": f"c{number}:1"})
        return found
