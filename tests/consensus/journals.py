"""A node's real `Journal` (its log and epochs) on a disk in memory, and sample entries."""

import attrs

from coord.core.consensus.configuration import Configuration, EnsembleMember, MemberRole
from coord.core.consensus.journal import Journal
from coord.core.consensus.log import EntryKind, LogEntry, LogPosition, make_entry, position_after
from coord.core.consensus.settings import Recovered
from tests.simulation.disk import SimulatedDisk

MEMBERS = tuple(EnsembleMember(n, n, MemberRole.VOTER, "peer:1", "client:1") for n in (1, 2, 3))
CONFIGURATION = Configuration(7, b"", "majority", MEMBERS)


def chained(after: LogPosition, epoch: int, count: int, tag: bytes = b"") -> list[LogEntry]:
    made: list[LogEntry] = []
    for number in range(count):
        is_first = after.index == 0
        kind = EntryKind.CONFIGURATION if is_first else EntryKind.OPERATIONS
        payload = CONFIGURATION.encode() if is_first else tag + b"%d" % number
        made.append(make_entry(after, epoch, kind, payload))
        after = position_after(made[-1])
    return made


class Bench:
    """A `Journal` on a simulated disk. Its writes are durable only once the test calls `store`."""

    def __init__(self, tail_bytes_max: int = 600) -> None:
        self.disk = SimulatedDisk(disk_id=1)
        self.disk.is_damaged = True  # so the disk does not check the epochs of entries
        self.journal = Journal(Recovered(), self.disk, tail_bytes_max)

    def collect(self) -> None:
        persist = self.journal.collect()
        if persist is not None:
            self.disk.write(persist)

    def store(self, number: int | None = None) -> None:
        """Make the writes up to `number` durable.

        By default, collect and store all pending changes.
        """
        if number is None:
            self.collect()
            number = self.journal.number
        self.disk.sync(number)
        self.journal.stored(number)

    def recovered(self) -> Journal:
        """Return a new journal that is recovered from the disk, as after a restart."""
        return Journal(Recovered(self.disk.hard), self.disk, 600)

    def lead(self, epoch: int, entries: int = 0) -> list[LogEntry]:
        self.journal.promise(epoch)
        self.journal.adopt(epoch, (), self.journal.log.last.index)
        made = chained(self.journal.log.last, epoch, entries)
        self.journal.append(made)
        return made


def with_new_disk(bench: Bench) -> None:
    """Append two entries. The second is an uncommitted change of replica 3's disk id to 33."""
    bench.lead(1 << 16, 1)
    bench.journal.commit(1)
    members = (*MEMBERS[:2], attrs.evolve(MEMBERS[2], disk_id=33))
    bench.journal.append_configuration(attrs.evolve(CONFIGURATION, members=members))
