"""The invariants of consensus and storage, which are checked across the ensemble during a run.

A *chain* is a checksum over an entry and all entries before it. A *fast quorum* commits without
the leader, as in Fast Paxos. A *Hello* is a link's first message. A *read barrier* is the index
that a leader confirms for a `sync`, like Raft's ReadIndex.

 1. Log matching: (epoch, index) names one entry, and one chain of entries before it. If voters
    append without the leader, only the chain names the entry.
 2. Only an epoch's owner leads it, and not again after a restart.
 3. Agreement: what replicas apply is one sequence, each entry once and in order.
 4. A newly established leader's log holds every entry that any replica has applied, unless a leader
    of a later epoch was established before it.
 5. An entry is applied only after a replication quorum or a fast quorum of the current
    configuration has stored it. An entry that changes the configuration needs quorums of the old
    and the new one.
 6. The promise, the epoch and the entries that a replica reports are durable on its disk.
 7. Replicas have the same state after the same entry, by its digest.
 8. If a leader is certain that it was the only one at some time, no later leader had begun by then.
 9. The promised epoch, current epoch, commit index and applied index never fall within a process,
    nor the first three on a disk. Also current <= promised, and applied <= commit <= last.
10. A disk's log and tree fit together: the last entry that the tree has applied lies between the
    log's base and its end, and the log has the same entry at that index.
11. A tree is flushed only with entries that are committed, and durable in the same disk's log.
12. A snapshot, installed or opened at a start, is the state that all replicas had at that entry.
13. The current epoch is stored in one transaction with its history: so an uncommitted last entry is
    of the current epoch, unless the disk is damaged.
14. After a restart a disk holds all that was stored on it. If entries cannot be read, the replica
    is no candidate until they are repaired, or it has adopted another history.
15. A replica refuses a link only to a process that has ended meanwhile, to a non-member, to a
    second process with the same id, or after a Hello was overtaken. Otherwise a Hello shows no
    less progress of a disk than its replica has reported before.
16. A read barrier covers every entry that any replica had applied when its request was sent, and no
    leader of a later epoch had begun by then.

`invariant_table` lists the invariants of all modules.
"""

from collections import Counter
from struct import Struct

from coord.core.consensus.configuration import Configuration
from coord.core.consensus.effects import Persist
from coord.core.consensus.epochs import owner_of
from coord.core.consensus.log import EntryKind, LogEntry, LogPosition
from coord.core.consensus.messages import Ack, Heartbeat, HeartbeatReply, Prepare, Promise
from coord.core.consensus.role import RoleName
from coord.core.replica.messages import BarrierReply, BarrierRequest, decode
from tests.simulation.invariant_table import exercised
from tests.simulation.voter_disks import MemberDisk, VoterDisks

_ACK = Struct(">qqqq")  # epoch, disk_id, stored, gathered
_HEARTBEAT_REPLY = Struct(">qqqqqq")  # epoch, round, sent_ms, disk_id, stored, gathered
_PREPARE = Struct(">qqq")  # ensemble, epoch, disk_id
_PROMISE = Struct(">qqqqq")  # epoch, round, disk_id, current_epoch, last_index
_HEARTBEAT = Struct(">8xq33xqq")  # ensemble, epoch, five more fields, disk_id, stored
SAID = frozenset({Promise.TAG, Prepare.TAG, Ack.TAG, HeartbeatReply.TAG, Heartbeat.TAG})
"""The tags of the messages that report durable state, which is checked on the sender's disk."""
BARRIERS = frozenset({BarrierRequest.TAG, BarrierReply.TAG})
SLACK_US = 3000
"""The tolerance of comparisons of time, because the replicas' clocks show whole milliseconds."""


class Violation(Exception):  # noqa: N818 - named for what happened
    """An invariant was violated, or the ensemble made no progress."""


def require(condition: bool, rule: str) -> None:
    if not condition:
        raise Violation(rule)


class Invariants:
    def __init__(self, counts: Counter[str]) -> None:
        self.entries: dict[int, LogEntry] = {}
        """Every entry ever handed to a disk, by its chain (a checksum over the log up to it)."""
        self.sequence: list[LogPosition] = []
        """The applied entries of the ensemble: `sequence[i]` is the position after entry i + 1."""
        self.digests: list[int] = []
        self._counts = counts
        self._named: dict[tuple[int, int], int] = {}
        self._holders: dict[int, set[MemberDisk]] = {}
        self._rolls: tuple[VoterDisks, ...] = ()
        """The voters of each configuration in which the next applied entry needs a quorum."""
        self._has_votes = False
        self._leaders: dict[int, object] = {}
        self._began_us: dict[int, int] = {}
        self._established: set[int] = set()
        self._seen: dict[object, tuple[int, int, int, int]] = {}
        self._requests: dict[tuple[int, int], tuple[int, int]] = {}
        """The state when each read barrier (Raft's ReadIndex) was requested, by replica and token.

        It is the last applied index, and the newest epoch that had a leader.
        """

    def _met(self, number: int) -> None:
        self._counts[exercised(number)] += 1

    # ------------------------------------------------------------------------------ the log

    def written(self, persist: Persist) -> None:
        if persist.hard is not None and persist.hard.votes.behind.index:
            self._has_votes = True
        for entry in persist.entries:
            if entry.chain not in self.entries:
                self.entries[entry.chain] = entry
            chain = self._named.setdefault((entry.epoch, entry.index), entry.chain)
            is_one = chain == entry.chain or self._has_votes
            require(is_one, "1: two entries have one epoch and index")
            self._met(1)

    def durable(self, member: MemberDisk, chains: list[int]) -> None:
        for chain in chains:
            self._holders.setdefault(chain, set()).add(member)

    def applied(self, point: LogPosition, digest: int) -> LogEntry | None:
        """Check an entry that a replica has applied. Return it if no replica applied it before."""
        index = point.index
        if index <= len(self.sequence):
            require(self.sequence[index - 1] == point, f"3: two entries were applied as {index}")
            self._met(3)
            require(self.digests[index - 1] == digest, f"7: two states after entry {index}")
            self._met(7)
            return None
        require(index == len(self.sequence) + 1, "3: no entry is skipped")
        self.sequence.append(point)
        self.digests.append(digest)
        entry = self.entries[point.chain]
        if entry.kind == EntryKind.CONFIGURATION:
            self._rolls = (*self._rolls[-1:], VoterDisks.of(Configuration.decode(entry.payload)))
        holders = self._holders.get(point.chain, set())
        stored = all(roll.commits(holders) for roll in self._rolls)
        require(stored, f"5: entry {index} is applied, but stored only by {sorted(holders)}")
        self._rolls = self._rolls[-1:]
        self._met(5)
        return entry

    def opened(self, point: LogPosition, digest: int) -> None:
        """Check that a tree read from disk equals every replica's state after the entry `point`.

        This is invariant 12.
        """
        if point.index:
            require(point.index <= len(self.sequence), "12: a tree knows what nobody applied")
            require(self.sequence[point.index - 1] == point, "12: a tree is of another history")
            require(self.digests[point.index - 1] == digest, "12: a tree is not that state")
            self._met(12)

    # --------------------------------------------------------------------------- sent messages

    def said(self, disk, frame: bytes) -> None:
        """Check that the state that a consensus message reports is on its sender's disk."""
        tag = frame[0]
        if tag == Promise.TAG:
            epoch, _round, _birth, _current, last_index = _PROMISE.unpack_from(frame, 1)
            require(disk.hard.promised >= epoch, "6: a promise is durable")
            require(disk.highest >= last_index, "6: a promised history is durable")
            self._met(6)
            return
        if tag == Prepare.TAG:
            _ensemble, epoch, _birth = _PREPARE.unpack_from(frame, 1)
            require(disk.hard.promised >= epoch, "6: a candidate's own promise is durable")
            require(not disk.owes, "14: one that lost entries stands in no election")
            self._met(6)
            return
        if tag == Ack.TAG:
            epoch, _birth, stored, _gathered = _ACK.unpack_from(frame, 1)
        elif tag == Heartbeat.TAG:
            epoch, _birth, stored = _HEARTBEAT.unpack_from(frame, 1)
            require(disk.hard.promised >= epoch, "6: a leader's own promise is durable")
        else:
            epoch, _round, _sent, _birth, stored, _gathered = _HEARTBEAT_REPLY.unpack_from(frame, 1)
        if stored >= 0:
            require(disk.hard.current_epoch >= epoch, "6: an adopted epoch is durable")
            if disk.hard.current_epoch == epoch:
                require(disk.appended_index >= stored, "6: an acknowledged entry is durable")
            self._met(6)

    def barrier(self, life, receiver: int, frame: bytes) -> None:
        """Record a request for a read barrier (Raft's ReadIndex), or check the reply to one.

        The reply must cover every entry applied before the request, and must not come from a leader
        that was deposed by then (invariant 16).
        """
        message = decode(frame)
        if isinstance(message, BarrierRequest):
            now = len(self.sequence), max(self._leaders, default=0)
            self._requests[life.id, message.token] = now
        elif (then := self._requests.get((receiver, message.token))) is not None:
            require(message.index >= then[0], "16: a barrier lacks what was applied before")
            require(life.node.epoch >= then[1], "16: a deposed leader confirms a read")
            self._met(16)

    # ----------------------------------------------------------------------------- replicas

    def observe(self, life, now_us: int) -> None:
        node = life.node
        replica = life.replica
        journal = node._journal
        now = (journal.promised, journal.current_epoch, node.commit_index, replica.applied.index)
        before = self._seen.get(life)
        if now != before:
            self._seen[life] = now
            if before is not None:
                fell = any(new < old for new, old in zip(now, before, strict=True))
                require(not fell, f"9: {before} became {now}")
            require(now[1] <= now[0], "9: an epoch is current that was not promised")
            require(now[3] <= now[2] <= node.last_index, "9: applied <= commit <= last")
            self._met(9)
        if node.role is RoleName.LEADER:
            self._observe_leader(life, now_us)

    def ended(self, life) -> None:
        """Add a replica process's statistics to the run's counts, when it or the run ends.

        They count its committed entries, and what happened in *windows*: the periods in which
        voters commit without the leader.
        """
        self._seen.pop(life, None)
        for name in ("committed", "by_votes", "collisions", "settled"):  # compiled: no vars()
            self._counts[f"windows: {name}"] += getattr(life.node.window_counts, name)

    def _observe_leader(self, life, now_us: int) -> None:
        node = life.node
        epoch = node.epoch
        if self._leaders.get(epoch) is not life:
            # Accept an epoch without an owner here: other invariants catch its consequences.
            require(owner_of(epoch) in (0, life.id), "2: an epoch is led by its owner")
            require(epoch not in self._leaders, "2: two lives lead in one epoch")
            self._leaders[epoch] = life
            self._began_us[epoch] = now_us
            self._counts["role leader"] += 1
            self._met(2)
        if not node.established:
            return
        if epoch not in self._established:
            self._established.add(epoch)
            self._counts["role established"] += 1
            if epoch == max(self._established):
                self._check_log(life)
        contact_us = life.host.clock.true_us(node.contact_ms) - SLACK_US
        for other, began_us in self._began_us.items():
            if other > epoch:
                require(began_us >= contact_us, f"8: the leader of {other:x} had begun")
                self._met(8)

    def _check_log(self, life) -> None:
        count = len(self.sequence)
        journal = life.node._journal
        require(journal.log.last.index >= count, "4: an established leader lacks what was applied")
        if count > journal.log.base.index:
            chain = journal.log.chain_at(count)
            require(chain == self.sequence[-1].chain, "4: an established leader has another log")
        self._met(4)
