"""`Status` describes a replica at one moment. All pages and four-letter words are built from it."""

from collections.abc import Callable, Generator, Iterator, Sequence
from functools import partial

from coord.consensus.configuration import Configuration, EnsembleMember
from coord.consensus.node import Node
from coord.consensus.role import WindowCounts
from coord.frozen import frozen
from coord.operations.machine import StateMachine
from coord.operations.slices import SLICE_NAMES
from coord.quorums.tolerance import spare
from coord.replica.connections import Connection
from coord.replica.disk_reserve import DiskReserve
from coord.replica.measurements import Durations, Measurements, RequestCounts
from coord.replica.replica import Replica
from coord.replica.throttle import Throttle
from coord.status.quorums import majority_lag, missing, needed, silent, votes

Listing = Generator[tuple[int, Sequence[bytes]], None, None]
"""Session ids, each with up to SLICE_NAMES paths. A session may recur, and the state may change
between two items."""


@frozen
class ConnectionStatus:
    """One client connection."""

    address: str
    is_secure: bool
    queued: int
    """Requests without a reply yet."""
    received: int
    sent: int
    session_id: int
    """0 if no session is attached."""
    is_local: bool
    timeout_ms: int
    last_opcode: int


@frozen
class ConnectionStatuses:
    """A replica's client connections. Each is described only on demand."""

    _connections: tuple[Connection, ...]

    def __len__(self) -> int:
        return len(self._connections)

    def __iter__(self) -> Iterator[ConnectionStatus]:
        return map(_described, self._connections)

    @property
    def local_count(self) -> int:
        """The number of connections with a local session."""
        return sum(each.is_local for each in self._connections)

    @property
    def syncing_count(self) -> int:
        """The number of connections that wait for a sync."""
        return sum(each.sync is not None for each in self._connections)


@frozen
class Undecided:
    """The uncommitted end of the log. `coord status --explain` compares it across replicas."""

    voters: tuple[int, ...]
    needed: tuple[tuple[tuple[int, ...], str], ...]
    """The voters and quorums of each configuration in force: two during a change."""
    adopted_epoch: int
    """The epoch whose history is on the disk. A later one may be promised."""
    durable_index: int
    newest: tuple[tuple[int, int], ...]
    """The index and epoch of the newest entries that are not known to be committed."""
    window: int
    """The fast path's open window; 0 if writes go through the leader."""
    votes: tuple[tuple[int, int], ...]
    """The index and chain of this replica's first undecided votes."""
    counts: WindowCounts


@frozen
class Votes:
    """The voters, as far as this replica knows."""

    configured: tuple[int, ...]
    counting: tuple[int, ...]
    """Those that answer, and have the disk with which they were admitted."""
    lost: tuple[int, ...]
    """Those that run without that disk. They follow, but do not vote."""
    spare_for_election: int
    """How many more voters may fail, whichever they are; -1 if the quorum is missing already."""
    spare_for_replication: int


@frozen
class Peer:
    """Another member, as the leader sees it."""

    replica: int
    stored: int
    """The last index that it has stored; -1 until it has adopted the leader's history."""
    is_heard: bool
    is_voter: bool

    @property
    def is_in_step(self) -> bool:
        """Whether it answers, and has adopted the leader's history."""
        return self.is_heard and self.stored >= 0


@frozen
class Status:
    """A replica at one moment. The help texts in `metrics` explain the plain figures."""

    replica_id: int
    mode: str
    """"leader", "follower", "observer", "standalone", "read-only" or "looking"."""
    serving: bool
    """Whether it has a leader that a quorum confirms, so that its lease holds."""
    epoch: int
    leader: int
    """0 if none is known."""
    zxid: int
    commit_index: int
    applied_index: int
    last_index: int
    undecided: Undecided
    digest: int
    configuration: Configuration | None
    """None before the founding."""
    missing: str
    """The missing quorum, in words; "" if none."""
    votes: Votes
    disk_reserve: DiskReserve
    warnings: tuple[str, ...]
    connections: ConnectionStatuses
    throttle: Throttle
    session_count: int
    sessions: Callable[[], Iterator[tuple[int, int]]]
    """Yields each session's id and timeout in ms."""
    ephemeral_count: int
    ephemerals: Callable[[], Listing]
    watchers: int
    """Connections with a watch."""
    watched_paths: int
    watches: int
    watched: Callable[[], Listing]
    watching: Callable[[], Iterator[tuple[bytes, list[int]]]]
    """Yields each watched path with the ids of its sessions."""
    node_count: int
    """The root counts twice, as in ZooKeeper."""
    data_bytes: int
    outstanding: int
    total: RequestCounts
    writes: Durations
    recent: RequestCounts
    """Like `total`, but since the last `srst`. The same goes for `recent_writes`."""
    recent_writes: Durations
    measurements: Measurements
    uptime_ms: int
    peers: tuple[Peer, ...]
    """Empty except on a leader."""
    majority_lag: int
    settings: tuple[tuple[str, str], ...]
    """The output of the word `conf`."""
    environment: tuple[tuple[str, str], ...]
    """The output of the word `envi`."""
    disk_hangs: bool = False
    files_gone: bool = False
    followed_until_s: int = 0
    rehearsed_s: int = 0

    @property
    def members(self) -> tuple[EnsembleMember, ...]:
        """The ensemble's members; none before the founding."""
        return () if self.configuration is None else self.configuration.members

    @property
    def ensemble(self) -> int:
        """The ensemble's id; 0 before the founding."""
        return 0 if self.configuration is None else self.configuration.ensemble

    @property
    def quorums(self) -> str:
        """The quorum system in force, as text."""
        return "" if self.configuration is None else self.configuration.quorums

    @property
    def latency_ms(self) -> tuple[int, float, int]:
        """The least, mean and greatest duration of a write."""
        return _extremes(self.writes)

    @property
    def recent_latency_ms(self) -> tuple[int, float, int]:
        """Like `latency_ms`, but since the last `srst`."""
        return _extremes(self.recent_writes)


def _extremes(durations: Durations) -> tuple[int, float, int]:
    return int(durations.least_ms), durations.mean_ms, int(durations.greatest_ms)


NEWEST_SHOWN = 8
"""How many uncommitted entries, and how many votes, a status lists."""


def status_of(
    replica: Replica,
    settings: tuple[tuple[str, str], ...] = (),
    environment: tuple[tuple[str, str], ...] = (),
    started_ms: int = 0,
    warnings: tuple[str, ...] = (),
) -> Status:
    """Describe a replica as it is now."""
    node, clients, machine = replica.node, replica.clients, replica.machine
    return Status(
        replica_id=replica.id,
        mode=_mode(replica),
        serving=replica.serves,
        epoch=node.epoch,
        leader=node.leader or 0,
        zxid=machine.zxid,
        commit_index=node.commit_index,
        applied_index=replica.applied.index,
        last_index=node.last_index,
        undecided=_undecided(node),
        digest=machine.digest,
        configuration=node.configuration,
        missing=missing(replica),
        votes=_votes(replica),
        disk_reserve=clients.disk_reserve,
        warnings=warnings + _findings(replica),
        connections=ConnectionStatuses(tuple(clients.connections)),
        throttle=clients.admission.throttle,
        session_count=machine.session_count,
        sessions=partial(_sessions, machine),
        ephemeral_count=machine.ephemeral_count,
        ephemerals=machine.ephemerals,
        watchers=clients.watches.watcher_count,
        watched_paths=clients.watches.path_count,
        watches=clients.watches.count,
        watched=partial(_watched, replica),
        watching=partial(_watching, replica),
        node_count=machine.node_count + 1,
        data_bytes=machine.data_bytes,
        outstanding=len(clients.origin.pending),
        total=clients.request_counts(),
        writes=clients.latency.durations(),
        recent=_recent_requests(replica),
        recent_writes=clients.latency.recent(),
        measurements=replica.measurements,
        uptime_ms=replica.now_ms - started_ms,
        peers=_peers(replica),
        majority_lag=majority_lag(node),
        settings=settings,
        environment=environment,
    )


def _recent_requests(replica: Replica) -> RequestCounts:
    total, before = replica.clients.request_counts(), replica.measurements.reset_at
    return RequestCounts(total.received - before.received, total.sent - before.sent)


def _described(connection: Connection) -> ConnectionStatus:
    return ConnectionStatus(
        address=connection.address,
        is_secure=connection.transport.is_secure,
        queued=len(connection.queue),
        received=connection.received_count,
        sent=connection.sent_count,
        session_id=connection.session_id,
        is_local=connection.is_local,
        timeout_ms=connection.timeout_ms,
        last_opcode=connection.last_operation,
    )


def _sessions(machine: StateMachine) -> Iterator[tuple[int, int]]:
    """Skip the sessions that end during the listing."""
    for session in tuple(machine.sessions()):
        if (known := machine.session(session)) is not None:
            yield session, known.timeout_ms


def _watched(replica: Replica) -> Listing:
    watches = replica.clients.watches
    for connection in tuple(replica.clients.connections):
        paths = watches.paths_of(connection)
        count = max(1, SLICE_NAMES // (1 + watches.bytes_of(connection) // (len(paths) * 400 + 1)))
        for start in range(0, len(paths), count):  # fewer at a time if they are long
            yield connection.session_id, paths[start : start + count]


def _watching(replica: Replica) -> Iterator[tuple[bytes, list[int]]]:
    for path, watchers in replica.clients.watches.by_path():
        yield path, [each.session_id for each in watchers if isinstance(each, Connection)]


def _undecided(node: Node) -> Undecided:
    membership = node.membership
    in_force = () if membership.is_founding else membership.electorates
    return Undecided(
        voters=membership.voters,
        needed=tuple((each.voters, each.system.text) for each in in_force),
        adopted_epoch=node.adopted_epoch,
        durable_index=node.durable_index,
        newest=node.newest_uncommitted(NEWEST_SHOWN),
        window=node.window,
        votes=node.newest_votes(NEWEST_SHOWN),
        counts=node.window_counts,
    )


def _findings(replica: Replica) -> tuple[str, ...]:
    reload = ("it serves nobody: its state is fetched from the leader anew",)
    return (reload if replica.reload.is_needed else ()) + replica.disk_reserve.warnings()


def _mode(replica: Replica) -> str:
    node = replica.node
    if replica.clients.admission.is_read_only:
        return "read-only"
    if not node.established or replica.reload.is_needed:
        return "looking"
    if node.leader == replica.id:
        return "standalone" if not node.membership.others else "leader"
    return "follower" if node.membership.is_voter else "observer"


def _votes(replica: Replica) -> Votes:
    membership = replica.node.membership
    up, lost = votes(replica)
    return Votes(
        configured=membership.voters,
        counting=tuple(sorted(up)),
        lost=tuple(sorted(lost)),
        spare_for_election=spare(needed(membership).elects, up),
        spare_for_replication=spare(needed(membership).replicates, up),
    )


def _peers(replica: Replica) -> tuple[Peer, ...]:
    mute, ready = silent(replica), replica.links.ready
    return tuple(
        Peer(
            replica=item.peer,
            stored=item.stored,
            is_heard=item.peer in ready and item.peer not in mute,
            is_voter=item.counts,
        )
        for item in replica.node.peers
    )
