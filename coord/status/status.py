"""What a replica says of itself at one moment: the record that every page and word is made of."""

from collections.abc import Callable, Generator, Iterator, Sequence
from functools import partial

from coord.consensus.configuration import Configuration
from coord.consensus.node import Node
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
"""Session ids, each with up to SLICE_NAMES paths. The state may change between two of them."""


@frozen
class ConnectionStatus:
    """One client connection."""

    address: str
    """Peer as host:port."""
    is_secure: bool
    """Whether it is over TLS."""
    queued: int
    """Requests without an answer."""
    received: int
    """Requests so far."""
    sent: int
    """Replies so far."""
    session_id: int
    """0: not attached."""
    is_local: bool
    """Whether this replica knows the session alone."""
    timeout_ms: int
    """Negotiated session timeout."""
    last_opcode: int
    """Op code of the newest request."""


@frozen
class ConnectionStatuses:
    """The client connections of a replica; each is described only when somebody asks for it."""

    _connections: tuple[Connection, ...]

    def __len__(self) -> int:
        return len(self._connections)

    def __iter__(self) -> Iterator[ConnectionStatus]:
        return map(_described, self._connections)

    @property
    def local_count(self) -> int:
        """How many have a session that this replica knows alone."""
        return sum(each.is_local for each in self._connections)

    @property
    def syncing_count(self) -> int:
        """How many wait for the leader's answer to a sync."""
        return sum(each.sync is not None for each in self._connections)


@frozen
class Windows:
    """What replicas commit without the leader; all 0 where there are no fast quorums."""

    window: int
    """The one in which writes of clients here are offered to all voters; 0: the leader has them."""
    votes: tuple[tuple[int, int], ...]
    """Index and chain of the first entries for which it has voted, and which are not decided."""
    committed: int
    """Entries that were committed while there was a leader, since the start."""
    by_votes: int
    """Those among them that voters decided without it."""
    collisions: int
    """Leader: windows that ended because writes had met."""
    settled: int
    """Leader: entries that it appended itself when a window ended."""


@frozen
class Undecided:
    """What may become of the end of the log depends on this, and on the same of the others."""

    voters: tuple[int, ...]
    """Who decides: replica ids, ascending."""
    needed: tuple[tuple[tuple[int, ...], str], ...]
    """Voters and quorums of each configuration in force: two while the ensemble changes."""
    adopted_epoch: int
    """Epoch whose leader's history is on the disk; a later one may be promised."""
    durable_index: int
    """Newest entry that is on the disk."""
    newest: tuple[tuple[int, int], ...]
    """Index and epoch of the newest entries that are not known to be committed, a few."""
    windows: Windows
    """What is decided without the leader."""


@frozen
class Votes:
    """Who counts, as far as this replica knows."""

    configured: tuple[int, ...]
    """The voters, ascending."""
    counting: tuple[int, ...]
    """Those who are heard, with the disk with which they were admitted."""
    lost: tuple[int, ...]
    """Those who run without that disk: they follow, and do not vote."""
    spare_for_election: int
    """So many more may fail, whichever they are, and a leader can be elected; -1: none can."""
    spare_for_replication: int
    """So many more may fail, and a leader can commit; -1: none can."""


@frozen
class Peer:
    """Another member, as the leader sees it."""

    replica: int
    """Its id."""
    stored: int
    """It has stored the log up to here, in this epoch; -1 while it has not adopted it."""
    is_heard: bool
    """Whether it answers."""
    is_voter: bool
    """Whether it counts."""

    @property
    def is_in_step(self) -> bool:
        """Whether it follows, and has adopted the leader's history."""
        return self.is_heard and self.stored >= 0


@frozen
class Status:
    """A replica at one moment."""

    replica_id: int
    """Its id."""
    mode: str
    """"leader", "follower", "observer", "standalone", "read-only" or "looking"."""
    serving: bool
    """Whether it has a leader that a quorum confirms (its lease holds)."""
    epoch: int
    """Epoch it follows or leads."""
    leader: int
    """Replica id of the leader; 0: none known."""
    zxid: int
    """Newest operation applied here."""
    commit_index: int
    """Newest entry known to be committed."""
    applied_index: int
    """Newest entry applied here."""
    last_index: int
    """Newest entry in the log."""
    undecided: Undecided
    """What is known of entries that are not committed."""
    digest: int
    """Digest over all paths, data, ACLs, stats and sessions."""
    configuration: Configuration | None
    """Who belongs to the ensemble; None: it is not founded yet."""
    missing: str
    """Which quorum cannot be had, in words; empty: none."""
    votes: Votes
    """Who counts."""
    disk_reserve: DiskReserve
    """What it knows of the room on the disks."""
    warnings: tuple[str, ...]
    """What an operator should look at."""
    connections: ConnectionStatuses
    """All client connections here."""
    throttle: Throttle
    """Knows how many clients asked for a session."""
    session_count: int
    """Sessions of the whole ensemble."""
    sessions: Callable[[], Iterator[tuple[int, int]]]
    """Goes through session id and timeout in ms of each."""
    ephemeral_count: int
    """Ephemeral znodes."""
    ephemerals: Callable[[], Listing]
    """Goes through session ids and ephemeral paths; one with many comes several times."""
    watchers: int
    """Connections with a watch."""
    watched_paths: int
    """Paths that are watched."""
    watches: int
    """All watches."""
    watched: Callable[[], Listing]
    """Goes through session ids and the paths that they watch; one with many comes several times."""
    watching: Callable[[], Iterator[tuple[bytes, list[int]]]]
    """Goes through the watched paths, each with the ids of the sessions that watch it."""
    node_count: int
    """Znodes, /zookeeper included; the root counts twice, as in ZooKeeper."""
    data_bytes: int
    """Approximate size of all data and paths."""
    outstanding: int
    """Writes of this replica's clients that wait for a commit."""
    total: RequestCounts
    """Requests and replies since the start."""
    writes: Durations
    """How long they took, from their arrival here to their reply."""
    recent: RequestCounts
    """Requests and replies since an operator let them be counted anew, or since the start."""
    recent_writes: Durations
    """How long those since then took."""
    measurements: Measurements
    """How long other things took, and the process."""
    uptime_ms: int
    """Since the start of the process."""
    peers: tuple[Peer, ...]
    """Leader only: the other members."""
    majority_lag: int
    """Leader only: entries that are committed and not yet on a majority."""
    settings: tuple[tuple[str, str], ...]
    """Configuration as the word `conf` prints it."""
    environment: tuple[tuple[str, str], ...]
    """Host and interpreter as the word `envi` prints them."""
    disk_hangs: bool = False
    """Whether a write of the log does not come to its end."""
    files_gone: bool = False
    """Whether files of the data folder were deleted, moved or replaced since the start."""
    followed_until_s: int = 0
    """Up to when `coord backup --follow` has all, since 1970; 0: it has not asked here."""
    rehearsed_s: int = 0
    """When a restore of its folder was last rehearsed, since 1970; 0: it has told of none here."""

    @property
    def pending_syncs(self) -> int:
        """Syncs of this replica's clients that wait for the leader; each has one at a time."""
        return self.connections.syncing_count

    @property
    def ensemble(self) -> int:
        """Ensemble id; 0: not founded yet."""
        return 0 if self.configuration is None else self.configuration.ensemble

    @property
    def quorums(self) -> str:
        """Text form of the quorum system in force."""
        return "" if self.configuration is None else self.configuration.quorums

    @property
    def latency_ms(self) -> tuple[int, float, int]:
        """Least, mean and greatest time that a write took."""
        return _extremes(self.writes)

    @property
    def recent_latency_ms(self) -> tuple[int, float, int]:
        """The same of `recent_writes`."""
        return _extremes(self.recent_writes)


def _extremes(durations: Durations) -> tuple[int, float, int]:
    return int(durations.least_ms), durations.mean_ms, int(durations.greatest_ms)


NEWEST_SHOWN = 8
"""Entries beyond the commit index of which a replica tells the epochs; and votes behind the log."""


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
    """A session that has ended by its turn is left out."""
    for session in tuple(machine.sessions()):
        if (known := machine.session(session)) is not None:
            yield session, known.timeout_ms


def _watched(replica: Replica) -> Listing:
    """A connection that has gone by its turn watches nothing."""
    watches = replica.clients.watches
    for connection in tuple(replica.clients.connections):
        paths = watches.paths_of(connection)
        count = max(1, SLICE_NAMES // (1 + watches.bytes_of(connection) // (len(paths) * 400 + 1)))
        for start in range(0, len(paths), count):  # fewer where they are long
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
        windows=_windows(node),
    )


def _windows(node: Node) -> Windows:
    counts = node.window_counts
    return Windows(
        window=node.window,
        votes=node.newest_votes(NEWEST_SHOWN),
        committed=counts.committed,
        by_votes=counts.by_votes,
        collisions=counts.collisions,
        settled=counts.settled,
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
