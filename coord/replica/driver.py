"""What a replica is started with, and what its driver does for it."""

from collections.abc import Callable, Iterable
from typing import Any, Protocol

import attrs

from coord.consensus.log import HardState, LogPosition, LogReader
from coord.consensus.settings import NodeSettings
from coord.frozen import frozen
from coord.operations.context import Backups, Login
from coord.operations.slices import BUDGET, Budget, Slices
from coord.replica.audit import Audit
from coord.replica.messages import MemberAddresses
from coord.state.store import Store
from coord.wire.frames import FRAME_BYTES_MAX
from coord.wire.records import Id

Inbox = Iterable[tuple[Callable[..., None], tuple[Any, ...]]]
"""What has come since the last round, as calls of the replica's verbs and their arguments."""


@frozen(kw_only=True)
class ClientLimits:
    """What a replica allows its clients. Where the default is 0, that means no limit."""

    session_timeouts_ms: tuple[int, int] | None = None
    """The shortest and the longest; None: 2 and 20 ticks, as in ZooKeeper."""
    require_auth: frozenset[str] = frozenset()
    """A client must authenticate by one of these schemes, if there are any."""
    local_sessions: str = "off"
    """One of `coord.replica.local_sessions.MODES`."""
    outstanding_max: int = 0
    """Pending writes of all clients."""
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
    """For all connections: half of what the manual asks for, or five million watches."""
    busy_ms: int = 10
    """A round that has taken this long applies no further entry, and gives no client a second
    costly read."""


@frozen(kw_only=True)
class ReplicaSettings:
    """What a replica goes by: its file."""

    node: NodeSettings
    """Its part in consensus."""
    tick_ms: int
    """Unit of session timeouts; half of it is the lease L."""
    limits: ClientLimits = attrs.Factory(ClientLimits)
    addresses: MemberAddresses | None = None
    """Where it is reached; None: as the configuration says."""
    joins: bool = False
    """An ensemble that serves was asked for the other members."""
    readmits: bool = True
    """Whether this replica, when it leads, takes members back that lost their disks."""
    super_digest: str | None = None
    """The super user here, as long as the ensemble has none."""
    super_users: frozenset[Id] = frozenset()
    """Who else is one here, by certificate or login."""
    begin_login: Callable[[bytes], Login] | None = None
    """Begins a client's login by SASL, by its first token; None: nobody can."""
    audit: Audit | None = None
    """Takes what is told of each write of its clients; None: nothing is."""
    budget: Budget = BUDGET
    """The same at all replicas; a simulation has a smaller one."""


@frozen(kw_only=True)
class RecoveredState:
    """What a replica finds on its disk."""

    start: int
    """Which start of a process this is: later ones of one replica have greater numbers."""
    log: LogReader
    """The log, also while it is written."""
    hard: HardState
    """The hard state; what is applied is committed."""
    store: Store
    """The state as it was flushed last."""
    applied: LogPosition
    """It is the state after this entry."""
    configuration: bytes
    """The configuration in force there, encoded; b"" for none."""
    lacks_state: bool = False
    """The store is an empty one: the state has to come from the leader."""


class Driver(Protocol):
    """What runs a replica: it has the clocks, the sockets and the disk."""

    @property
    def backups(self) -> Backups | None:
        """Where clients take backups; None: nowhere."""

    def now_ms(self) -> int:
        """Milliseconds of the clock whose time `Replica.round` is told, right now."""

    def wall_ms(self) -> int:
        """Milliseconds since 1970."""

    def send(self) -> None:
        """Send what was put out so far: others wait for it, and what comes now takes a while."""

    def applied(self, index: int, size: int) -> None:
        """An entry of this many bytes was applied."""

    def install(self) -> Store:
        """Open the tree that the log names now, in place of the present one."""

    def name_tree(self, name: str) -> None:
        """Let the log name a received tree, durably, in place of one that was not to be trusted."""

    def answer_command(self, word: str) -> bytes | Slices:
        """Return what a four-letter word is answered with."""

    def warn(self, line: str) -> None:
        """One line for the operator."""

    def complain(self, line: str) -> None:
        """The same where a fault that goes on has the same line each time."""
