"""Runs the commands of a transcript on real nodes, and writes down what the nodes do.

A transcript is a text file in `transcripts/`: comments, commands, `---`, and the output. A command
in parentheses prints nothing. The commands are the public methods of `Ensemble`. After a change,

    python3 -m tests.consensus.transcript

writes the outputs anew; read the difference before you commit it.

Nothing happens by itself: a message travels only during `deliver` or `settle`, and a node's clock
moves only with `timeout`. A write to a disk is durable at once.
"""

import shlex
from collections.abc import Iterable
from itertools import groupby
from pathlib import Path

import attrs

from coord.core.consensus import messages as m
from coord.core.consensus.configuration import Configuration, EnsembleMember, MemberRole
from coord.core.consensus.effects import Persist
from coord.core.consensus.epochs import owner_of
from coord.core.consensus.log import EntryKind, LogEntry
from coord.core.consensus.node import Node
from coord.core.consensus.settings import NodeSettings, Recovered
from coord.core.virtual.disk import MemoryDisk
from coord.core.virtual.node_driver import NodeDriver

TRANSCRIPTS = sorted(Path(__file__).with_name("transcripts").glob("*.txt"))

SHOWN = {
    m.PreVote: "",
    m.PreVoteReply: "granted",
    m.Prepare: "epoch",
    m.Promise: "epoch current_epoch last_index owed",
    m.VotersPromise: "epoch current_epoch last_index owed entries",
    m.Refusal: "promised",
    m.Fetch: "",
    m.History: "before entries",
    m.Propose: "before entries commit_index",
    m.Ack: "stored",
    m.Commit: "index",
    m.Heartbeat: "epoch",
    m.HeartbeatReply: "",
    m.TimeoutNow: "",
    m.Lost: "before until",
    m.FoundEntries: "entries",
    m.OpenWindow: "window after",
    m.Offer: "payload",
    m.Vote: "prefixes",
    m.CloseWindow: "window",
    m.FinalWord: "entries",
}
"""The fields of each message that a transcript shows."""


def epoch_text(epoch: int) -> str:
    """Format an epoch as its number and its owner: 2.3 is the second epoch, led by node 3."""
    return f"{epoch >> 16}.{owner_of(epoch)}"


def entry_text(entry: LogEntry) -> str:
    place = f"{entry.index}@{epoch_text(entry.epoch)}"
    if entry.kind != EntryKind.CONFIGURATION:
        return f"{place} {entry.payload.decode() or 'empty'}"
    configuration = Configuration.decode(entry.payload)
    words = [place, "joint"] if configuration.is_joint else [place]
    for role in MemberRole:
        ids = ",".join(str(each.id) for each in configuration.members if each.role == role)
        words += [f"{role.name.lower()}s={ids}"] if ids else []
    return " ".join(words)


def entries_text(entries: Iterable[LogEntry]) -> str:
    return f"[{'; '.join(map(entry_text, entries))}]"


def field_text(name: str, value) -> str:
    match name:
        case "epoch" | "current_epoch" | "promised":
            return f"{name}={epoch_text(value)}"
        case "before" | "after" | "until":
            return f"{name}={value.index}"
        case "entries":
            return entries_text(value)
        case "prefixes":
            return " ".join(f"{each.index}#{each.chain % 0x1000:03x}" for each in value[1:])
        case "payload":
            return value.decode()
        case "owed" if not value:
            return ""
    return f"{name}={value}"


def message_text(message: m.Message) -> str:
    fields = (field_text(name, getattr(message, name)) for name in SHOWN[type(message)].split())
    return " ".join([type(message).__name__, *filter(None, fields)])


def members_of(voters: Iterable[int], learners: Iterable[int] = ()) -> tuple[EnsembleMember, ...]:
    """Return the members of a configuration. Each member's disk id equals its node's id."""
    roles = dict.fromkeys(voters, MemberRole.VOTER) | dict.fromkeys(learners, MemberRole.LEARNER)
    return tuple(EnsembleMember(n, n, roles[n], "", "") for n in sorted(roles))


def ids_in(text: str) -> list[int]:
    return [int(each) for each in text.split(",") if each]


class Replica(NodeDriver):
    """A real node with its disk and its clock."""

    def __init__(self, ensemble: Ensemble, settings: NodeSettings) -> None:
        super().__init__()
        self.ensemble, self.settings, self.id = ensemble, settings, settings.id
        self.disk = MemoryDisk(settings.disk_id)
        self.now_ms = 0
        self.confirmed: list[tuple[int, int]] = []
        self.start()

    def start(self) -> None:
        self.node = Node(self.settings, Recovered(self.disk.hard), self.disk, min, self.now_ms)
        self.unflushed: list[Persist] = []
        self.role = self.node.role

    def run(self) -> None:
        """Carry out the node's effects until there are none."""
        if self.role != self.node.role:
            self.role = self.node.role
            self.say(f"becomes {self.role.name.lower()} in epoch {epoch_text(self.node.epoch)}")
        for effects in self.perform(self.node):
            if effects.apply:
                self.say(f"applies {entries_text(effects.apply)}")
            self.confirmed += effects.confirmed
        if self.unflushed:
            self.flush(self.unflushed.pop(0))
            self.run()

    def flush(self, write: Persist) -> None:
        before, last = self.disk.hard, self.disk.last_index
        self.disk.store(write)
        hard, parts = self.disk.hard, []
        if hard.promised != before.promised:
            parts.append(f"promised={epoch_text(hard.promised)}")
        if write.truncate_after is not None and write.truncate_after < last:
            parts.append(f"truncate_after={write.truncate_after}")
        if write.entries:
            parts += ["votes"] * bool(hard.votes.behind.index) + [entries_text(write.entries)]
        if hard.current_epoch != before.current_epoch:
            parts.append(f"current_epoch={epoch_text(hard.current_epoch)}")
        if hard.votes.closed > before.votes.closed:
            parts.append(f"closed={hard.votes.closed}")
        if parts:
            self.say(f"stores {' '.join(parts)}")
        self.send_held(write.number)
        self.node.stored(write.number)

    def say(self, text: str) -> None:
        self.ensemble.lines.append((self.id, 0, text))

    def _write(self, persist: Persist) -> None:
        self.unflushed.append(persist)

    def _send(self, peer: int, message: m.Message) -> None:
        if peer in self.ensemble.replicas and not self.ensemble.isolated & {self.id, peer}:
            self.ensemble.in_flight.append((self.id, peer, message))
            self.ensemble.lines.append((self.id, peer, message_text(message)))


class Ensemble:
    """Real nodes and the messages between them. Each public method is a command of a transcript."""

    def __init__(self) -> None:
        self.replicas: dict[int, Replica] = {}
        self.isolated: set[int] = set()
        self.in_flight: list[tuple[int, int, m.Message]] = []
        self.lines: list[tuple[int, int, str]] = []
        """The output: a node, the receiver of its message or 0, and a text."""

    def create(self, *, voters: str, quorums: str = "majority") -> None:
        """Start voters with empty disks."""
        self.founders = {"members": members_of(ids_in(voters)), "quorums": quorums}
        for number in ids_in(voters):
            self.add(str(number))

    def add(self, node: str) -> None:
        """Start one more node with an empty disk."""
        settings = NodeSettings(id=int(node), disk_id=int(node), **self.founders)
        self.replicas[int(node)] = Replica(self, settings)

    def timeout(self, node: str) -> None:
        """Advance one node's clock until the node sends a message, for at most 10 s."""
        replica, sent = self.replicas[int(node)], len(self.in_flight)
        for _ in range(10_000):
            replica.now_ms += 1
            replica.node.tick(replica.now_ms)
            replica.run()
            if len(self.in_flight) > sent:
                return
        replica.say("sends nothing for 10 s")

    def deliver(self) -> None:
        """Deliver the messages that are in flight now: one message delay."""
        arriving, self.in_flight = self.in_flight, []
        for number, replica in self.replicas.items():
            for sender, receiver, message in arriving:
                if receiver == number:
                    replica.node.receive(sender, message)
            replica.run()

    def settle(self) -> None:
        """Deliver until no message is in flight."""
        while self.in_flight:
            self.deliver()

    def isolate(self, node: str) -> None:
        """Close all connections of a node. Its messages in flight are lost."""
        self.isolated.add(cut := int(node))
        self.in_flight = [each for each in self.in_flight if cut not in each[:2]]
        for one, other in self._links_of(cut):
            self.replicas[one].node.disconnected(other)
            self.replicas[one].run()

    def reconnect(self, node: str) -> None:
        """Open the connections of an isolated node again."""
        self.isolated.remove(int(node))
        for one, other in self._links_of(int(node)):
            self.replicas[one].node.connected(other, other)
            self.replicas[one].run()

    def damage(self, node: str, *, after: str) -> None:
        """Delete the log entries after the index `after` from a node's disk, and restart it."""
        replica = self.replicas[int(node)]
        del replica.disk.entries[int(after) :]
        replica.start()
        replica.run()

    def propose(self, node: str, payload: str) -> None:
        """Propose a write at the leader `node`."""
        self.replicas[int(node)].node.propose(payload.encode())
        self.replicas[int(node)].run()

    def change(self, node: str, *, voters: str, learners: str = "") -> None:
        """Ask the leader `node` to change the members to these voters and learners."""
        leader = self.replicas[int(node)]
        members = members_of(ids_in(voters), ids_in(learners))
        leader.node.change(attrs.evolve(leader.node.configuration.alone, members=members))
        leader.run()

    def allow_windows(self, node: str) -> None:
        """Let the leader `node` use the fast path, on which voters commit writes without it."""
        self.replicas[int(node)].node.allow_windows()
        self.replicas[int(node)].run()

    def offer(self, node: str, payload: str) -> None:
        """Send a write from `node` straight to all voters, while the fast path is open."""
        self.replicas[int(node)].node.offer(payload.encode())
        self.replicas[int(node)].run()

    def status(self) -> None:
        """Print each node's role, and the entries on its disk."""
        for replica in self.replicas.values():
            node = replica.node
            role = f"{node.role.name.lower()} epoch={epoch_text(node.epoch)}"
            replica.say(f"{role} commit={node.commit_index} {entries_text(replica.disk.entries)}")

    def _links_of(self, node: int) -> list[tuple[int, int]]:
        others = sorted(self.replicas.keys() - self.isolated - {node})
        return [link for other in others for link in ((node, other), (other, node))]


def output_of(ensemble: Ensemble, command: str) -> list[str]:
    """Run one command. Equal messages that a node sends in a row share a line."""
    name, *words = shlex.split(command.strip("()"))
    named = dict(word.split("=", 1) for word in words if "=" in word)
    ensemble.lines.clear()
    getattr(ensemble, name)(*(word for word in words if "=" not in word), **named)
    output = []
    for (node, text), lines in groupby(ensemble.lines, lambda line: (line[0], line[2])):
        receivers = ",".join(f"n{line[1]}" for line in lines if line[1])
        output.append(f"n{node} -> {receivers}: {text}" if receivers else f"n{node} {text}")
    return [] if command.startswith("(") else output


def replayed(transcript: str) -> str:
    """Return the transcript with the outputs that the nodes produce now."""
    ensemble, blocks = Ensemble(), []
    for block in transcript.strip().split("\n\n"):
        lines = block.partition("\n---")[0].splitlines()
        if commands := [line for line in lines if not line.startswith("#")]:
            output = [line for command in commands for line in output_of(ensemble, command)]
            lines += ["---", *(output or ["ok"])]
        blocks.append("\n".join(lines))
    return "\n\n".join(blocks) + "\n"


if __name__ == "__main__":
    for path in TRANSCRIPTS:
        path.write_text(replayed(path.read_text("utf-8")), "utf-8")
