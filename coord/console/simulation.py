"""An ensemble that one can watch: the consensus that serves, on a network that takes its time.

Only time, network and disks are simulated. Messages take about 0.1 s, so that people can follow
them; heartbeats and elections are slower by as much. What happens is told as it happened: messages,
with when they left and come; how a replica changed; and what that means, in a sentence.
"""

from collections.abc import Callable
from typing import Any, Final

import attrs

from coord.consensus.configuration import EnsembleMember, MemberRole
from coord.consensus.effects import Persist
from coord.consensus.epochs import owner_of
from coord.consensus.messages import Message
from coord.consensus.node import Node
from coord.consensus.role import RoleName
from coord.consensus.settings import NodeSettings, Recovered
from coord.quorums.tolerance import named
from coord.virtual.disk import MemoryDisk
from coord.virtual.node_driver import NodeDriver
from coord.virtual.timeline import Timeline

HEARTBEAT_MS: Final = 1000
ELECTION_MS: Final = 2500
TICK_MS: Final = HEARTBEAT_MS // 4
"""A node that hears nothing of the time for much longer takes itself for one that stood still."""
TRAVEL_MS: Final = (70, 110)
"""How long a message takes, from and to."""
DISK_MS: Final = 30
EVENTS_MAX: Final = 300
"""Handled in one go: some milliseconds."""
ENTRIES_MAX: Final = 500
"""In the log of one run."""
TAIL: Final = 8
"""Entries at the end of a log that are shown."""

Draw = Callable[[int, int], int]
"""Returns a random number of a range, both ends included."""


class SimulatedReplica(NodeDriver):
    """One replica: its disk, and its node while it runs."""

    def __init__(self, voters: "SimulatedVoters", settings: NodeSettings) -> None:
        super().__init__()
        self.settings = settings
        self.log = MemoryDisk(settings.disk_id)
        self.node: Node | None = None
        self._voters = voters
        self.ticked_ms = 0
        """When it was last told the time."""
        self.shown: dict[str, Any] = {}
        """As it was told last."""

    @property
    def wake_ms(self) -> int:
        """When it is to be told the time, if nothing else happens before."""
        assert self.node is not None, "one that is down sleeps on"
        return min(self.node.deadline_ms, self.ticked_ms + TICK_MS)

    def _write(self, persist: Persist) -> None:
        self._voters.timeline.after(DISK_MS, self._voters.store, self, self.node, persist)

    def _send(self, peer: int, message: Message) -> None:
        self._voters.send(self, peer, message)


@attrs.define
class Told:
    """What has happened since the last look."""

    messages: list[dict[str, Any]] = attrs.field(factory=list)
    changes: list[dict[str, Any]] = attrs.field(factory=list)
    sentences: list[dict[str, Any]] = attrs.field(factory=list)


class SimulatedVoters:
    """Some voters with a quorum system, all of them just started."""

    def __init__(self, voters: int, quorums: str, draw: Draw) -> None:
        self.timeline = Timeline()
        self._draw = draw
        self._cut: set[int] = set()
        """The replicas that the network does not reach."""
        self._told = Told()
        ids = range(1, voters + 1)
        members = tuple(EnsembleMember(n, 0, MemberRole.VOTER, f"replica:{n}", "") for n in ids)
        self.replicas = {
            n: SimulatedReplica(
                self,
                NodeSettings(
                    id=n,
                    disk_id=n,
                    members=members,
                    quorums=quorums,
                    heartbeat_ms=HEARTBEAT_MS,
                    election_ms=ELECTION_MS,
                ),
            )
            for n in ids
        }
        for n in ids:
            self.start(n)

    @property
    def now_ms(self) -> int:
        """The time of this run."""
        return self.timeline.now_ms

    def take(self) -> dict[str, Any]:
        """Return what has happened since the last look, and who is cut off."""
        told, self._told = self._told, Told()
        return {
            "now": self.now_ms,
            "cut": sorted(self._cut),
            **attrs.asdict(told, recurse=False),
        }

    def run(self, duration_ms: int) -> None:
        """Let this time pass; less where very much happens."""
        until_ms = self.now_ms + duration_ms
        for _ in range(EVENTS_MAX):
            wakes = [(r.wake_ms, n) for n, r in self.replicas.items() if r.node is not None]
            wake_ms, number = min(wakes, default=(until_ms + 1, 0))
            if self.timeline.next_time <= min(wake_ms, until_ms):
                self.timeline.run_next()
            elif wake_ms <= until_ms:
                self.timeline.now = max(self.now_ms, wake_ms)
                self._input(self.replicas[number], Node.tick, self.now_ms)
            else:
                self.timeline.now = until_ms
                return

    # What people do.

    def start(self, number: int) -> None:
        """Start a replica that is down, with what its disk holds."""
        replica = self.replicas[number]
        if replica.node is not None:
            return
        recovered = Recovered(hard=replica.log.hard)
        node = Node(replica.settings, recovered, replica.log, self._draw, self.now_ms)
        replica.node, replica.waiting = node, []
        self._say(f"Replica {number} starts.")
        self._note(replica)
        for other in self.replicas:
            self._connect(number, other)

    def kill(self, number: int) -> None:
        """End a replica: what is not on its disk is lost, and its peers see that it is gone."""
        replica = self.replicas[number]
        if replica.node is None:
            return
        replica.node = None
        self._say(f"Replica {number} is killed.")
        self._note(replica)
        for other in self.replicas:
            if self._reaches(number, other):
                self._lose(other, number)

    def cut(self, number: int) -> None:
        """Let nothing pass between a replica and the others; nobody is told."""
        self._cut.add(number)
        self._say(f"The network of replica {number} is cut.")

    def join(self, number: int) -> None:
        """Mend what `cut` did: the links are made anew."""
        self._say(f"The network of replica {number} is whole again.")
        self._cut.discard(number)
        for other in self.replicas:
            if other != number and self._reaches(number, other):
                self._lose(number, other)
                self._lose(other, number)
                self._connect(number, other)

    def write(self, _number: int = 0) -> None:
        """Have a client write something."""
        leaders = [r for r in self.replicas.values() if r.node is not None and r.node.can_propose]
        if not leaders:
            self._say("A client wants to write, and nobody takes it.")
            return
        leader = max(leaders, key=lambda r: r.node.epoch if r.node is not None else 0)
        if leader.log.last_index < ENTRIES_MAX:
            self._input(leader, Node.propose, b"x")
        else:
            self._say("The logs of this run are full.")

    # What follows.

    def _reaches(self, one: int, other: int) -> bool:
        return not self._cut & {one, other}

    def _connect(self, one: int, other: int) -> None:
        """Link two replicas that run and can reach each other."""
        nodes = [self.replicas[each].node for each in (one, other)]
        if one == other or None in nodes or not self._reaches(one, other):
            return
        for replica, peer in ((one, other), (other, one)):
            self._input(self.replicas[replica], Node.connected, peer, peer, counts=True)

    def _lose(self, number: int, peer: int) -> None:
        """Let a replica, if it runs, see that its link to another one is gone."""
        replica = self.replicas[number]
        if replica.node is not None:
            self._input(replica, Node.disconnected, peer)

    def _input(
        self, replica: SimulatedReplica, verb: Callable[..., object], *arguments: Any, **more: Any
    ) -> None:
        """Give a node its time and one input, and do what it asks for."""
        node = replica.node
        assert node is not None, "only one that runs hears anything"
        replica.ticked_ms = self.now_ms
        if verb != Node.tick:
            node.tick(self.now_ms)
        verb(node, *arguments, **more)
        for _effects in replica.perform(node):
            pass  # no state machine applies the entries
        self._note(replica)

    def store(self, replica: SimulatedReplica, node: Node, persist: Persist) -> None:
        """Complete a write of a node."""
        if replica.node is not node:
            return  # it was killed meanwhile
        replica.log.store(persist)
        replica.release(persist.number)
        self._input(replica, Node.stored, persist.number)

    def send(self, replica: SimulatedReplica, peer: int, message: Message) -> None:
        """Put a message on its way, and record it."""
        sender, receiver = replica.settings.id, self.replicas[peer]
        node = receiver.node
        travel_ms = self._draw(*TRAVEL_MS)
        self._told.messages.append(
            {
                "from": sender,
                "to": peer,
                "left": self.now_ms,
                "comes": self.now_ms + travel_ms,
                "kind": type(message).__name__,
                "is_lost": node is None or not self._reaches(sender, peer),
            }
        )

        def arrive() -> None:
            if node is not None and receiver.node is node and self._reaches(sender, peer):
                self._input(receiver, Node.receive, sender, message)

        self.timeline.after(travel_ms, arrive)

    # What is told.

    def _say(self, text: str) -> None:
        self._told.sentences.append({"at": self.now_ms, "text": text})

    def _note(self, replica: SimulatedReplica) -> None:
        """Tell how a replica is, if that has changed."""
        before, now = replica.shown, _shown(replica)
        if now != before:
            replica.shown = now
            self._told.changes.append({"at": self.now_ms, **now})
            if replica.node is not None and before:
                for text in self._sentences(replica, replica.node, before):
                    self._say(text)

    def _sentences(
        self, replica: SimulatedReplica, node: Node, before: dict[str, Any]
    ) -> list[str]:
        """What a change means."""
        number, now, found = replica.settings.id, replica.shown, []
        epoch, owner = node.epoch >> 16, owner_of(node.epoch)
        if now["promised"] != before.get("promised") and owner != number:
            found.append(f"Replica {number} promises epoch {epoch} to replica {owner}.")
        if now["role"] != before["role"]:
            if node.role is RoleName.CANDIDATE:
                found.append(f"Replica {number} stands for epoch {epoch}.")
            elif node.role is RoleName.LEADER:
                found.append(f"Replica {number} has an election quorum: it leads epoch {epoch}.")
            elif before["role"] == "leader":
                found.append(f"Replica {number} leads no more.")
        if node.role is RoleName.LEADER and now["committed"] > before["committed"]:
            stored = {peer.peer: peer.stored for peer in node.peers}
            stored[number] = node.durable_index
            have = [peer for peer, at in sorted(stored.items()) if at >= node.commit_index]
            why = f"{named(have)} {'have' if len(have) > 1 else 'has'} stored it" if have else ""
            why = why or "a replica knew it from the leader before"
            found.append(f"Entry {node.commit_index} is committed: {why}.")
        return found


def _shown(replica: SimulatedReplica) -> dict[str, Any]:
    """How a replica is drawn."""
    node, log = replica.node, replica.log
    last = log.last_index if node is None else node.last_index
    epochs = {} if node is None else dict(node.newest_uncommitted(TAIL))
    first = max(1, last - TAIL + 1)
    if first <= log.last_index:
        stored = log.read(first, min(last, log.last_index), 1 << 20)
        epochs = {entry.index: entry.epoch for entry in stored} | epochs
    return {
        "id": replica.settings.id,
        "role": "down" if node is None else node.role.value,
        "is_established": node is not None and node.established,
        "promised": log.hard.promised if node is None else node.epoch,
        "committed": log.hard.commit_index if node is None else node.commit_index,
        "stored": log.last_index,
        "log": [[index, epochs.get(index, 0) >> 16] for index in range(first, last + 1)],
    }
