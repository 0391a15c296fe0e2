"""The configurations (members and quorums) in a replica's log, and which of them are in force.

A change of voters takes two entries: a *joint* one, which needs the old and the new quorums until
it is committed, and a *final* one that repeats it. See rules G1 and G2 in `configuration`.
"""

from collections.abc import Sequence

from coord.core.consensus.configuration import Configuration, predecessor
from coord.core.consensus.entry_log import EntryLog
from coord.core.consensus.invariants import require
from coord.core.consensus.log import EntryKind, LogEntry
from coord.core.consensus.settings import Recovered


class ConfigurationLog:
    """The known configurations, oldest first, and what follows from the newest one."""

    def __init__(self, known: list[Configuration], commit_index: int) -> None:
        self._known = known
        self.in_force: tuple[Configuration, ...] = ()
        """The newest is last. The tuple stays the same object until it changes."""
        self.leaving: Configuration | None = None
        """The configuration that an unfinished change has replaced."""
        self.newest_index = 0
        self._is_committed = self._is_joint = False
        self._judge(commit_index)

    @property
    def newest(self) -> Configuration | None:
        """The newest configuration, committed or not; None before the founding."""
        return self._known[-1] if self._known else None

    @property
    def committed_index(self) -> int:
        """The index of the newest configuration known to be committed; 0 for the founding one."""
        known = self.newest
        if known is not None and not self._is_committed:
            known = predecessor(known)
        return 0 if known is None or known.index == 1 else known.index

    @property
    def may_change(self) -> bool:
        """Whether the newest configuration is committed and its change is finished (G1)."""
        return self._is_committed and not self._is_joint

    @property
    def needs_final_entry(self) -> bool:
        """Whether a joint configuration is committed, and the entry that ends it is missing."""
        return self._is_committed and self._is_joint

    def has_named(self, replica: int) -> bool:
        """Tell whether a known configuration, or one that it replaced, names a replica."""
        for configuration in self._known:
            each: Configuration | None = configuration
            while each is not None:
                if each.member(replica) is not None:
                    return True
                each = predecessor(each)
        return False

    def has_replaced_disk(self, replica: int, disk_id: int, after: int) -> bool:
        """Tell whether a configuration above the index `after` gives a replica another disk."""
        for configuration in self._known:
            member = configuration.member(replica)
            is_later = configuration.index > max(after, 1)
            if member is not None and is_later and member.disk_id not in (0, disk_id):
                return True
        return False

    def in_force_after(
        self, start: int, entries: Sequence[LogEntry], commit_index: int
    ) -> tuple[Configuration, ...]:
        """Return what would be in force if `entries` replaced the log above the index `start`."""
        known = [each for each in self._known if each.index <= start] + _decoded(entries)
        return ConfigurationLog(known, commit_index).in_force

    def next_payload(self, configuration: Configuration, index: int) -> bytes:
        """Return the payload of the entry at `index` that makes a configuration the newest."""
        require(
            self._is_committed, "G1: a change of members must be committed before the next begins"
        )
        return configuration.after(self._known[-1], index).encode()

    def append(self, entry: LogEntry, commit_index: int) -> None:
        """Add the configuration of an entry that was appended to the log."""
        self._known.append(Configuration.decode(entry.payload))
        self._judge(commit_index)

    def commit(self, commit_index: int) -> None:
        """Note that the commit index has risen."""
        if not self._is_committed and 0 < self.newest_index <= commit_index:
            self._judge(commit_index)

    def truncate(self, after: int, commit_index: int) -> None:
        """Drop the configurations above an index; each contains its predecessor, which is kept."""
        known = self._known
        if self.newest_index <= after:
            return
        while known and known[-1].index > after:
            before = predecessor(known.pop())
            if before is not None and (not known or known[-1].index < before.index):
                known.append(before)
        self._judge(commit_index)

    def install(self, configuration: Configuration, commit_index: int) -> None:
        """Keep only the configuration of a snapshot."""
        self._known = [configuration]
        self._judge(commit_index)

    def _judge(self, commit_index: int) -> None:
        newest = self.newest
        if newest is None:
            self.in_force, self.leaving, self.newest_index = (), None, 0
            self._is_committed = self._is_joint = False
            return
        self.newest_index, self._is_joint = newest.index, newest.is_joint
        self._is_committed = newest.index <= commit_index
        self.in_force = in_force(newest, is_committed=self._is_committed)
        self.leaving = leaving(newest, is_committed=self._is_committed)


def in_force(newest: Configuration, *, is_committed: bool) -> tuple[Configuration, ...]:
    """Return the configurations in force in a log whose newest configuration is this one (G2)."""
    before = predecessor(newest)
    return (newest,) if is_committed or not newest.is_joint or before is None else (before, newest)


def leaving(newest: Configuration, *, is_committed: bool) -> Configuration | None:
    """Return the configuration that is no longer in force while its change is still unfinished.

    Its members still get entries, and may lead, until the change's final entry is committed.
    """
    if newest.is_joint:
        return predecessor(newest) if is_committed else None
    joint = predecessor(newest) if newest.ends_change and not is_committed else None
    return None if joint is None else predecessor(joint)


def recover_configurations(recovered: Recovered, log: EntryLog) -> list[Configuration]:
    """Return the configurations that the tree and the log hold at a start."""
    found = [] if recovered.configuration is None else [recovered.configuration]
    index, last = recovered.hard.configuration_index, log.last.index
    first = max(recovered.applied_index, log.base.index) + 1
    if first <= index <= last:
        newest = _decoded(log.entries(index, index, 1))
        require(bool(newest), "J1: the hard state must point to a configuration entry")
        found += newest
    # damage took the newest configuration: search the log for earlier ones
    while first <= last < index:
        entries = log.entries(first, last, log.tail_bytes_max)
        found += _decoded(entries)
        first += len(entries)
    before = predecessor(found[-1]) if found else None
    if before is not None:  # kept in case the newest is truncated: the tree's may be older still
        found = [*(each for each in found if each.index < before.index), before, found[-1]]
    return found


def _decoded(entries: Sequence[LogEntry]) -> list[Configuration]:
    return [Configuration.decode(e.payload) for e in entries if e.kind == EntryKind.CONFIGURATION]
