"""`Status` is the input of all pages and four-letter words: a replica, and figures about it."""

from collections.abc import Generator, Iterator, Sequence
from contextlib import closing
from itertools import combinations

from coord.base.frozen import frozen
from coord.core.operations.slices import SLICE_NAMES
from coord.core.quorums.tolerance import named
from coord.core.replica.clients.connections import Connection
from coord.core.replica.lag import FAR_MS
from coord.core.replica.peers.links import TOO_OLD
from coord.core.replica.replica import Replica
from coord.core.state.store import SumCheck
from coord.core.status.quorums import counted_voters, missing, silent
from coord.core.status.viewer import Viewer

Listing = Generator[tuple[int, Sequence[bytes]]]
"""Session ids, each with up to SLICE_NAMES paths. A session may recur, and the state may change
between two items."""
RELOADING = (
    "this replica serves no clients until it has fetched its state from the leader again: wait, or"
    " use another replica"
)
NO_TREE = (
    "this replica has no intact tree, and no leader to fetch one from. If this lasts, `coord"
    " status` with the addresses of all replicas says what to do"
)
RELOADED = (
    "this replica has replaced a damaged or stale tree with the leader's, and its data are right"
    " again. Check its disk and its memory. A restart then ends this warning"
)
STALE = (
    "this replica's tree is stale: its records do not add up to its digest, so it may serve old"
    ' values. A disk has probably lost a write: see "A stale tree" in docs/operating/failures.md'
)


@frozen
class ServerFacts:
    """What only the server around a replica knows. The help texts in `metrics` explain them."""

    settings: tuple[tuple[str, str], ...] = ()
    """The output of the word `conf`."""
    environment: tuple[tuple[str, str], ...] = ()
    """The output of the word `envi`."""
    started_ms: int = 0
    warnings: tuple[str, ...] = ()
    disk_hangs: bool = False
    commits_stall: bool = False
    is_starved: bool = False
    is_disk_slow: bool = False
    tree_used_bytes: int = 0
    files_gone: bool = False
    followed_until_s: int = 0
    rehearsed_s: int = 0
    uncopied_s: int = 0
    security_warnings: tuple[str, ...] = ()
    """Gaps in access control. Unlike `warnings` they raise no alert, since they may be intended."""
    is_open_against_file: bool = False


class Status:
    """The figures that several reports share, taken for one answer.

    A report reads all other figures directly from `replica`.
    """

    def __init__(self, replica: Replica, server: ServerFacts | None = None) -> None:  # noqa: PLR0915
        node = replica.node
        machine = replica.machine
        self.replica = replica
        self.server = server or ServerFacts()
        self.replica_id = replica.id
        self.mode = _mode(replica)
        self.serving = replica.serves
        self.is_behind = replica.lag.is_behind
        self.leader = node.leader or 0
        self.configuration = node.configuration
        self.members = node.configuration.members if node.configuration else ()
        self.missing = missing(replica)
        self.voters = counted_voters(replica)
        ids = {each.id for each in self.members}
        self.peers = [each for each in node.peers if each.peer in ids]
        """On a leader: the other members. The node also keeps those that it has removed."""
        heard = replica.links.ready.keys() - silent(replica)
        self.heard = [each for each in self.peers if each.peer in heard]
        """On a leader: the members that answer."""
        self.far_behind = [peer for peer, ms in self.member_lags() if ms >= FAR_MS]
        behind = replica.sessions.reported_behind().union(self.far_behind)
        self.in_step = [each for each in self.heard if each.stored >= 0 and each.peer not in behind]
        """On a leader: the members that answer, have matching logs, and are not behind."""
        self.warnings = self.server.warnings + tuple(_warnings(replica))
        self.uptime_ms = replica.now_ms - self.server.started_ms
        self.zxid = machine.zxid
        self.digest = machine.digest
        self.node_count = machine.node_count + 1  # the root counts twice, as in ZooKeeper
        self.data_bytes = machine.data_bytes
        self.session_count = machine.session_count
        self.ephemeral_count = machine.ephemeral_count
        self.viewer = Viewer(machine)
        """The requester. The listings below hide the paths for which it has no grant."""

        clients = replica.clients
        self.connections = tuple(clients.connections)
        self.outstanding = len(clients.origin.pending)
        self.holds_writes = clients.back_pressure.has_held_writes(replica.now_ms)
        self.watchers = clients.watches.watcher_count
        self.watched_paths = clients.watches.path_count
        self.watches = clients.watches.count
        self.total = clients.request_counts()
        self.received = self.total.received - replica.measurements.reset_at.received
        """`received` and `sent` count from the last `srst`."""
        self.sent = self.total.sent - replica.measurements.reset_at.sent

    def member_lags(self) -> list[tuple[int, int]]:
        """On a leader: return each member that answers, with its lag in ms."""
        lag, now_ms = self.replica.lag, self.replica.now_ms
        return [(each.peer, lag.of_member_ms(each, now_ms)) for each in self.heard]

    def sites(self) -> dict[int, str]:
        """Return the site of each member that has one."""
        site_of = self.replica.machine.settings.site_of
        return {each.id: site_of[each.id] for each in self.members if each.id in site_of}

    def round_trips(self) -> Iterator[tuple[int, int, float]]:
        """Yield each pair of members whose round trip is known, the lower id first, and its ms."""
        for a, b in combinations(sorted(each.id for each in self.members), 2):
            if (ms := self.replica.placement.round_trips.between(a, b)) is not None:
                yield a, b, ms

    def unlinked(self) -> list[tuple[int, int]]:
        """Return the pairs of voters known to have no link, also if one of the two is stopped."""
        pairs = combinations(sorted(self.replica.node.membership.voters), 2)
        return [pair for pair in pairs if self.replica.placement.round_trips.is_unlinked(*pair)]

    def lossy(self) -> list[tuple[int, int]]:
        """Return the pairs of members whose link is known to lose packets."""
        pairs = combinations(sorted(each.id for each in self.members), 2)
        return [pair for pair in pairs if self.replica.placement.round_trips.is_lossy(*pair)]

    def sessions(self) -> Iterator[tuple[int, int]]:
        """Yield each session's id and timeout in ms, unless it ends during the listing."""
        machine = self.replica.machine
        for session in tuple(machine.session_table.living()):
            if (known := machine.session(session)) is not None:
                yield session, known.timeout_ms

    def ephemerals(self) -> Listing:
        """List the ephemeral znodes of each session and reservation."""
        with closing(self.replica.machine.ephemerals()) as listing:
            for session, paths in listing:
                yield session, self._shown(paths)

    def watched(self) -> Listing:
        """List the watched paths of each connection, fewer at a time if they are long."""
        watches = self.replica.clients.watches
        for connection in tuple(self.replica.clients.connections):
            paths = watches.paths_of(connection)
            weight = 1 + watches.bytes_of(connection) // (len(paths) * 400 + 1)
            count = max(1, SLICE_NAMES // weight)
            for start in range(0, len(paths), count):
                yield connection.session_id, self._shown(paths[start : start + count])

    def watching(self) -> Iterator[tuple[bytes, list[int]]]:
        """Yield each watched path with the ids of its sessions."""
        for path, watchers in self.replica.clients.watches.by_path():
            sessions = [each.session_id for each in watchers if isinstance(each, Connection)]
            yield self.viewer.shown(path), sessions

    def _shown(self, paths: Sequence[bytes]) -> Sequence[bytes]:
        return [*map(self.viewer.shown, paths)] if self.viewer.is_confined else paths


def is_stale(replica: Replica) -> bool:
    """Whether the records of the replica's tree are known not to add up to its digest."""
    return replica.machine.store.sum_check() is SumCheck.WRONG


def _warnings(replica: Replica) -> Iterator[str]:
    if replica.reload.is_needed:
        yield RELOADING if replica.node.established else NO_TREE
    elif replica.reload.was_needed:  # a quick reload would otherwise raise no alert
        yield RELOADED
    if is_stale(replica):
        yield STALE
    yield from replica.disk_reserve.warnings()
    yield from (f"replica {peer} {TOO_OLD}" for peer in sorted(replica.links.too_old))
    if foreign := sorted(replica.links.foreign):
        yield (
            f"this replica has met {named(foreign)} of another ensemble; its log has the"
            " addresses. If both ensembles serve, a lock can have two holders"
        )


def _mode(replica: Replica) -> str:
    node = replica.node
    if replica.clients.admission.is_read_only:
        return "read-only" if replica.clients.admission.admits_readers else "looking"
    if not node.established or replica.reload.is_needed:
        return "looking"
    if node.leader == replica.id:
        return "standalone" if not node.membership.others else "leader"
    return "follower" if node.membership.is_voter else "observer"
