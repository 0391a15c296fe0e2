"""Measures what one use costs: time, processor time and requests."""

import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial

import attrs

from benchmarks.uses.client_processes import Failed, Report, start_processes
from benchmarks.uses.libraries import Address, PeerLibrary
from benchmarks.uses.measurement import Setup
from tests.support.processes import PATIENCE_S


@attrs.frozen
class Cost:
    """What one use costs."""

    ms: float
    """The time from its start to its end."""
    client_ms: float
    """The processor time of the program or the command."""
    servers_ms: float
    """The processor time of all servers together."""
    requests: float
    """The requests that the servers have received, including pings."""
    remark: str = ""
    """A further figure that only some rows have, with its unit."""


def cpu_seconds(pid: int) -> float:
    """Return a process's processor time, by the clock of clock_getcpuclockid."""
    return time.clock_gettime(~pid << 3 | 2)


class Meter:
    """Takes the samples of one row at one size. It also works in a forked process."""

    def __init__(self, stage: Setup) -> None:
        self.stage = stage
        # Only the servers' parent process can tell whether they run.
        self.address: Address = stage.addresses(1)[0]
        self._pids = stage.servers.pids
        self._samples: list[Cost] = []
        self._asking = -self._received() + self._received()
        """What the question adds to the count: ZooKeeper takes it for a request."""

    def connect(self) -> PeerLibrary:
        """Connect a blocking client to a follower."""
        return self.stage.connect(self.address)

    @contextmanager
    def sample(self, client_seconds: Callable[[], float] = time.process_time) -> Iterator[None]:
        """Measure a block. `client_seconds` returns the client's processor time so far."""
        clocks = (time.perf_counter, client_seconds, self._servers_seconds)
        received = self._received()
        began = [clock() for clock in clocks]
        yield
        ms, client_ms, servers_ms = (1000 * (e() - at) for e, at in zip(clocks, began, strict=True))
        requests = self._received() - received - self._asking
        self._samples.append(Cost(ms, client_ms, servers_ms, requests))

    def turns(self) -> Iterator[int]:
        """Count from 1 to --samples, but stop once the samples have taken --seconds."""
        deadline = time.monotonic() + self.stage.seconds
        for turn in range(1, self.stage.samples + 1):
            yield turn
            if time.monotonic() > deadline:
                return

    def median(self, remark: str = "") -> Cost:
        """Return the median of the samples, computed separately for each figure."""
        columns = zip(*(attrs.astuple(each)[:-1] for each in self._samples), strict=True)
        ms, client_ms, servers_ms, requests = map(statistics.median, columns)
        return Cost(ms, client_ms, servers_ms, requests, remark)

    def _servers_seconds(self) -> float:
        return sum(map(cpu_seconds, self._pids))

    def _received(self) -> int:
        servers = self.stage.servers
        answers = (servers.send_word(each, "srvr", PATIENCE_S) for each in servers.ids)
        return sum(int(each.partition("Received:")[2].split()[0]) for each in answers)


Use = Callable[[Meter, int], Cost]
"""Measures one row at one size."""


def forked(use: Use) -> Use:
    """Run a use in its own process, so that it leaves neither threads nor garbage behind."""

    def run(meter: Meter, size: int, report: Report) -> None:
        report(use(meter, size))

    def measure(meter: Meter, size: int) -> Cost:
        with start_processes([partial(run, meter, size)]) as program:
            cost: Cost = program.hear()[0]
        return cost

    return measure


def expect(what: str, found: object, wanted: object) -> None:
    """Fail the row if a use has given a wrong result."""
    if found != wanted:
        raise Failed(f"{what} is {found!r:.60}, and should be {wanted!r:.60}")


def fill(library: PeerLibrary, paths: Sequence[str], data: bytes = b"") -> None:
    """Create znodes in transactions, with coord's client or with kazoo. Parents come first."""
    for start in range(0, len(paths), 1000):
        transaction = library.handle.transaction()
        for path in paths[start : start + 1000]:
            transaction.create(path, data)
        expect("an error", [each for each in transaction.commit() if type(each) is not str], [])


def fill_tree(library: PeerLibrary, root: str, size: int) -> None:
    """Create a tree of `size` znodes, at least two: the root, and folders of up to 99 leaves."""
    library.handle.ensure_path(root)
    below = (f"d{n // 100}/leaf-{n:031}" if n % 100 else f"d{n // 100}" for n in range(size - 1))
    fill(library, [f"{root}/{each}" for each in below])
