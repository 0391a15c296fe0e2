"""A replica's settings, and what it needs from its *driver*: the code that does its I/O."""

from collections.abc import Callable
from typing import Protocol

import attrs

from coord.base.frozen import frozen
from coord.base.wire.frames import FRAME_BYTES_MAX
from coord.base.wire.records import Id
from coord.core.consensus.log import HardState, LogPosition, LogReader
from coord.core.consensus.settings import NodeSettings
from coord.core.operations.context import Backups
from coord.core.operations.login import Login
from coord.core.operations.slices import BUDGET, Budget, Slices
from coord.core.replica.audit import Audit
from coord.core.replica.messages import MemberAddresses
from coord.core.state.recent_changes import CHANGES_BYTES_MAX
from coord.core.state.store import Store
from coord.core.state.unwritten_changes import UnwrittenChanges


@frozen(kw_only=True)
class ClientLimits:
    """What a replica allows its clients. Where a limit is 0 by default, 0 means no limit."""

    session_timeouts_ms: tuple[int, int] | None = None
    """The shortest and the longest; None: 2 and 20 ticks, as in ZooKeeper."""
    require_auth: frozenset[str] = frozenset()
    """A client must authenticate by one of these schemes, if there are any."""
    local_sessions: str = "off"
    """One of `coord.core.replica.clients.local_modes.MODES`."""
    read_only_mode: bool = True
    """Whether a replica without a lease serves the clients that accept read-only service."""
    outstanding_max: int = 0
    """Pending writes of all clients."""
    write_shares: bool = True
    """Whether clients that pipeline many writes are limited to equal shares of the write queue."""
    request_bytes_max: int = FRAME_BYTES_MAX
    """A client that sends a longer request is cut off."""
    connects_max: int = 0
    """Session requests in one burst."""
    connects_per_s: int = 1000
    """Session requests per second after such a burst."""
    connections_per_host: int = 0
    abandoned_max: int = 100_000
    """Sessions that clients have left behind. Each takes about 800 bytes at the leader."""
    memory_bytes_max: int = 1 << 30
    """For all connections together: half of the 2 GiB advised for a replica, or 5 million
    watches."""
    busy_ms: int = 10
    """A round of the loop that has taken this long applies no further entry, and gives no client a
    second costly read."""
    changes_bytes_max: int = CHANGES_BYTES_MAX
    """For the recent changes that `zk.changes` reads."""
    deletions_kept: int = 0
    """Recent deletes that are remembered for the console; 0: none."""


@frozen(kw_only=True)
class ReplicaSettings:
    """A replica's settings, from its configuration file."""

    node: NodeSettings
    tick_ms: int
    """The unit of session timeouts; a lease lasts for half of it."""
    limits: ClientLimits = attrs.Factory(ClientLimits)
    addresses: MemberAddresses | None = None
    """Where others reach this replica; None: as the ensemble's configuration says."""
    joins: bool = False
    """The list of members came from a running ensemble."""
    readmits: bool = True
    """Whether this replica, as leader, lets members that lost their disks vote again."""
    super_digest: str | None = None
    """The super user at this replica, as long as the ensemble has none."""
    super_users: frozenset[Id] = frozenset()
    """Further super users, by certificate or login."""
    begin_login: Callable[[bytes], Login] | None = None
    """Begins a SASL login from its first token; None: SASL is off."""
    audit: Audit | None = None
    """Takes the audit log's entries; None: there is no audit log."""
    access_log: Callable[[str], None] | None = None
    """Called with a log line for each change of users, grants, access mode or super password."""
    remember_ensemble: Callable[[], None] | None = None
    """Records durably that this empty disk has met an ensemble: see `has_met_ensemble`."""
    history: UnwrittenChanges | None = None
    """The buffer that collects changes for this replica's history; None if history is off."""
    budget: Budget = BUDGET
    """How many znodes one entry may touch. All replicas must agree; a simulation lowers it."""
    placement_second_ms: int = 1000
    """The length of a second in the timers of automatic leader transfer. Simulations shorten it."""


@frozen(kw_only=True)
class RecoveredState:
    """What a replica finds on its disk."""

    start: int
    """The number of this process; each later process of the replica has a greater one."""
    log: LogReader
    hard: HardState
    """The epochs and the commit index, which covers all that is applied."""
    store: Store
    """The state at the last checkpoint."""
    applied: LogPosition
    """The last entry that the state includes."""
    configuration: bytes
    """The configuration in force there, encoded; b"" for none."""
    lacks_state: bool = False
    """The store is empty, and the state must come from the leader."""


class Driver(Protocol):
    """Runs a replica: owns the clocks, the sockets and the disk."""

    @property
    def backups(self) -> Backups | None:
        """The source of backups for clients, if there is one."""

    def now_ms(self) -> int:
        """Read the monotonic clock that `Replica.take_time` goes by."""

    def wall_ms(self) -> int:
        """Milliseconds since 1970."""

    def send(self) -> None:
        """Send all output now, in the middle of a round."""

    def applied(self, index: int, size: int, tree_bytes: int) -> None:
        """Note that an entry of `size` bytes was applied; the tree's data now have `tree_bytes`."""

    def install(self) -> Store:
        """Switch to a received snapshot's tree, which the log's files now refer to."""

    def name_tree(self, name: str) -> None:
        """Record durably in the log's files that a received tree replaces the untrusted one."""

    def answer_command(self, word: str) -> bytes | Slices:
        """Return the answer to a four-letter word."""

    def warn(self, line: str) -> None:
        """Log a warning."""

    def complain(self, line: str) -> None:
        """Log a warning that repeats, with the same text, as long as a fault lasts."""
