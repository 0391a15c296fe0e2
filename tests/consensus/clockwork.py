"""Replicas with exact delays, so that a test can count the message delays of a write."""

from collections import deque

from coord.core.consensus.messages import Message
from tests.exploration.walks import Walk, WalkingReplica

DELAY_MS = 25


class Clockwork(Walk):
    """An ensemble whose disks take no time, and whose messages all take exactly DELAY_MS."""

    def __init__(self, voters: int, quorums: str) -> None:
        super().__init__(0, system=(voters, quorums), counts=False, pulse=100)
        self.now_ms = 0
        self.under_way: deque[tuple[int, int, int, Message]] = deque()
        """The messages in flight, each as (time of arrival, sender, receiver, message)."""
        self.deaf: WalkingReplica | None = None
        """A replica to which no message is delivered, and which therefore answers none."""
        self.pass_time(2500)

    def pass_time(self, duration_ms: int) -> None:
        end_ms = self.now_ms + duration_ms
        while self.now_ms < end_ms:
            self.settle()
            self.now_ms += 1
            while self.under_way and self.under_way[0][0] <= self.now_ms:
                _, sender, receiver, message = self.under_way.popleft()
                if self.replicas[receiver - 1] is not self.deaf:
                    self.replicas[receiver - 1].hear(sender, message)
            for replica in self.replicas:
                replica.wait(1)
        self.settle()

    def settle(self) -> None:
        """Make all pending writes durable, and put all messages that were sent in flight."""
        for replica in self.replicas:
            replica.drain()
        self.under_way.extend((self.now_ms + DELAY_MS, *letter) for letter in self.letters)
        self.letters.clear()

    @property
    def leader(self) -> WalkingReplica:
        return next(r for r in self.replicas if r.node.established and r.node.leader == r.id)

    @property
    def followers(self) -> list[WalkingReplica]:
        return [replica for replica in self.replicas if replica is not self.leader]

    def delays_until(self, replica: WalkingReplica, applied: int) -> float:
        """Run until `replica` has applied `applied` entries. Return the time in message delays."""
        begun_ms = self.now_ms
        while replica.applied < applied:
            self.pass_time(1)
            assert self.now_ms < begun_ms + 5000
        return (self.now_ms - begun_ms) / DELAY_MS
