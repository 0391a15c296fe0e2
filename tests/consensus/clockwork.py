"""Replicas with exact delays, so that a test can count the message delays of a write."""

from collections import deque

from coord.consensus.messages import Message
from tests.exploration.walks import Walk, WalkingReplica

DELAY_MS = 25


class Clockwork(Walk):
    """Replicas with disks that take no time, and messages that all take as long."""

    def __init__(self, voters: int, quorums: str) -> None:
        super().__init__(0, system=(voters, quorums), counts=False, pulse=100)
        self.now_ms = 0
        self.under_way: deque[tuple[int, int, int, Message]] = deque()
        """When it arrives, from whom, at whom, and what it is."""
        self.deaf: WalkingReplica | None = None
        """Who hears nothing, and so says nothing."""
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
        """What was written is durable, and what was said is on its way."""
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
        """So many message delays pass until a replica has applied so much."""
        begun_ms = self.now_ms
        while replica.applied < applied:
            self.pass_time(1)
            assert self.now_ms < begun_ms + 5000
        return (self.now_ms - begun_ms) / DELAY_MS
