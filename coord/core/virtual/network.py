"""A network that behaves as TCP does: data arrive in order, and wait while a partition lasts."""

from collections.abc import Callable

from coord.core.virtual.timeline import OrderedChannel, Timeline

Party = object
"""One side of a stream: a replica, by its id, or a client."""


class VirtualNetwork:
    """Knows who reaches whom. Nothing takes time unless a subclass overrides `delay`."""

    def __init__(self, timeline: Timeline) -> None:
        self.timeline = timeline
        self._sides: list[frozenset[Party]] = []
        """Each of these sets is partitioned from everybody else."""
        self._cuts: list[frozenset[Party]] = []
        self.blocked: dict[Pipe, None] = {}
        """The pipes in which data wait, oldest first."""

    def delay(self, sender: Party, receiver: Party, data: bytes | None) -> float:  # noqa: ARG002
        """Return how long data take, in the timeline's unit. None stands for the stream's end."""
        return 0.0

    def trace(self, *words: object) -> None:
        """Record an event; a subclass may log it."""

    def reaches(self, one: Party, other: Party) -> bool:
        """Whether these two reach each other."""
        if frozenset((one, other)) in self._cuts:
            return False
        return all((one in side) == (other in side) for side in self._sides)

    def part(self, side: frozenset[Party]) -> None:
        """Partition these parties from all others."""
        self._sides.append(side)
        self.trace("part", *side)

    def cut(self, one: Party, other: Party) -> None:
        """Cut these two off from each other."""
        self._cuts.append(frozenset((one, other)))
        self.trace("cut", one, other)

    def heal(self, parties: frozenset[Party]) -> None:
        """Undo the partitions and cuts that name one of these parties; all, if there are none."""
        self._sides = [side for side in self._sides if parties and not side & parties]
        self._cuts = [pair for pair in self._cuts if parties and not pair & parties]
        self.trace("heal", *parties)
        pipes, self.blocked = self.blocked, {}
        for pipe in pipes:
            pipe.retry()


class Pipe:
    """One direction of a TCP stream between two parties."""

    def __init__(
        self,
        network: VirtualNetwork,
        sender: Party,
        receiver: Party,
        deliver: Callable[[bytes | None], None],
    ) -> None:
        """`deliver` gets the data that arrive, and None when the sender has closed the pipe."""
        self._network = network
        self._sender = sender
        self._receiver = receiver
        self._deliver = deliver
        self._channel = OrderedChannel(network.timeline)
        self._held: list[bytes | None] = []

    def send(self, data: bytes | None) -> None:
        """Put data on their way. Without a delay they arrive within this call."""
        delay = self._network.delay(self._sender, self._receiver, data)
        if delay or self._channel.last_arrival > self._network.timeline.now:
            self._channel.carry(delay, self._arrive, data)
        else:
            self._arrive(data)

    def retry(self) -> None:
        """Deliver the data that wait, if the ends reach each other now."""
        held, self._held = self._held, []
        for data in held:
            self._arrive(data)

    def _arrive(self, data: bytes | None) -> None:
        network = self._network
        if self._held or not network.reaches(self._sender, self._receiver):
            self._held.append(data)
            network.blocked[self] = None
            return
        network.trace(self._sender, "->", self._receiver, "end" if data is None else len(data))
        self._deliver(data)
