"""One real consensus `Node`, for which the test plays the peers, the clock and the disk."""

import random
from collections.abc import Container
from typing import Any

from coord.core.consensus import messages as m
from coord.core.consensus.configuration import Configuration, EnsembleMember, MemberRole
from coord.core.consensus.epochs import make_epoch
from coord.core.consensus.log import (
    ORIGIN,
    EntryKind,
    HardState,
    LogEntry,
    make_entry,
    position_after,
)
from coord.core.consensus.node import Node
from coord.core.consensus.settings import NodeSettings, Recovered
from tests.simulation.disk import SimulatedDisk

ENSEMBLE = 7
FIRST = make_epoch(1, 2)
"""The epoch in which replica 2 has founded the ensemble."""


def prefix(entry: LogEntry) -> m.LogPrefix:
    return m.LogPrefix(entry.index, entry.chain)


def entries_after(entry: LogEntry, epoch: int, *payloads: bytes) -> tuple[LogEntry, ...]:
    made = []
    for payload in payloads:
        entry = make_entry(position_after(entry), epoch, EntryKind.OPERATIONS, payload)
        made.append(entry)
    return tuple(made)


class ScriptedNode:
    """Replica 1, driven one input at a time.

    Its log starts with the committed first entry. Each replica's disk id equals the replica's id.
    """

    def __init__(self, count: int = 3, quorums: str = "majority", **settings: Any) -> None:
        self.peers = range(2, count + 1)
        members = tuple(EnsembleMember(n, n, MemberRole.VOTER, "", "") for n in (1, *self.peers))
        self.configuration = Configuration(ENSEMBLE, b"", quorums, members)
        self.first = make_entry(ORIGIN, FIRST, EntryKind.CONFIGURATION, self.configuration.encode())
        self.settings = NodeSettings(id=1, disk_id=1, members=members, quorums=quorums, **settings)
        self.disk = SimulatedDisk(1)
        self.disk.is_damaged = True  # so it does not check the epochs of entries
        self.disk.entries = [self.first]
        self.disk.hard = HardState(FIRST, FIRST, 1, 1, position_after(self.first))
        self.disk_works = True
        self.now_ms = 0
        self.sent: list[tuple[int, m.Message]] = []
        self.applied: list[LogEntry] = []
        self.confirmed: list[tuple[int, int]] = []
        self.failed: list[int] = []
        self.discarded: list[str] = []
        self.restart()

    def restart(self) -> None:
        self.disk.lose(0)
        self._held: list[tuple[int, int, m.Message]] = []
        draw = random.Random(1).randint
        self.node = Node(self.settings, Recovered(self.disk.hard), self.disk, draw, self.now_ms)
        self.run()

    @property
    def last(self) -> LogEntry:
        log = self.node._log
        return log.entries(log.last.index, log.last.index, 1)[0]

    def run(self) -> None:
        """Carry out the node's effects until none is left.

        Writes wait while `disk_works` is False.
        """
        while True:
            if self.disk_works and self.disk.under_way:
                number = self.disk.under_way[-1].number
                self.disk.sync(number)
                self.node.stored(number)
                self.sent += [(peer, message) for _, peer, message in self._held]
                self._held = []
            if not (effects := self.node.take_effects()):
                return
            self.disk.under_way += effects.persist
            self.sent += effects.send
            self._held += effects.send_when_stored
            self.applied += effects.apply
            self.confirmed += effects.confirmed
            self.failed += effects.failed
            self.discarded += effects.discard

    def hear(self, sender: int, message: m.Message) -> None:
        self.node.receive(sender, message)
        self.run()

    def take[Sent](self, kind: type[Sent]) -> list[tuple[int, Sent]]:
        """Remove the messages of one kind from `sent`, and return them with their receivers."""
        taken = [(peer, message) for peer, message in self.sent if isinstance(message, kind)]
        self.sent = [each for each in self.sent if not isinstance(each[1], kind)]
        return taken

    def wait(self, duration_ms: int, answering: Container[int] = ()) -> None:
        """Advance the clock. The peers in `answering` answer heartbeats, and have the whole log."""
        for _ in range(duration_ms // 10):
            self.now_ms += 10
            self.node.tick(self.now_ms)
            self.run()
            self.answer(answering, self.last.index)

    def beat(self) -> None:
        """Let one heartbeat interval pass, and leave the heartbeats unanswered in `sent`."""
        self.now_ms += self.settings.heartbeat_ms
        self.node.tick(self.now_ms)
        self.run()

    def answer(self, peers: Container[int], stored: int) -> None:
        for peer, beat in self.take(m.Heartbeat):
            if peer in peers:
                reply = m.HeartbeatReply(beat.epoch, beat.beat, beat.sent_ms, peer, stored, stored)
                self.hear(peer, reply)

    def heartbeat(self, *, is_quorate: bool = True) -> None:
        """Deliver a heartbeat from replica 2, the leader of the epoch FIRST."""
        self.hear(2, m.Heartbeat(ENSEMBLE, FIRST, 1, 0, 1, 1, is_quorate, 2, 1))

    def pre_vote(self) -> m.PreVote:
        """Let time pass until the node sends its next pre-vote, and return that message."""
        self.take(m.PreVote)
        for _ in range(300):
            self.wait(10)
            if asked := self.take(m.PreVote):
                return asked[0][1]
        raise AssertionError("no pre-vote")

    def stand(self) -> None:
        nonce = self.pre_vote().nonce
        for peer in self.peers:
            self.hear(peer, m.PreVoteReply(nonce, peer, granted=True, promised=FIRST))

    def lead(self) -> ScriptedNode:
        """Make the node the established leader, with all peers caught up."""
        self.stand()
        for peer in self.peers:
            self.hear(peer, m.Promise(self.node.epoch, 0, peer, FIRST, 1, (prefix(self.first),), 0))
        self.wait(200, self.peers)
        assert self.node.established
        self.sent.clear()
        return self

    def acknowledge(self, peer: int, index: int) -> None:
        self.hear(peer, m.Ack(self.node.epoch, peer, index, index))


def voter() -> ScriptedNode:
    one = ScriptedNode(3, "simple L=2 R=2 F=3")
    one.heartbeat()
    open_window(one)
    assert one.node.window == 1
    return one


def open_window(one: ScriptedNode, window: int = 1, epoch: int = FIRST, sender: int = 2) -> None:
    one.hear(sender, m.OpenWindow(epoch, window, one.node._log.end))


def propose(one: ScriptedNode, size: int = 0) -> int:
    index = one.node.propose(bytes(size))
    one.run()
    return index
