"""Random walks over a small ensemble of real Nodes, with many injected faults.

Unlike the exhaustive search, a walk models time, so leaders time out and fast-path windows open and
close. Unlike the simulation, it runs only the consensus layer. `python -m tests.exploration.walks
--seeds A:B` runs more seeds.
"""

import argparse
import random
import sys
from collections import Counter, deque
from contextlib import suppress
from types import NoneType, SimpleNamespace
from typing import Any

import attrs

from coord.core.consensus import messages as m
from coord.core.consensus.configuration import MemberRole
from coord.core.consensus.leader import ChangeRefusedError
from coord.core.consensus.log import LogEntry
from coord.core.consensus.messages import Message
from coord.core.consensus.settings import NodeSettings
from coord.core.quorums.expression import Expression
from tests.exploration.founding import settings_of
from tests.exploration.replica import INVARIANTS, ExploredReplica
from tests.simulation.invariants import SAID, require

SYSTEMS = (
    (3, "simple L=2 R=2 F=3"),
    (3, "simple L=3 R=1 F=2"),
    (4, "simple L=3 R=2 F=3"),
    (4, "simple L=4 R=1 F=3"),
    (5, "simple L=4 R=2 F=4"),
    (5, "simple L=5 R=1 F=3"),
    (3, "majority"),
)
"""The ensembles that a walk draws from, each as (number of voters, quorum system)."""
OF_WINDOWS = (m.OpenWindow, m.Offer, m.Vote, m.CloseWindow, m.FinalWord)
MOMENTS = (*OF_WINDOWS, m.Propose, m.Promise, m.VotersPromise, m.History)
"""The kinds of message that a walk may single out to delay, repeat, or follow by a fault."""
WEATHER: dict[str, tuple[Any, ...]] = {
    "system": SYSTEMS,
    "again": (1, 1, 4, 30),  # how many writes in a row have the same payload
    "writes": (0.02, 0.05, 0.15),
    "reads": (0.05, 0.3),  # share of the writes that become reads, at a leader
    "pulse": (50, 50, 100),  # ms between two heartbeats
    "disks": (0.03, 0.1, 0.3),  # share of steps in which something becomes durable
    "loss": (0.0, 0.02, 0.1),
    "stir": (1, 4, 30),  # how many messages may overtake each other
    "late": (NoneType, *MOMENTS),  # the kind of message that is mostly delayed
    "echo": MOMENTS,  # the kind of message that is repeated later
    "echoes": (0.0, 0.05, 0.2),  # share of the deliveries that are such repeats
    "crashes": (0.0, 0.002, 0.01),
    "rot": (0.0, 0.0, 0.5),  # chance that a crash also loses the last stored entries
    "spite": (0.0, 0.1, 0.4),  # chance of a crash or cut just after an entry is decided
    "moment": MOMENTS,
    "mischief": (0.0, 0.0, 0.1, 0.4),  # chance of a crash or cut after a `moment` message
    "changes": (0.0, 0.0, 0.01),  # share of steps that change the voters and quorums
    "counts": (False, False, True),  # followers count the leader's disk and their own
}
"""The parameters of a walk and its faults, each with the values from which a seed draws one."""
NO_PROGRESS = "after the faults, replicas do not come to the same"
EARLIER = tuple([f"{kind.__name__} of an earlier window" for kind in OF_WINDOWS])
RARE = ("crash while voting", "vote lost", "entry lost", "change", "collision", "settled", *EARLIER)
"""The rare events that a series of walks must reach at least once."""


class Referee:
    """Tracks which entries are decided, even if no replica knows yet, and checks that they last.

    It sees all votes, and all proposals of leaders. An entry is decided once a fast quorum has
    voted for it in one window, or once a replica applies it.
    """

    def __init__(self) -> None:
        self.decided: dict[int, tuple[int, int]] = {}
        """Maps each decided index to the entry's chain, and the earliest epoch that decided it."""
        self._fast: dict[tuple[int, int], Expression] = {}
        self._voted: Counter[tuple[int, int, int]] = Counter()
        """Maps (epoch, window, chain) to the mask of the voters that have voted for that chain."""
        self._proposed: dict[int, dict[int, int]] = {}
        """By index and then by epoch: the chain of the entry that the leader has proposed."""

    def hear(self, replica: ExploredReplica, message: Message) -> None:
        """Record a message that `replica` sends, if it helps to decide a log entry.

        Such a message opens a *window* (a period of voting on the fast path), votes in one, or
        proposes entries.
        """
        match message:
            case m.OpenWindow(epoch, window):
                self._fast[epoch, window] = replica.node.membership.system.replicates_fast
            case m.Vote(epoch, window):
                for mark in message.prefixes:
                    self._voted[epoch, window, mark.chain] |= 1 << replica.id
                    if self._fast[epoch, window].holds(self._voted[epoch, window, mark.chain]):
                        self.decide(mark.index, mark.chain, epoch)
            case m.Propose():
                for entry in message.entries:
                    self._proposed.setdefault(entry.index, {})[message.epoch] = entry.chain
                    self._compare(entry.index)

    def decide(self, index: int, chain: int, epoch: int) -> None:
        """Record that an entry is decided, and check that no other is decided at its index."""
        known, since = self.decided.get(index, (chain, epoch))
        require(known == chain, f"two entries are decided as {index}")
        self.decided[index] = known, min(since, epoch)
        self._compare(index)

    def _compare(self, index: int) -> None:
        chain, since = self.decided.get(index, (0, 0))
        for epoch, proposed in self._proposed.get(index, {}).items() if since else ():
            is_other = epoch >= since and proposed != chain
            require(not is_other, f"a leader has another entry than what is decided as {index}")


class WalkingReplica(ExploredReplica):
    """A replica of a random walk.

    Unlike in the search, time passes and no kind of message is dropped.
    """

    def __init__(self, settings: NodeSettings, walk: Walk) -> None:
        self.walk = walk
        self.draw = walk.random.randint
        self.newest = (0, 0)
        """The newest (epoch, window) of any fast-path message that this replica has received."""
        super().__init__(settings)

    def _start(self) -> None:
        self.now_ms = 0
        super()._start()
        for peer in range(1, self.walk.count + 1):
            self.node.connected(peer, peer, counts=self.walk.weather.counts)
        self._perform()

    def lose_link(self, peer: int) -> None:
        """Report to the node that its link to `peer` has ended, and that a new one is open."""
        if peer != self.id:
            self.node.disconnected(peer)
            self._perform()
            self.node.connected(peer, peer, counts=self.walk.weather.counts)
            self._perform()

    @property
    def is_ready(self) -> bool:
        """Whether the replica has applied every entry and, if it is a fast-path voter, can vote."""
        node = self.node
        is_fast = node.membership.system.replicates_fast is not None and node.membership.is_voter
        is_level = node.established and self.applied == len(self.walk.sequence)
        return is_level and (node.can_offer or not is_fast)

    def wait(self, duration_ms: int) -> None:
        self.now_ms += duration_ms
        self.node.tick(self.now_ms)
        self.node.allow_windows()
        self._perform()

    def offer(self, payload: bytes) -> None:
        self.node.offer(payload)
        self._perform()

    def fail(self) -> None:
        """Crash and restart, losing some pending writes, and sometimes the last stored entries."""
        walk = self.walk
        disk = self.disk
        node = self.node
        walk.happened["crash while voting"] += bool(node.newest_votes(1) and disk.under_way)
        disk.lose(walk.random.randint(0, len(disk.under_way)))
        lost = walk.random.choice((1, 1, 2, 5))
        if walk.random.random() < walk.weather.rot and len(disk.entries) > lost + 1:
            is_vote = disk.last_index > disk.appended_index
            walk.happened["vote lost" if is_vote else "entry lost"] += 1
            disk.is_damaged = True
            del disk.entries[-lost:]
        self.crash(0)

    def _send(self, peer: int, message: Message) -> None:
        if message.TAG in SAID:
            INVARIANTS.said(self.disk, m.encode(message))
        self.walk.referee.hear(self, message)
        self.walk.letters.append((self.id, peer, message))

    def _apply(self, entry: LogEntry) -> None:
        super()._apply(entry)
        self.walk.applied(self, entry)


class Walk:
    """One random walk, drawn from a seed.

    The seed also draws the parameters in `WEATHER`, such as fault rates. Keyword arguments override
    them.
    """

    def __init__(self, seed: int, **fixed: Any) -> None:
        self.random = random.Random(seed)
        drawn = {name: self.random.choice(kinds) for name, kinds in WEATHER.items()}
        self.weather = SimpleNamespace(**drawn | fixed)
        self.count, self.quorums = self.weather.system
        self.letters: list[tuple[int, int, Message]] = []
        self._past: deque[tuple[int, int, Message]] = deque(maxlen=60)
        self.sequence: list[bytes] = []
        """The payloads that any replica has applied, in the order of their indexes."""
        self.referee = Referee()
        self.happened: Counter[str] = Counter()
        self._payloads = self._decided = 0
        self._cut = self._mend = 0
        """The replica that is cut off, and the number of steps until it is reconnected."""
        pulse = self.weather.pulse
        times = {"heartbeat_ms": pulse, "election_ms": 5 * pulse, "pause_ms": 0}
        settings = settings_of(self.quorums, self.count, **times)
        self.replicas = [WalkingReplica(each, self) for each in settings]

    def applied(self, replica: WalkingReplica, entry: LogEntry) -> None:
        """Check agreement: all replicas apply the same entry at each index."""
        if entry.index > len(self.sequence):
            require(entry.index == len(self.sequence) + 1, "3: no entry is skipped")
            self.sequence.append(entry.payload)
        require(self.sequence[entry.index - 1] == entry.payload, "one entry has one payload")
        self.referee.decide(entry.index, entry.chain, replica.node.epoch)

    def run(self, storms: int) -> None:
        """Run `storms` phases of 300 random steps.

        Before and after each, all replicas must recover, unless a disk has lost entries or votes.
        """
        for _ in range(storms):
            self._rest()
            for _ in range(300):
                self._step()
        self._rest()
        for replica in self.replicas:
            self.happened["collision"] += replica.node.window_counts.collisions
            self.happened["settled"] += replica.node.window_counts.settled

    def _rest(self) -> None:
        """Run without faults until all replicas have caught up.

        Fail after 500 rounds of delivery, unless a replica still lacks entries or votes that its
        disk has lost.
        """
        self._cut = 0
        for _ in range(500):
            letters = self.letters
            self.letters = []
            for sender, receiver, message in letters:
                self._hand_over(sender, self.replicas[receiver - 1], message)
            for replica in self.replicas:
                replica.drain()
                replica.wait(self.weather.pulse // 4)
            if all(replica.is_ready for replica in self.replicas):
                return
        journals = [replica.node._journal for replica in self.replicas]
        is_lost = any(each.owed or (each.votes and not each.votes.are_all) for each in journals)
        # Entries that several replicas have lost may be gone for good.
        require(is_lost, NO_PROGRESS)

    def _step(self) -> None:
        chance = self.random
        weather = self.weather
        decided = self._decided
        self._decided = len(self.referee.decided)
        if self._decided > decided and chance.random() < weather.spite:
            self._do_harm(chance.randint(1, self.count))
        self._mend -= 1
        if not self._mend:
            self._cut = 0
        replica = chance.choice(self.replicas)
        luck = chance.random()
        if luck < weather.crashes:
            replica.fail()
        elif luck < weather.crashes + weather.changes:
            self._change(replica)
        elif luck < weather.crashes + weather.changes + weather.writes:
            self._write(replica)
        elif luck < 0.2 + weather.disks:
            if replica.disk.under_way:
                replica.sync()
        elif luck < 0.25 + weather.disks or not self.letters:
            replica.wait(chance.choice((5, 20, 60)))
        else:
            self._deliver()

    def _deliver(self) -> None:
        chance = self.random
        weather = self.weather
        if self._past and chance.random() < weather.echoes:
            sender, receiver, message = chance.choice(self._past)
        else:
            place = min(chance.randrange(weather.stir), len(self.letters) - 1)
            sender, receiver, message = letter = self.letters.pop(place)
            if isinstance(message, weather.late) and weather.loss and chance.random() < 0.9:
                self.letters.append(letter)
                return
            if isinstance(message, weather.echo):
                self._past.append(letter)
            if chance.random() < weather.loss:
                return
        if self._cut in (sender, receiver):
            return
        self._hand_over(sender, self.replicas[receiver - 1], message)
        if isinstance(message, weather.moment) and chance.random() < weather.mischief:
            self._do_harm(chance.choice((sender, receiver)))

    def _do_harm(self, number: int) -> None:
        """Crash a replica or cut it off, and lose some of the messages in flight."""
        chance = self.random
        if chance.random() < 0.5:
            self.replicas[number - 1].fail()
        else:
            self._cut = number
            self._mend = chance.choice((50, 400))
        for replica in self.replicas if chance.random() < 0.5 else ():
            replica.lose_link(number)
        share = chance.random()
        self.letters = [letter for letter in self.letters if chance.random() < share]

    def _hand_over(self, sender: int, replica: WalkingReplica, message: Message) -> None:
        if isinstance(message, OF_WINDOWS):
            place = message.epoch, message.window
            is_earlier = message.epoch == replica.newest[0] and place < replica.newest
            self.happened[f"{type(message).__name__} of an earlier window"] += is_earlier
            replica.newest = max(replica.newest, place)
        before = replica.node.commit_index
        replica.hear(sender, message)
        if isinstance(message, m.Vote) and replica.node.commit_index > before:
            is_decided = replica.node.commit_index in self.referee.decided
            require(is_decided, "what is learned from votes is decided")

    def _change(self, replica: WalkingReplica) -> None:
        """If `replica` can change the configuration now, propose random voters and quorums."""
        node = replica.node
        now = replica.node.configuration
        if now is None or not node.may_change or not node.want_log():
            return
        count, quorums = self.random.choice([s for s in SYSTEMS if s[0] <= self.count])
        voters = self.random.sample(range(1, self.count + 1), count)
        members = tuple(
            attrs.evolve(each, role=MemberRole.VOTER if each.id in voters else MemberRole.OBSERVER)
            for each in now.members
        )
        with suppress(ChangeRefusedError):
            node.change(attrs.evolve(now.alone, members=members, quorums=quorums))
            self.happened["change"] += 1
        replica._perform()

    def _write(self, replica: WalkingReplica) -> None:
        node = replica.node
        self._payloads += 1
        payload = b"%d" % (self._payloads // self.weather.again)
        is_read = self.random.random() < self.weather.reads
        if is_read and node.established and node.leader == replica.id:
            replica.read(max(self.referee.decided))
        elif node.can_offer:
            replica.offer(payload)
        elif node.can_propose and self.random.random() < 0.2:  # rarely, or no window would open
            replica.propose(payload)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.exploration.walks", description=__doc__)
    parser.add_argument("--seeds", default="0:100", help="A:B runs the seeds A to B - 1")
    first, last = (int(part) for part in parser.parse_args().seeds.split(":"))
    happened: Counter[str] = Counter()
    failures = 0
    for seed in range(first, last):
        walk = Walk(seed)
        try:
            walk.run(5)
        except Exception as error:  # noqa: BLE001 - whatever ends a walk is a failure of it
            failures += 1
            print(f"seed {seed}, {walk.count} replicas, {walk.quorums}: {error!r}", flush=True)
        happened += walk.happened
    print(f"{last - first} seeds, {failures} failed; {dict(sorted(happened.items()))}")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
