"""One replica of a search: a real `Node`, a disk in memory, and a driver that checks its effects.

Time stands still, because safety must not depend on it: to trigger a timeout, its deadline is moved
to now. Every random draw returns the lowest number.
"""

from collections import Counter

import attrs

from coord.core.consensus.candidate import CandidateRole
from coord.core.consensus.configuration import EnsembleMember
from coord.core.consensus.effects import Effects, Persist
from coord.core.consensus.log import LogEntry
from coord.core.consensus.messages import Message, PreVote, PreVoteReply, Refusal, encode
from coord.core.consensus.node import Node
from coord.core.consensus.role import RoleName
from coord.core.consensus.settings import NodeSettings, Recovered
from coord.core.virtual.node_driver import NodeDriver
from tests.exploration.bounds import NOTHING
from tests.simulation.disk import SimulatedDisk
from tests.simulation.invariants import SAID, Invariants, require

Letter = tuple[int, Message]
"""A message to send: (receiver, message)."""

INVARIANTS = Invariants(Counter())
UNHEARD = (PreVote, PreVoteReply, Refusal)
"""The messages that the search drops, as they serve only progress. See `ExploredReplica.stand`."""


def lowest(low: int, high: int) -> int:
    """Replace a random draw by its lowest value: safety does not depend on chance."""
    return low


class ExploredReplica(NodeDriver):
    """A real `Node` with a disk in memory.

    The steps that a search can take are methods: `hear`, `sync`, `crash`, `stand` and so on.
    """

    draw = staticmethod(lowest)

    def __init__(self, settings: NodeSettings) -> None:
        super().__init__()
        self.settings = settings
        self.disk = SimulatedDisk(settings.disk_id)
        self.life = 0
        self.letters: list[Letter] = []
        self.decided: dict[int, tuple[int, int]] = {}
        """By index, each entry ever known as committed: (chain, first epoch of knowing that)."""
        self.led: dict[int, int] = {}
        """Maps each epoch that this replica has led to the number of the start in which it did."""
        self.applied = 0
        self.asked: dict[int, int] = {}
        """For each pending read barrier, by token: the highest committed index at its request."""
        self.cost = NOTHING
        self._start()

    @property
    def id(self) -> int:
        return self.settings.id

    # Steps

    def hear(self, sender: int, message: Message) -> None:
        """Deliver a message to the node, and carry out its effects."""
        self.node.receive(sender, message)
        self._perform()

    def sync(self) -> None:
        """Make the oldest pending write durable, and send the messages that waited for it."""
        number = self.disk.under_way[0].number
        self.disk.sync(number)
        self.node.stored(number)
        self.send_held(number)
        self._perform()

    def drain(self) -> None:
        """Make all pending writes durable."""
        while self.disk.under_way:
            self.sync()

    def crash(self, survivors: int) -> None:
        """Crash and restart. Of the pending writes, only the first `survivors` reach the disk."""
        self.disk.lose(survivors)
        self.cost = attrs.evolve(self.cost, crashes=self.cost.crashes + 1)
        self._start()

    def stand(self, seen: int) -> None:
        """Make the node a candidate in an epoch above `seen`, by granting its pre-vote.

        A pre-vote only prevents elections that cannot succeed or are not needed. Safety must not
        depend on it, so here it always succeeds, and its messages are not explored.
        """
        node = self.node
        node._state.see(seen)
        self.cost = attrs.evolve(self.cost, elections=self.cost.elections + 1)
        if node.role is RoleName.LEADER:
            node.receive(node.membership.other_voters[0], Refusal(node.epoch, seen))
        self._time_is_up()
        if node.role is RoleName.FOLLOWER:
            self._time_is_up()
        for voter in node.membership.other_voters:
            disk_id = self._birth_of(voter)
            node.receive(voter, PreVoteReply(nonce=1, disk_id=disk_id, granted=True, promised=seen))
        require(node.role is RoleName.CANDIDATE, "a pre-vote that is won makes a candidate")
        node._state.effects.send.clear()
        self._perform()

    def propose(self, payload: bytes) -> None:
        """Propose `payload` as the leader, and count the proposal against the bounds."""
        self.cost = attrs.evolve(self.cost, proposals=self.cost.proposals + 1)
        self.node.propose(payload)
        self._perform()

    def read(self, committed: int) -> None:
        """Request a read barrier. It must cover `committed`, the highest index committed so far."""
        self.cost = attrs.evolve(self.cost, reads=self.cost.reads + 1)
        token = self.cost.reads
        self.asked[token] = committed
        self.node.barrier(token)
        self._perform()

    def forget_cost(self) -> None:
        """Reset the counts of elections, proposals, crashes and reads.

        Setting up the ensemble then does not count against the limits of the search.
        """
        self.cost = NOTHING

    def _start(self) -> None:
        self.life += 1
        self.waiting.clear()
        self.asked.clear()
        self.applied = 0
        self.node = Node(self.settings, Recovered(self.disk.hard), self.disk, self.draw, 0)
        self._perform()

    def _time_is_up(self) -> None:
        role = self.node._role
        role.deadline_ms = 0
        if isinstance(role, CandidateRole):
            role._give_up_ms = 0
        self.node.tick(0)

    def _birth_of(self, voter: int) -> int:
        configuration = self.node.configuration
        member: EnsembleMember | None = configuration.member(voter) if configuration else None
        return member.disk_id if member else 1

    # The driver

    def _perform(self) -> None:
        """Carry out the node's effects and check them, until none is left."""
        self._observe()
        for effects in self.perform(self.node):
            for entry in effects.apply:
                self._apply(entry)
            self._answer_reads(effects)
            self._observe()

    def _write(self, persist: Persist) -> None:
        self.disk.write(persist)

    def _send(self, peer: int, message: Message) -> None:
        if message.TAG in SAID:
            INVARIANTS.said(self.disk, encode(message))
        if not isinstance(message, UNHEARD):
            self.letters.append((peer, message))

    def _apply(self, entry: LogEntry) -> None:
        require(entry.index == self.applied + 1, "3: entries are applied in order")
        self.applied = entry.index
        chain, epoch = self.decided.get(entry.index, (entry.chain, self.node.epoch))
        require(chain == entry.chain, f"3: two entries were applied as {entry.index}")
        self.decided[entry.index] = (chain, min(epoch, self.node.epoch))

    def _answer_reads(self, effects: Effects) -> None:
        for token in effects.failed:
            self.asked.pop(token, None)
        for token, index in effects.confirmed:
            needed = self.asked.pop(token)
            require(index >= needed, "7: a confirmed read misses what was committed before it")

    def _observe(self) -> None:
        node = self.node
        if node.role is RoleName.LEADER:
            require(node.epoch >> 8 & 0xFF == self.id, "2: an epoch is led by its owner")
            life = self.led.setdefault(node.epoch, self.life)
            require(life == self.life, "2: two lives lead in one epoch")
