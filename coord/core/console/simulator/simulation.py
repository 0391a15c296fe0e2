"""Runs the real consensus code on a simulated clock, network and disks.

A run depends only on its voters, its quorum system, its random numbers and the user's acts (VERBS).
Around each consensus `Node`, a minimal replica passes its clients' writes on and, as the leader,
gives a replica with a new disk its vote back. A window is a period in which a replica offers its
writes to all voters directly, as in Fast Paxos.
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from string import ascii_uppercase
from typing import Any, Final

import attrs

from coord.core.consensus.configuration import EnsembleMember, MemberRole
from coord.core.consensus.effects import Persist
from coord.core.consensus.leader import ChangeRefusedError
from coord.core.consensus.log import LogEntry
from coord.core.consensus.messages import Message
from coord.core.consensus.node import Node
from coord.core.consensus.role import RoleName
from coord.core.consensus.settings import NodeSettings, Recovered
from coord.core.console.simulator.recording import Flight, ForwardedWrite, RunRecording, entry_name
from coord.core.virtual.disk import MemoryDisk
from coord.core.virtual.node_driver import NodeDriver
from coord.core.virtual.timeline import OrderedChannel, Timeline

HEARTBEAT_MS: Final = 100
ELECTION_MS: Final = 250
TICK_MS: Final = HEARTBEAT_MS // 2
"""A node that gets no tick for half of ELECTION_MS concludes that it was paused."""
TRAVEL_MS: Final = (8, 13)
"""The shortest and the longest time that a message takes."""
DISK_MS: Final = 4
READMIT_MS: Final = 150
"""After its start, a replica with a new disk stays without a vote for at least this time."""
VERBS: Final = ("write", "kill", "start", "cut", "join", "wipe")

Draw = Callable[[int, int], int]
"""Returns a random number of a range, both ends included."""


class SimulatedReplica(NodeDriver):
    """One process of a replica: its node, and the writes that wait there."""

    def __init__(self, run: SimulatedVoters, settings: NodeSettings, draw: Draw) -> None:
        super().__init__()
        self.id = settings.id
        self._run = run
        self._disk = disk = run.disks[self.id]
        self.log = MemoryDisk(disk.disk_id)
        """The disk as it will be when all writes are durable."""
        self.log.hard = disk.hard
        self.log.entries = list(disk.entries)
        self.node = Node(settings, Recovered(hard=disk.hard), disk, draw, run.now_ms)
        self.started_ms = self._ticked_ms = run.now_ms
        self._pending: dict[str, tuple[object, int]] = {}
        """For each write of its clients: the epoch, window and time of the last attempt."""
        self._forwarded: dict[str, None] = {}
        """The writes that it must propose as the leader."""

    @property
    def is_due(self) -> bool:
        """Whether the node needs a tick now."""
        return self._run.now_ms >= min(self.node.deadline_ms, self._ticked_ms + TICK_MS)

    def input(self, call: Callable[..., object] | None = None, *arguments: Any) -> None:
        """Tick the node, make one call, and carry out all that follows."""
        node = self.node
        run = self._run
        self._ticked_ms = run.now_ms
        node.tick(run.now_ms)
        if call is not None:
            call(*arguments)
        self._perform()
        node.allow_windows()
        if node.role is RoleName.LEADER and call is None:
            self._readmit()
        if self._pending or self._forwarded:
            self._pass_writes_on()
        self._perform()
        run.note(self.id)

    def accept(self, name: str) -> None:
        """Take a write from a client."""
        self._pending[name] = None, 0

    def receive(self, sender: int, message: Message | ForwardedWrite) -> None:
        """Take a message from a peer."""
        if isinstance(message, ForwardedWrite):
            self._forwarded[message.name] = None
        else:
            self.node.receive(sender, message)

    def connect(self, peer: SimulatedReplica) -> None:
        """Tell the node of a new link."""
        self.node.connected(peer.id, peer.log.disk_id, counts=True, belongs=peer.node.ensemble != 0)

    def _perform(self) -> None:
        for _effects in self.perform(self.node):
            pass  # no state machine applies the entries

    def _pass_writes_on(self) -> None:
        """Send a write again for each new leader or window, and after a timeout."""
        node = self.node
        now_ms = self._run.now_ms
        logged = {entry_name(entry): entry.index for entry in self.log.entries[: node.last_index]}
        route = node.epoch, node.window
        for name, (sent_by, sent_ms) in list(self._pending.items()):
            is_due = sent_by != route or now_ms - sent_ms > ELECTION_MS
            if name in logged:
                if logged[name] <= node.commit_index:
                    del self._pending[name]
                    self._run.answer(self.id, name)
            elif is_due and self._dispatch(name):
                self._pending[name] = route, now_ms
        for name in list(self._forwarded):
            if name in logged or node.role is not RoleName.LEADER:
                del self._forwarded[name]
            elif node.want_log() and node.can_propose:
                node.propose(name.encode())
                del self._forwarded[name]

    def _dispatch(self, name: str) -> bool:
        """Offer a write to all voters, or forward it to the leader; False if it must wait."""
        node = self.node
        if node.leader is None or not node.established or (node.window and not node.can_offer):
            return False
        if node.window:
            node.offer(name.encode())
        elif node.leader == self.id:
            self._forwarded[name] = None
        else:
            self._run.send(self.id, node.leader, ForwardedWrite(name))
        return True

    def _readmit(self) -> None:
        node = self.node
        run = self._run
        for peer in node.peers:
            replica = run.running.get(peer.peer)
            now = node.configuration
            if peer.counts or replica is None or replica.log.disk_id != peer.disk_id:
                continue
            is_steady = run.now_ms - replica.started_ms >= READMIT_MS
            has_caught_up = peer.stored >= node.commit_index
            if now and is_steady and has_caught_up and node.may_change and node.want_log():
                members = tuple(
                    attrs.evolve(member, disk_id=peer.disk_id) if member.id == peer.peer else member
                    for member in now.members
                )
                with suppress(ChangeRefusedError):  # too few voters answer: a later tick retries
                    node.change(attrs.evolve(now.alone, members=members))

    def _write(self, persist: Persist) -> None:
        self.log.store(persist)
        self._run.timeline.after(DISK_MS, self._stored, persist)

    def _stored(self, persist: Persist) -> None:
        if self._run.running.get(self.id) is self:
            self._disk.store(persist)
            self.send_held(persist.number)
            self.input(self.node.stored, persist.number)

    def _send(self, peer: int, message: Message) -> None:
        self._run.send(self.id, peer, message)


class SimulatedVoters:
    """One run: voters that start with empty disks at time 0, and what the user does to them."""

    def __init__(self, voters: int, quorums: str, draw: Draw) -> None:
        self.timeline = Timeline()
        self.ids = range(1, voters + 1)
        self.disks = {number: MemoryDisk(number) for number in self.ids}
        self.running: dict[int, SimulatedReplica] = {}
        self.recording = RunRecording(self.timeline, self.disks)
        self.acts: list[tuple[int, str, int]] = []
        """Time, verb and replica."""
        self.answered: set[str] = set()
        """The writes whose clients know that they are committed."""
        self._draw = draw
        self._quorums = quorums
        self._isolated: set[int] = set()
        self._links: dict[tuple[int, int], OrderedChannel] = {}
        self._flying: set[Flight] = set()
        self._writes = 0

    @property
    def now_ms(self) -> int:
        """The time of this run."""
        return self.timeline.now_ms

    @property
    def leader(self) -> int:
        """The established leader of the latest epoch; 0 for none."""
        nodes = [(each.node, number) for number, each in self.running.items()]
        leaders = [(n.epoch, number) for n, number in nodes if n.established and n.leader == number]
        return max(leaders, default=(0, 0))[1]

    def entries(self, number: int) -> list[LogEntry]:
        """Return the log and the votes of a replica, durable or not."""
        return (self.running[number].log if number in self.running else self.disks[number]).entries

    def after(self, duration_ms: int) -> Callable[[], bool]:
        """Return a condition that is true once this time has passed."""
        until_ms = self.now_ms + duration_ms
        return lambda: self.now_ms >= until_ms

    def boot(self) -> Iterator[None]:
        """Start all replicas, and yield after each."""
        for number in self.ids:
            self._launch(number)
            yield

    def advance(self) -> Iterator[None]:
        """Let 1 ms pass, and yield after each event."""
        timeline = self.timeline
        timeline.now += 1
        while timeline.next_time <= timeline.now:
            timeline.run_next()
            yield
        for replica in self.running.values():
            if replica.is_due:
                replica.input()
                yield

    def do(self, verb: str, *numbers: int) -> None:
        """Apply one of VERBS to some replicas."""
        for number in numbers:
            self.acts.append((self.now_ms, verb, number))
            getattr(self, f"_{verb}")(number)
            self.note(number)

    def note(self, number: int) -> None:
        """Record the state of a replica."""
        node = self.running[number].node if number in self.running else None
        self.recording.note(number, node, self.entries(number), is_cut=number in self._isolated)

    def answer(self, number: int, name: str) -> None:
        """Record that a client has learned of its write's commit."""
        self.answered.add(name)
        self.note(number)
        self.recording.narrate(f"Replica {number} tells its client that {name} is committed.")

    def send(self, sender: int, peer: int, message: Message | ForwardedWrite) -> None:
        """Put a message on its way, if the two replicas have a link."""
        if (link := self._links.get((sender, peer))) is None:
            return
        is_lost = bool(self._isolated & {sender, peer})
        comes_ms = max(self.now_ms + self._draw(*TRAVEL_MS), int(link.last_arrival))
        flight = self.recording.flight(sender, peer, message, comes_ms, is_lost=is_lost)
        if not is_lost:
            self._flying.add(flight)
            link.carry(comes_ms - self.now_ms, self._arrive, flight, message)

    def _arrive(self, flight: Flight, message: Message | ForwardedWrite) -> None:
        if flight in self._flying:
            self._flying.remove(flight)
            replica = self.running[flight.receiver]
            replica.input(replica.receive, flight.sender, message)

    # The verbs

    def _write(self, number: int) -> None:
        if (replica := self.running.get(number)) is None:
            self.recording.narrate(f"A client cannot write at replica {number}, which is down.")
            return
        lap, letter = divmod(self._writes, len(ascii_uppercase))
        name = f"{ascii_uppercase[letter]}{lap or ''}"
        self._writes += 1
        self.recording.narrate(f"A client sends write {name} to replica {number}.")
        replica.input(replica.accept, name)

    def _kill(self, number: int) -> None:
        if self.running.pop(number, None) is not None:
            self.recording.narrate(f"Replica {number} is killed.")
            self._lose_messages(number)
            if number not in self._isolated:
                self._unlink(number)

    def _start(self, number: int) -> None:
        if number not in self.running:
            self.recording.narrate(f"Replica {number} starts.")
            self._launch(number)

    def _cut(self, number: int) -> None:
        """Drop all messages to and from a replica. No replica sees a link close."""
        if number not in self._isolated:
            self.recording.narrate(f"Replica {number} is cut off from the network.")
            self._isolated.add(number)
            self._lose_messages(number)

    def _join(self, number: int) -> None:
        if number in self._isolated:
            self.recording.narrate(f"Replica {number} is on the network again.")
            self._isolated.remove(number)
            self._link(number)

    def _wipe(self, number: int) -> None:
        self._kill(number)
        self.disks[number] = MemoryDisk(max(disk.disk_id for disk in self.disks.values()) + 1)
        self.recording.narrate(f"Replica {number} gets a new, empty disk.")

    # Processes and links

    def _launch(self, number: int) -> None:
        settings = NodeSettings(
            id=number,
            disk_id=self.disks[number].disk_id,
            members=tuple(EnsembleMember(n, 0, MemberRole.VOTER, f"r{n}:1", "") for n in self.ids),
            quorums=self._quorums,
            heartbeat_ms=HEARTBEAT_MS,
            election_ms=ELECTION_MS,
        )
        self.running[number] = SimulatedReplica(self, settings, self._draw)
        self.note(number)
        if number not in self._isolated:
            self._link(number)

    def _lose_messages(self, number: int) -> None:
        for flight in [each for each in self._flying if number in (each.sender, each.receiver)]:
            flight.ends_ms = self.now_ms
            self._flying.remove(flight)

    def _unlink(self, number: int) -> None:
        peers = [n for n in self.ids if n not in self._isolated and (number, n) in self._links]
        ends = [pair for peer in peers for pair in ((peer, number), (number, peer))]
        for pair in ends:  # first all links: a node told of one may send on another
            del self._links[pair]
        for end, other in ends:
            if (replica := self.running.get(end)) is not None:
                replica.input(replica.node.disconnected, other)

    def _link(self, number: int) -> None:
        self._unlink(number)
        replica = self.running.get(number)
        for peer in self.running.values():
            if replica is not None and peer is not replica and peer.id not in self._isolated:
                for pair in ((number, peer.id), (peer.id, number)):
                    self._links[pair] = OrderedChannel(self.timeline)
                replica.input(replica.connect, peer)
                peer.input(peer.connect, replica)
