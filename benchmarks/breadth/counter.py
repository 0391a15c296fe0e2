"""The cost of one addition, while several processes add to a counter without a pause."""

import time
from functools import partial

from kazoo.retry import KazooRetry

from benchmarks.breadth.meter import Cost, Meter, expect
from benchmarks.uses.client_processes import Report, start_processes
from benchmarks.uses.libraries import Address, Kazoo
from benchmarks.uses.measurement import Setup


def add(meter: Meter, writers: int) -> Cost:
    """Measure until each writer has finished the addition that it was making after --seconds."""
    stage = meter.stage
    with start_processes([partial(_write, stage, at) for at in stage.addresses(writers)]) as team:
        team.hear()
        with meter.sample(team.cpu_seconds):
            team.tell(time.monotonic() + stage.seconds)
            waits = team.hear()
        team.tell()
        adds = sum(map(len, waits))
        expect("the counter", {*team.hear()}, {adds})
    # The last addition of a writer that had to wait can end long after the others have stopped.
    rate = (adds - writers) / stage.seconds
    longest_ms = 1000 * max(max(each) for each in waits)
    whole = meter.median()
    return Cost(
        1000 * sum(map(sum, waits)) / adds,
        whole.client_ms / adds,
        whole.servers_ms / adds,
        whole.requests / adds,
        f"{rate:,.0f} adds a second; the slowest took {longest_ms:,.0f} ms",
    )


def _write(stage: Setup, address: Address, report: Report) -> None:
    with stage.connect(address) as library:
        zk = library.handle
        zk.ensure_path(stage.name)
        if isinstance(library, Kazoo):
            zk.retry = KazooRetry(max_tries=-1)  # by default, the first conflict raises
            add_one = partial(zk.Counter(stage.name).__add__, 1)
        else:
            add_one = partial(zk.counter(stage.name).add, 1)
        deadline = report(None)
        waits: list[float] = []
        while (began := time.monotonic()) < deadline or not waits:
            add_one()
            waits.append(time.monotonic() - began)
        report(waits)
        zk.sync(stage.name)
        report(int(zk.get(stage.name)[0]))
