"""Measure an ensemble on loopback: throughput, latency, processor time and log syncs.

    python -m benchmarks ensemble --replicas 3 --against zookeeper etcd --json out.json
    python -m benchmarks ensemble --secure --against zookeeper
    python -m benchmarks ensemble --secure --against plain --rows get 8x100

All ensembles run at the same time. After a warm-up the rounds alternate between them, so that
background load affects them about equally. A figure is the median of the rounds, and a ratio is
that of two medians.
"""

import argparse
import json
import statistics
import sys
import tempfile
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

import attrs

from benchmarks import etcd, plot, workloads
from benchmarks.load import (
    CLIENTS,
    Load,
    LoadSession,
    LoadSource,
    Measurement,
    Pipeline,
    close,
    pipeline,
)
from benchmarks.login import login_at
from benchmarks.workloads import EncodedRequests
from coord.base.text.duration import seconds_of
from tests.support.machine import NotCompiled, slow_disk, slow_links
from tests.support.processes import reserve_ports
from tests.support.runs import print_version
from tests.support.secure_servers import SecureCoordEnsemble, SecureZooKeeperEnsemble
from tests.support.servers import (
    JVM_BENCHMARK,
    CoordEnsemble,
    ProcessEnsemble,
    ZooKeeperEnsemble,
    zookeeper_missing,
)

TICK_MS = 2000
DELAY_MS_MAX = 1000.0
"""The largest delay allowed. With a larger one, the servers would consider each other dead."""
SHAPES = {"1x1": (1, 1), "64x1": (64, 1), "8x100": (8, 100)}
"""The client setups, by name: (connections, requests in flight on each connection)."""
LOADS = ("set", "create", "get", "mixed")
READ_PERCENT = {"set": 0, "get": 100, "mixed": 90}
DELETING_DEPTH = 200
OTHERS = ("zookeeper", "etcd")
COMPARED = (*OTHERS, "plain")
"""The systems that --against accepts. `plain` is coord without TLS and logins."""
# For each system, the metric that counts its log syncs.
SYNC_COUNTERS = {
    "coord": "zk_log_syncs",
    "zookeeper": "zk_cnt_fsynctime",
    "etcd": "etcd_disk_wal_fsync_duration_seconds_count",
}

Start = Callable[[], Sequence[LoadSource]]
"""A function that makes the clients send their first requests, and returns the clients."""


@attrs.frozen
class Row:
    """One row of the table: a kind of load, and the number of clients that generate it."""

    load: str
    """The kind of load: set, create, get or mixed (90 % get)."""
    connections: int
    """The number of clients, which are spread over the replicas."""
    depth: int
    """The number of requests that each client keeps in flight; 1 is a synchronous client."""
    client: str = "coord"
    """The client library that the load generator imitates: a key of `CLIENTS`."""

    @property
    def parents(self) -> list[bytes]:
        """For each client, the path below which it creates its znodes."""
        return [b"/benchmark/c%03d" % n for n in range(self.connections)]

    def __str__(self) -> str:
        return f"{self.load} {self.connections}x{self.depth}"


@attrs.frozen
class Figures:
    """The results of one round of measurement, or the medians of several rounds."""

    throughput: float
    """Operations a second."""
    p50_ms: float
    """The median latency, in milliseconds."""
    p99_ms: float
    """The 99th percentile of the latency, in milliseconds."""
    cpu_us: float
    """The CPU time of all servers together, in microseconds per operation."""
    syncs: float | None
    """Log syncs a second, of all servers together; None if the servers have no such metric."""
    loader_us: float
    """The CPU time of the load generator, in microseconds per operation."""


def log_syncs(ensemble: ProcessEnsemble) -> int | None:
    """Count the log syncs of all servers so far; return None if a server reports no count."""
    key = SYNC_COUNTERS[ensemble.kind]
    counts = [ensemble.metrics(i).get(key) for i in ensemble.ids]
    return None if None in counts else sum(int(float(count or 0)) for count in counts)


def addresses(ensemble: ProcessEnsemble, count: int) -> list[tuple[str, int]]:
    """Return `count` addresses, spread evenly over the replicas, followers first."""
    # Followers come first so that a single client never lands at the leader, where a write reaches
    # a quorum sooner.
    replicas = [*ensemble.followers(), ensemble.leader()]
    return [ensemble.address(replicas[n % len(replicas)]) for n in range(count)]


def connect(ensemble: ProcessEnsemble, count: int, client: str = "coord") -> list[LoadSession]:
    """Open sessions, spread over the replicas."""
    login = login_at(ensemble)
    return [LoadSession(address, login, client) for address in addresses(ensemble, count)]


def run_out(
    connections: Sequence[LoadSession], batches: Sequence[Iterator[EncodedRequests]]
) -> None:
    """Send a finite list of requests on each connection, and wait for the last reply."""
    pairs = zip(connections, batches, strict=True)
    Load([Pipeline(connection, load, DELETING_DEPTH) for connection, load in pairs]).run_out()


def prepare(ensemble: ProcessEnsemble) -> None:
    """Create the znodes, or etcd's keys, that the loads read and write."""
    if ensemble.kind == "etcd":
        etcd.prepare(ensemble)
        return
    connection = LoadSession(ensemble.address(ensemble.leader()), login_at(ensemble))
    has_parent = isinstance(ensemble, SecureCoordEnsemble)  # the user's grant has created it
    run_out([connection], [workloads.keys(has_parent=has_parent)])
    close([connection])


@contextmanager
def zookeeper_clients(ensemble: ProcessEnsemble, row: Row) -> Iterator[Start]:
    """Connect a row's clients with ZooKeeper's protocol, and yield a function that starts them.

    The znodes that they create are deleted after the block.
    """
    connections = connect(ensemble, row.connections, row.client)
    loads: list[Iterator[EncodedRequests]]
    if row.load == "create":
        run_out(connections, [workloads.parent(path) for path in row.parents])
        loads = [workloads.creates(path) for path in row.parents]
    else:
        loads = [workloads.mixed(seed, READ_PERCENT[row.load]) for seed in range(row.connections)]
    pipelines: list[LoadSource] = []

    def start() -> Sequence[LoadSource]:
        pipelines.extend(
            pipeline(*pair, row.depth) for pair in zip(connections, loads, strict=True)
        )
        return pipelines

    yield start
    if row.load == "create":
        pairs = zip(row.parents, pipelines, strict=True)
        run_out(connections, [workloads.deletes(path, one.done) for path, one in pairs])
    close(connections)


@contextmanager
def etcd_clients(ensemble: ProcessEnsemble, row: Row) -> Iterator[Start]:
    """Connect a row's clients to etcd, and yield a function that starts them.

    The keys that they create are deleted after the block.
    """
    connections = [etcd.connect(address) for address in addresses(ensemble, row.connections)]
    if row.load == "create":
        loads = [etcd.creates(path) for path in row.parents]
    else:
        loads = [etcd.mixed(seed, READ_PERCENT[row.load]) for seed in range(row.connections)]

    def start() -> Sequence[LoadSource]:
        for connection, load in zip(connections, loads, strict=True):
            connection.start(load, row.depth)
        return connections

    yield start
    for connection in connections:
        connection.socket.close()
    etcd.tidy(ensemble)


def measure(
    ensemble: ProcessEnsemble, row: Row, *, warm_up: float, seconds: float, pause_ms: float = 0.0
) -> Figures:
    """Measure one round of a row. Synchronous clients pause for `pause_ms` on average."""
    clients = etcd_clients if ensemble.kind == "etcd" else zookeeper_clients
    with clients(ensemble, row) as start:
        syncs = log_syncs(ensemble)
        cpu = [0.0, 0.0]
        result = Load(start(), pause_ms / 1000 if row.depth == 1 else 0.0).run(
            warm_up=warm_up,
            seconds=seconds,
            at_start=lambda: cpu.__setitem__(0, ensemble.cpu_seconds()),
            at_end=lambda: cpu.__setitem__(1, ensemble.cpu_seconds()),
        )
        later = log_syncs(ensemble)
    synced = None if syncs is None or later is None else (later - syncs) / (warm_up + seconds)
    return figures(result, cpu[1] - cpu[0], synced)


def figures(result: Measurement, cpu_seconds: float, syncs: float | None) -> Figures:
    """Convert the totals of one round to rates, percentiles and costs per operation."""
    return Figures(
        throughput=result.operations / result.seconds,
        p50_ms=result.latency_ms(50),
        p99_ms=result.latency_ms(99),
        cpu_us=cpu_seconds / result.operations * 1e6,
        syncs=syncs,
        loader_us=result.loader_seconds / result.operations * 1e6,
    )


def median(rounds: Sequence[Figures]) -> Figures:
    """Return the median of the rounds, computed separately for each figure."""

    def middle(name: str) -> float:
        return float(statistics.median(getattr(one, name) for one in rounds))

    counted = all(one.syncs is not None for one in rounds)
    return Figures(
        throughput=middle("throughput"),
        p50_ms=middle("p50_ms"),
        p99_ms=middle("p99_ms"),
        cpu_us=middle("cpu_us"),
        syncs=middle("syncs") if counted else None,
        loader_us=middle("loader_us"),
    )


HEADINGS = (
    f"{'load':<14}{'servers':<11}{'op/s':>11}{'p50 ms':>9}{'p99 ms':>9}"
    f"{'cpu us/op':>11}{'syncs/s':>9}{'loader us':>11}"
)


def line(row: Row, kind: str, shown: Figures) -> str:
    """Format one line of the table."""
    syncs = "-" if shown.syncs is None else f"{shown.syncs:,.0f}"
    return (
        f"{row!s:<14}{kind:<11}{shown.throughput:>11,.0f}{shown.p50_ms:>9.2f}{shown.p99_ms:>9.2f}"
        f"{shown.cpu_us:>11.2f}{syncs:>9}{shown.loader_us:>11.2f}"
    )


def ratios(ours: Figures, theirs: Figures) -> dict[str, float]:
    """Divide one system's throughput, latencies and server CPU time by another system's."""
    return {
        "throughput": ours.throughput / theirs.throughput,
        "p50_ms": ours.p50_ms / theirs.p50_ms,
        "p99_ms": ours.p99_ms / theirs.p99_ms,
        "cpu_us": ours.cpu_us / theirs.cpu_us,
    }


def ratio_line(shown: dict[str, float]) -> str:
    """Format the table's line with the ratios between two systems."""
    return (
        f"{'':<14}{'ratio':<11}{shown['throughput']:>11.2f}{shown['p50_ms']:>9.2f}{shown['p99_ms']:>9.2f}"
        f"{shown['cpu_us']:>11.2f}"
    )


def reported(row: Row, medians: dict[str, Figures]) -> dict[str, object]:
    """Print a row, with the ratio of the first ensemble to each other one; return it for JSON."""
    entry: dict[str, object] = {"row": str(row)}
    ours = next(iter(medians.values()))
    against = {}
    for number, (kind, shown) in enumerate(medians.items()):
        print(line(row, kind, shown), flush=True)
        entry[kind] = attrs.asdict(shown)
        if number:
            against[kind] = ratios(ours, shown)
            print(ratio_line(against[kind]), flush=True)
    if against:
        entry |= {"ratios": next(iter(against.values())), "ratios_to": against}
    return entry


def chosen(names: Iterable[str], words: Collection[str] | None) -> list[str]:
    """Return the `names` that --rows mentions, or all `names` if it mentions none of them."""
    return [name for name in names if name in (words or ())] or list(names)


def run(
    ensembles: Mapping[str, ProcessEnsemble], options: argparse.Namespace
) -> list[dict[str, object]]:
    """Measure each selected row, alternating between the ensembles; print and return the table."""
    loads = chosen(LOADS, options.rows)
    shapes = [SHAPES[shape] for shape in chosen(SHAPES, options.rows)]
    rows = [Row(load, *shape, options.client) for load in loads for shape in shapes]
    for ensemble in ensembles.values():
        prepare(ensemble)
        if not options.warm_up:
            continue
        for load in loads:
            row = Row(load, 8, 100, options.client)
            measure(ensemble, row, warm_up=0, seconds=options.warm_up / len(loads))
    if options.secure:
        print(f"The load generator imitates {CLIENTS[options.client]}.")
    print(HEADINGS)
    table: list[dict[str, object]] = []
    for row in rows:
        rounds: dict[str, list[Figures]] = {kind: [] for kind in ensembles}
        for _ in range(options.rounds):
            for kind, ensemble in ensembles.items():
                result = measure(
                    ensemble,
                    row,
                    warm_up=options.settle,
                    seconds=options.seconds,
                    pause_ms=options.pause_ms,
                )
                rounds[kind].append(result)
        medians = {kind: median(results) for kind, results in rounds.items()}
        table.append(reported(row, medians))
    return table


def delay_ms(text: str) -> float:
    """Parse a delay from the command line, and return it in ms. A bare number means ms."""
    try:
        delay = 1000 * seconds_of(text, "ms")
    except ValueError as wrong:
        raise argparse.ArgumentTypeError(str(wrong)) from None
    if delay > DELAY_MS_MAX:
        raise argparse.ArgumentTypeError(f"{text[:40]} is more than {DELAY_MS_MAX:.0f} ms")
    return delay


SLOWER = {
    "--disk-ms": "each flush to a server's disk takes so much longer",
    "--delay-ms": "so does each message between servers, one way: a round trip twice that",
    "--jitter-ms": "and a random time, now short, now long, which is this on average",
}
"""The options that simulate a slower disk or network, with their help texts."""
SECURE_HELP = (
    "run coord as `coord init --secure` sets it up, and ZooKeeper with TLS; clients use TLS and log"
    " in as an ordinary user"
)
AGAINST_HELP = "measure these beside it; plain is coord without --secure"
CLIENT_HELP = (
    "the client that the load generator imitates with --secure: coord's (the default) accepts"
    " replies that share a TLS record, and kazoo does not"
)


def parse(arguments: Sequence[str]) -> argparse.Namespace:
    """Read the command line."""
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks ensemble",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--replicas", type=int, default=3, metavar="N")
    parser.add_argument("--quorums", default="majority", metavar="TEXT")
    parser.add_argument("--servers", choices=("coord", *OTHERS), default="coord")
    parser.add_argument("--against", nargs="+", choices=COMPARED, help=AGAINST_HELP)
    parser.add_argument("--secure", action="store_true", help=SECURE_HELP)
    parser.add_argument("--client", choices=CLIENTS, default="coord", help=CLIENT_HELP)
    parser.add_argument(
        "--rows",
        nargs="+",
        choices=(*LOADS, *SHAPES),
        help="only these loads, only so many clients with so many requests in flight: set 1x1",
    )
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=2.0, help="of each round")
    parser.add_argument("--warm-up", type=float, default=12.0, help="seconds before the first row")
    parser.add_argument("--settle", type=float, default=0.5, help="seconds before each round")
    parser.add_argument("--data", type=Path, help="where the servers keep their data while it runs")
    for option, about in SLOWER.items():
        parser.add_argument(option, type=delay_ms, default=0.0, metavar="MS", help=about)
    parser.add_argument(
        "--pause-ms",
        type=delay_ms,
        default=0.0,
        metavar="MS",
        help="clients with one request in flight pause for a random time, which is this on average",
    )
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write the table there")
    parser.add_argument("--plot", type=Path, metavar="FILE.svg", help="also draw it there")
    options = parser.parse_args(arguments)
    against = [kind for kind in COMPARED if kind in (options.against or ())]
    options.kinds = [*dict.fromkeys([options.servers, *against])]
    options.against = " ".join(against) or None
    if options.disk_ms and "etcd" in options.kinds:
        parser.error("--disk-ms cannot slow etcd: Go flushes without the C library")
    if options.secure and "etcd" in options.kinds:
        parser.error("--secure does not set up TLS for etcd: leave out etcd, or --secure")
    if "plain" in options.kinds and not options.secure:
        parser.error("--against plain compares TLS with plain connections: add --secure")
    if options.plot and plot.MISSING:
        parser.error(plot.MISSING)
    for file in filter(None, (options.json, options.plot)):
        if not file.parent.is_dir():
            parser.error(f"there is no folder {file.parent}")
    return options


def ensemble_of(kind: str, folder: Path, options: argparse.Namespace) -> ProcessEnsemble:
    """Build the ensemble of one system, without starting it."""
    if kind == "coord" and options.secure:
        return SecureCoordEnsemble(folder / kind, options.replicas, quorums=options.quorums)
    if kind in ("coord", "plain"):
        return CoordEnsemble(
            folder / kind, options.replicas, tick_ms=TICK_MS, quorums=options.quorums
        )
    missing = etcd.etcd_missing() if kind == "etcd" else zookeeper_missing()
    if missing:
        sys.exit(missing)
    if kind == "etcd":
        return etcd.EtcdEnsemble(folder / kind, options.replicas, tick_ms=TICK_MS)
    if options.secure:
        return SecureZooKeeperEnsemble(folder / kind, options.replicas)
    return ZooKeeperEnsemble(folder / kind, options.replicas, tick_ms=TICK_MS, jvm=JVM_BENCHMARK)


@contextmanager
def standing(ensemble: ProcessEnsemble, options: argparse.Namespace) -> Iterator[ProcessEnsemble]:
    """Run an ensemble during a block, with the disk and network delays that `options` ask for."""
    if options.disk_ms:
        disk = slow_disk(ensemble.folder, options.disk_ms)
        for process in ensemble.processes.values():
            process.environment = {**process.environment, **disk}
    with ExitStack() as stack:
        if options.delay_ms or options.jitter_ms:
            relayed = dict(zip(ensemble.ids, reserve_ports(len(ensemble.ids)), strict=True))
            ensemble.relay(relayed)
            targets = {port: ensemble.peer_ports[i] for i, port in relayed.items()}
            delays = options.delay_ms, targets, options.jitter_ms
            stack.enter_context(slow_links(ensemble.folder, *delays))
        stack.enter_context(ensemble)
        print_version(ensemble)
        yield ensemble


def title(options: argparse.Namespace) -> str:
    """Return the plot's title, which describes the setup and any simulated delays."""
    words = [f"Ensembles of {options.replicas} on one machine"]
    if options.secure:
        words.append(f"with TLS and logins, clients like {options.client}'s")
    if options.disk_ms:
        words.append(f"a flush takes {options.disk_ms:g} ms longer")
    if options.delay_ms:
        words.append(f"a message between servers {options.delay_ms:g} ms longer")
    if options.jitter_ms:
        words.append(f"and by a random time, {options.jitter_ms:g} ms on average")
    if options.pause_ms:
        words.append(f"synchronous clients pause {options.pause_ms:g} ms on average")
    return ", ".join(words)


def main(arguments: Sequence[str]) -> int:
    """Run the benchmark."""
    options = parse(arguments)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=options.data)))
        described = [ensemble_of(kind, folder, options) for kind in options.kinds]
        try:
            ensembles = [stack.enter_context(standing(each, options)) for each in described]
        except NotCompiled as reason:
            sys.exit(str(reason))
        table = run(dict(zip(options.kinds, ensembles, strict=True)), options)
    if options.json:
        options.json.write_text(json.dumps({"options": vars(options), "table": table}, default=str))
    if options.plot:
        plot.draw(table, title(options), options.plot)
    return 0
