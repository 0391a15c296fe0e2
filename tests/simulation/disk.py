"""A model of a replica's disk: the log, its epochs and commit index, and trees. Data can rot.

A write is *under way* until it is durable and the replica has been notified of that. Only then can
it be read. A crash keeps a prefix of the writes under way: none, some or all.
"""

import random
from collections import deque
from collections.abc import Sequence

from coord.core.consensus.effects import InstalledSnapshot, Persist
from coord.core.consensus.log import LogEntry, LogPosition, follows, position_after
from coord.core.virtual.disk import MemoryDisk
from coord.server.storage.errors import DamagedEntry, DamagedTree, DiskFull
from tests.simulation.invariants import require
from tests.simulation.tree_image import TreeImage


class Crash(Exception):  # noqa: N818 - named for what happens
    """Raised to make the simulated replica's process die at this very point."""


class SimulatedDisk(MemoryDisk):
    """An in-memory disk whose writes take time, and are checked against the log's invariants."""

    def __init__(self, disk_id: int) -> None:
        super().__init__(disk_id)
        self.highest = 0
        """The greatest last index that this disk ever had."""
        self.is_damaged = False
        """Whether any data on this disk has ever rotted."""
        self.under_way: deque[Persist] = deque()
        """The transactions that are not yet durable, or not yet reported as durable."""

    @property
    def appended_index(self) -> int:
        """The index of the last entry that came from a leader's log.

        With fast quorums, a voter may store further entries that it has accepted directly from
        other replicas (*votes*, as in Fast Paxos). They do not count here.
        """
        return min(self.last_index, self.hard.votes.behind.index or self.last_index)

    @property
    def last(self) -> LogPosition:
        """The position of the last stored entry, or the log's base if it has no entries.

        With fast quorums, that entry may be one that this voter has accepted without the leader, as
        in Fast Paxos.
        """
        return position_after(self.entries[-1]) if self.entries else self.base

    @property
    def owes(self) -> bool:
        """Whether the disk has lost stored entries and not replaced them. This class loses none."""
        return False

    def write(self, persist: Persist) -> None:
        self.under_way.append(persist)

    def sync(self, number: int) -> None:
        while self.under_way and self.under_way[0].number <= number:
            self.store(self.under_way.popleft())

    def lose(self, survivors: int) -> None:
        """Simulate a crash that keeps only the first `survivors` transactions under way."""
        for _ in range(min(survivors, len(self.under_way))):
            self.store(self.under_way.popleft())
        self.under_way.clear()

    def trim(self, index: int) -> None:
        if index > self.base.index:
            count = index - self.base.index
            self.base = position_after(self.entry(index))
            del self.entries[:count]

    def store(self, persist: Persist) -> None:
        old = self.hard
        super().store(persist)
        self.highest = max(self.highest, self.last_index)
        hard = self.hard
        require(hard.promised >= old.promised, "9: a durable promise fell")
        require(hard.current_epoch >= old.current_epoch, "9: a durable epoch fell")
        require(hard.commit_index >= old.commit_index, "9: a durable commit index fell")
        require(hard.current_epoch <= hard.promised, "9: an epoch is current, not promised")
        self._check()

    def _truncate(self, after: int) -> None:
        require(after >= self.floor, "9: a committed entry is truncated")
        super()._truncate(after)

    def _append(self, entry: LogEntry) -> None:
        is_next = entry.index == self.last_index + 1 and follows(self.last.chain, entry)
        require(is_next, f"1: entry {entry.index} does not follow the one before")
        super()._append(entry)

    @property
    def floor(self) -> int:
        """The index up to which entries are committed, and so must never be truncated."""
        return self.hard.commit_index

    def _check(self) -> None:
        last = self.last
        hard = self.hard
        if self.entries and last.index > hard.commit_index and not self.is_damaged:
            is_one = last.epoch == hard.current_epoch
            require(is_one, "13: the current epoch and the history are not of one transaction")


class HostDisk(SimulatedDisk):
    """A replica's disk that can have several writes under way, and whose entries can rot."""

    def __init__(self, disk_id: int) -> None:
        super().__init__(disk_id)
        self.witnessed = (0, 0)
        """The current epoch and the end of the log as stored, even if entries have rotted since."""
        self.is_full = False
        self.is_suspected = False
        """Whether a damaged entry was found, so that the next start must read the whole log."""
        self.hidden: list[LogEntry] = []
        """The entries from the first damaged one on, which the last start hid from the replica."""
        self.new_chains: list[int] = []
        """The checksums of the newly durable entries that `Invariants` has not been told of yet."""
        self.unreadable: set[int] = set()
        self._writes: deque[int] = deque()
        """The writes under way, each by the number of its last transaction."""
        self._durable: set[int] = set()
        """The numbers of the writes under way that are already durable."""

    @property
    def writes_under_way(self) -> int:
        return len(self._writes)

    def begin(self, persists: Sequence[Persist]) -> int:
        """Put these transactions under way as one log write, and return its number."""
        self.under_way.extend(persists)
        self._writes.append(persists[-1].number)
        return self._writes[-1]

    def finish(self) -> int:
        """Make the oldest durable writes readable, in order. Return the last one's number, or 0."""
        number = 0
        while self._writes and self._writes[0] in self._durable:
            number = self._writes.popleft()
            self.sync(number)
        return number

    def forget_writes(self) -> None:
        self.lose(0)
        self._writes.clear()
        self._durable.clear()

    def hide_after(self, index: int) -> None:
        self.hidden = self.entries[index - self.base.index :]
        del self.entries[index - self.base.index :]

    @property
    def owes(self) -> bool:
        epoch, last_index = self.witnessed
        return epoch == self.hard.current_epoch and self.appended_index < last_index

    def store(self, persist: Persist) -> None:
        owed = self.owes
        if persist.entries or persist.snapshot is not None or persist.truncate_after is not None:
            self.hidden = []
        self.unreadable -= {entry.index for entry in persist.entries}
        super().store(persist)
        self.new_chains += [entry.chain for entry in persist.entries]
        if not (owed and self.owes):
            self.witnessed = (self.hard.current_epoch, self.appended_index)


class ReplicaDisk(HostDisk):
    """A model of `coord.server.storage`, in memory: the log, and trees."""

    def __init__(self, disk_id: int, first_start: int) -> None:
        super().__init__(disk_id)
        self.start = first_start
        self.tree = "tree.1"
        self.images: dict[str, TreeImage] = {"tree.1": TreeImage()}
        self.distrust = False
        """Whether the current tree is damaged, so that the leader must send a snapshot instead."""
        self.configuration = b""
        """The encoded configuration, saved apart from the log for a start without a sound tree.

        It is that at the trimmed log's start or a later one; b"" if none had to be saved.
        """
        self._trees_made = 1

    # --------------------------------------------------------------------- from start to crash

    def open(self) -> str:
        """Open the disk at a process's start, and hide the log from its first damaged entry on.

        If the tree is trusted, only damage above the tree's index hides entries. If an entry at or
        below that index is found damaged, the log is trimmed up to the tree instead. Return what
        was done, or "".
        """
        if self.is_full:
            raise DiskFull("no room for the number of this start")
        self.start += 1
        self.images = {self.tree: self.images[self.tree]}
        self.entries += self.hidden
        image = self.images[self.tree]
        what = ""
        after = self.base if self.distrust else image.point
        first = self.base.index + 1 if self.is_suspected else after.index
        if self.unreadable & set(range(max(first, self.base.index + 1), after.index + 1)):
            del self.entries[: after.index - self.base.index]
            self.base = after
            self.configuration = image.configuration or self.configuration
            what = "log begun anew at the tree"
        self.is_suspected = False
        above = set(range(after.index + 1, self.last_index + 1))
        self.hide_after(min(self.unreadable & above, default=self.last_index + 1) - 1)
        return "log shown up to damage" if self.hidden else what

    def new_tree(self) -> str:
        self._trees_made += 1
        return f"tree.{self._trees_made}"

    def commit(self, number: int) -> None:
        """Make the write `number` durable, or raise DiskFull."""
        if self.is_full:
            raise DiskFull("no room")
        self._durable.add(number)

    def crash(self, rng: random.Random) -> str:
        """Simulate a crash: a random prefix of the writes under way survives, each write whole.

        The prefix includes the leading writes that are durable already. Return a description of
        what happened to the oldest write, or "" if there was none.
        """
        if not self._writes:
            return ""
        first = self._writes[0]
        while self._writes and (self._writes[0] in self._durable or rng.random() < 0.4):
            self.sync(self._writes.popleft())
        is_done = not self._writes or self._writes[0] != first
        self.forget_writes()
        return "a write was done, untold" if is_done else "unsynced data lost"

    # ----------------------------------------------------------------------------- transactions

    @property
    def floor(self) -> int:
        return max(super().floor, 0 if self.distrust else self.images[self.tree].point.index)

    def _replace_all(self, snapshot: InstalledSnapshot) -> None:
        super()._replace_all(snapshot)
        self.name_tree(snapshot.name)
        self.configuration = snapshot.configuration.encode()
        require(self.images[self.tree].point == self.base, "10: a named tree is the snapshot")

    def _check(self) -> None:
        super()._check()
        point = self.images[self.tree].point
        fits = self.distrust or self.base.index <= point.index <= self.last_index
        require(fits, f"10: base {self.base.index}, tree {point.index}, last {self.last_index}")

    def trim(self, index: int) -> None:
        if self.base.index < index <= self.last_index:
            super().trim(index)
            self.configuration = self.images[self.tree].configuration or self.configuration

    def name_tree(self, name: str) -> None:
        """Make the tree `name` the current one, and clear the mark that the tree is damaged."""
        self.tree = name
        self.distrust = False

    def distrust_tree(self) -> None:
        self.configuration = self.images[self.tree].configuration or self.configuration
        self.distrust = True

    @property
    def may_lack_tree(self) -> bool:
        """Whether the replica can start without its tree.

        It can if the log is untrimmed, or the disk has a saved copy of the configuration.
        """
        return self.base.index == 0 or bool(self.configuration)

    def flush(self, name: str, image: TreeImage) -> None:
        """Store `image` as the checkpoint of the tree `name`, unless that tree has been replaced.

        The checkpoint's last applied entry must be in the durable log, or be the last one that was
        trimmed (invariant 11).
        """
        if name == self.tree:
            known = self.base.index <= image.point.index <= self.last_index
            require(known, "11: a tree is flushed that is beside the log")
            self.images[name] = image

    def check_fit(self) -> TreeImage:
        """Return the current tree, after checking that the log has its last applied entry.

        That entry may also be the last one that was trimmed (invariant 10).
        """
        image = self.images[self.tree]
        point = image.point
        require(self.base.index <= point.index <= self.last_index, "10: the tree is beside the log")
        if point.index > self.base.index:
            require(position_after(self.entry(point.index)) == point, "10: tree and log differ")
        elif point != self.base:
            raise DamagedTree("the tree and the log differ")
        return image

    # -------------------------------------------------------------------------------- faults

    def entry(self, index: int) -> LogEntry:
        """Return the log entry at `index`, or raise DamagedEntry if it has rotted."""
        if index in self.unreadable:
            raise DamagedEntry(index)
        return super().entry(index)

    def rot(self, rng: random.Random) -> bool:
        self.is_damaged = True
        image = self.images[self.tree]
        if image.nodes and rng.random() < 0.3:
            image.rot(rng)
            return True
        if not self.entries:
            return False
        # Mostly damage one of the newest entries, because old ones are seldom read again.
        newest = len(self.entries) if rng.random() < 0.4 else min(3, len(self.entries))
        self.damage(self.last_index - rng.randrange(newest))
        return True

    def damage(self, index: int) -> None:
        self.is_damaged = True
        self.unreadable.add(index)
