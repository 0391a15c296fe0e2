"""A journal on a disk in memory, and entries for it."""

import attrs

from coord.consensus.configuration import Configuration, EnsembleMember, MemberRole
from coord.consensus.journal import Journal
from coord.consensus.log import EntryKind, LogEntry, LogPosition, make_entry, position_after
from coord.consensus.settings import Recovered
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
    """A journal and its disk; what is handed over waits until it is stored."""

    def __init__(self, tail_bytes_max: int = 600) -> None:
        self.disk = SimulatedDisk(disk_id=1)
        self.disk.is_damaged = True  # nothing is said of the epochs of its entries
        self.journal = Journal(Recovered(), self.disk, tail_bytes_max)

    def collect(self) -> None:
        persist = self.journal.collect()
        if persist is not None:
            self.disk.write(persist)

    def store(self, number: int | None = None) -> None:
        """Store what was handed over up to a number; without one, all that there is."""
        if number is None:
            self.collect()
            number = self.journal.number
        self.disk.sync(number)
        self.journal.stored(number)

    def recovered(self) -> Journal:
        """The journal after a restart."""
        return Journal(Recovered(self.disk.hard), self.disk, 600)

    def lead(self, epoch: int, entries: int = 0) -> list[LogEntry]:
        self.journal.promise(epoch)
        self.journal.adopt(epoch, (), self.journal.log.last.index)
        made = chained(self.journal.log.last, epoch, entries)
        self.journal.append(made)
        return made


def with_new_disk(bench: Bench) -> None:
    """Entry 2 is an uncommitted configuration that gives replica 3 disk 33."""
    bench.lead(1 << 16, 1)
    bench.journal.commit(1)
    members = (*MEMBERS[:2], attrs.evolve(MEMBERS[2], disk_id=33))
    bench.journal.append_configuration(attrs.evolve(CONFIGURATION, members=members))
