"""Records a simulated run for the page: its messages, the replicas' states, and a narration."""

from collections.abc import Mapping
from typing import Any, Final

import attrs

from coord.core.consensus import messages
from coord.core.consensus.configuration import Configuration
from coord.core.consensus.epochs import owner_of
from coord.core.consensus.log import EntryKind, LogEntry
from coord.core.consensus.node import Node
from coord.core.quorums.tolerance import named
from coord.core.virtual.disk import MemoryDisk
from coord.core.virtual.timeline import Timeline

TAIL: Final = 8
"""The page shows this many entries from the end of a log."""
LABELS: Final = {
    "PreVote": ("election", "pre-vote?"),
    "Prepare": ("election", "promise?"),
    "Promise": ("election", "promise"),
    "VotersPromise": ("election", "promise"),
    "Refusal": ("election", "no"),
    "Fetch": ("election", "your log?"),
    "History": ("election", "my log"),
    "TimeoutNow": ("election", "take over"),
    "Ack": ("write", "stored"),
    "Commit": ("write", "commit"),
    "Vote": ("write", "vote"),
    "CloseWindow": ("write", "stop voting"),
    "FinalWord": ("write", "my votes"),
}
"""The kind and the label of a message, by its class."""
NEW_ROLES: Final = {
    "candidate": "stands for election in epoch {}",
    "elected": "has the promises of an election quorum",
    "leader": "leads epoch {}",
    "stalled": "hears no replication quorum, and stops serving",
}


@attrs.frozen
class ForwardedWrite:
    """A follower asks the leader to propose a client's write."""

    name: str


@attrs.define(eq=False)
class Flight:
    """One message in transit. For a lost message, `ends_ms` is before `comes_ms`."""

    sender: int
    receiver: int
    left_ms: int
    comes_ms: int
    ends_ms: int
    kind: str
    label: str


def entry_name(entry: LogEntry) -> str:
    """Return a write's letter, `e2` for the first entry of epoch 2, or `cfg`."""
    if entry.kind == EntryKind.OPERATIONS:
        return entry.payload.decode()
    return "cfg" if entry.kind == EntryKind.CONFIGURATION else f"e{entry.epoch >> 16}"


def _described(message: object) -> tuple[str, str]:
    match message:
        case ForwardedWrite():
            return "write", f"write {message.name}"
        case messages.Offer():
            return "write", f"offer {message.payload.decode()}"
        case messages.Propose(entries=[entry]):
            return "write", f"store {entry_name(entry)}"
        case messages.Propose():
            return "write", f"{len(message.entries)} entries" if message.entries else "log ends"
        case messages.PreVoteReply():
            return "election", "yes" if message.granted else "no"
        case _:
            return LABELS.get(type(message).__name__, ("heartbeat", ""))


class RunRecording:
    """All that has happened in a run, each list in the order of time."""

    def __init__(self, timeline: Timeline, disks: Mapping[int, MemoryDisk]) -> None:
        self._timeline = timeline
        self._disks = disks
        self.flights: list[Flight] = []
        self.changes: list[tuple[int, dict[str, Any]]] = []
        self.sentences: list[tuple[int, str]] = []
        self.shown: dict[int, dict[str, Any]] = {}
        self.committed: list[LogEntry] = []
        """The entries that some replica knows to be committed."""
        self._admitted: dict[int, int] = {}
        """Each voter's disk id in the newest committed configuration. Another disk has no vote."""

    def narrate(self, text: str) -> None:
        """Record a sentence."""
        self.sentences.append((self._timeline.now_ms, text))

    def flight(
        self, sender: int, receiver: int, message: object, comes_ms: int, *, is_lost: bool
    ) -> Flight:
        """Record a message that leaves now. A lost one ends half way."""
        now_ms = self._timeline.now_ms
        ends_ms = (now_ms + comes_ms) // 2 if is_lost else comes_ms
        flight = Flight(sender, receiver, now_ms, comes_ms, ends_ms, *_described(message))
        self.flights.append(flight)
        return flight

    def is_counted(self, number: int) -> bool:
        """Whether the disk of a replica counts in quorums."""
        return self._admitted.get(number) in (None, self._disks[number].disk_id)

    def holders(self, entry: LogEntry) -> list[int]:
        """Return the voters that have an entry on disk, in the log or as a fast-path vote."""
        return [
            number
            for number, disk in self._disks.items()
            if self.is_counted(number) and disk.entries[entry.index - 1 : entry.index] == [entry]
        ]

    def note(self, number: int, node: Node | None, log: list[LogEntry], *, is_cut: bool) -> None:
        """Record a replica's state if it has changed, and say what the change means."""
        disk = self._disks[number]
        committed = disk.hard.commit_index if node is None else node.commit_index
        for entry in log[len(self.committed) : committed]:
            self._commit(entry)
        last = (disk.hard.votes.behind.index or len(log)) if node is None else node.last_index

        def state(entry: LogEntry) -> str:
            if entry.index <= committed:
                return "committed"
            if entry.index > last:
                return "vote"
            return "stored" if disk.entries[entry.index - 1 : entry.index] == [entry] else "memory"

        role = "down" if node is None else node.role.value
        if node is not None and role == "leader" and not node.established:
            role = "stalled" if self.shown[number]["role"] in ("leader", "stalled") else "elected"
        now = {
            "id": number,
            "role": role,
            "promised": disk.hard.promised if node is None else node.epoch,
            "is_cut": is_cut,
            "has_vote": self.is_counted(number),
            "log": [(entry.index, entry_name(entry), state(entry)) for entry in log[-TAIL:]],
        }
        if now != (before := self.shown.get(number)):
            self._show(now)
            if before is not None and node is not None:
                self._explain(before, now)

    def _show(self, state: dict[str, Any]) -> None:
        self.shown[state["id"]] = state
        self.changes.append((self._timeline.now_ms, state))

    def _commit(self, entry: LogEntry) -> None:
        self.committed.append(entry)
        if entry.kind == EntryKind.CONFIGURATION:
            self._admitted = {m.id: m.disk_id for m in Configuration.decode(entry.payload).members}
        disks = f", on disk at {named(holders)}" if (holders := self.holders(entry)) else ""
        self.narrate(f"Entry {entry.index} ({entry_name(entry)}) is committed{disks}.")
        for number, state in self.shown.items():
            if state["has_vote"] != self.is_counted(number):
                self._show(state | {"has_vote": self.is_counted(number)})
                if self.is_counted(number):
                    self.narrate(f"Replica {number} has its vote again.")

    def _explain(self, before: dict[str, Any], now: dict[str, Any]) -> None:
        who = f"Replica {now['id']}"
        epoch = now["promised"] >> 16
        owner = owner_of(now["promised"])
        if now["promised"] != before["promised"] and owner != now["id"]:
            self.narrate(f"{who} promises epoch {epoch} to replica {owner}.")
        if now["role"] == before["role"]:
            return
        if now["role"] in NEW_ROLES:
            self.narrate(f"{who} {NEW_ROLES[now['role']].format(epoch)}.")
        elif before["role"] in ("leader", "elected", "stalled"):
            self.narrate(f"{who} no longer leads.")
