"""What the three roles share: the replica's state, and the interface of a role.

A role gets the messages of its own epoch, changes the journal and adds to the effects. It ends by
returning a `Change`, and `Node` then makes the next role.
"""

from abc import abstractmethod
from collections.abc import Callable, Sequence
from enum import Enum
from typing import ClassVar

from coord.base.frozen import frozen
from coord.core.consensus.effects import Effects, InstalledSnapshot
from coord.core.consensus.journal import Journal
from coord.core.consensus.log import LogEntry
from coord.core.consensus.membership import Disk, Membership
from coord.core.consensus.messages import Message, Promise
from coord.core.consensus.settings import NodeSettings


class RoleName(Enum):
    """The roles, for status."""

    FOLLOWER = "follower"
    CANDIDATE = "candidate"
    LEADER = "leader"


class Flow(Enum):
    """What the leader sends to a member."""

    UNKNOWN = "unknown"
    """Nothing, until the member reports where its log ends."""
    ENTRIES = "entries"
    SNAPSHOT = "snapshot"
    """A snapshot, which the driver streams. Entries follow once the member has it."""


@frozen
class PeerStatus:
    """One member, as the leader sees it."""

    peer: int
    stored: int
    """The member has stored the log up to here; -1 until it has stored this leader's initial
    log."""
    flow: Flow
    contact_ms: int
    """When the leader sent the latest heartbeat that the member has answered; -1 for none."""
    counts: bool
    """Whether the member is a voter, and has answered from the disk that the configuration
    names."""
    disk_id: int = 0
    """0 until the member is heard in this epoch."""
    voted: int = -1
    """Fast path: the member has durably voted for the log up to here, which may exceed `stored`."""


class WindowCounts:
    """Counters for status: how entries were committed since this replica started."""

    def __init__(self) -> None:
        self.committed = 0
        """Entries that were committed while it led or followed a leader."""
        self.by_votes = 0
        """Those among them that the fast path decided."""
        self.collisions = 0
        """Leader: fast-path periods (*windows*) that it ended because the votes decided nothing."""
        self.settled = 0
        """Leader: entries that it appended itself when it closed a window."""


@frozen
class Follow:
    """Become a follower in the promised epoch."""

    wait_ms: int
    """How long to wait for a leader before a pre-vote."""


@frozen
class Stand:
    """Become a candidate, after winning a pre-vote."""


@frozen
class Lead:
    """Become the leader of the candidate's epoch."""

    entries: Sequence[LogEntry]
    """The entries of the best history that the candidate's log may lack."""
    end: int
    """The last index of that history."""
    promises: dict[int, Promise]
    committed: int
    """The history is known to be committed up to here."""


Change = Follow | Stand | Lead


class NodeState:
    """The state of a replica that outlives its roles."""

    def __init__(
        self,
        settings: NodeSettings,
        journal: Journal,
        draw: Callable[[int, int], int],
        now_ms: int,
    ) -> None:
        self.settings = settings
        self.journal = journal
        self.disk: Disk = settings.id, settings.disk_id
        self.effects = Effects()
        self.durable_sends: list[tuple[int, Message]] = []
        self.counts = WindowCounts()
        self.draw = draw
        self.now_ms = now_ms
        self.seen_epoch = 0
        self.abstains = False
        self.overdue_index = 0
        """A member that lacks this entry lags too much for a change of the ensemble to count on."""
        self.stopping: frozenset[int] = frozenset()
        """The replicas that are shutting down, possibly including this one. They still vote, but do
        not run for leader."""
        self.counting: set[int] = set()
        """The peers that, as followers, commit without waiting for a Commit (F7 in `follower`)."""
        self.has_met_ensemble = settings.has_met_ensemble
        """Whether any peer had the data of an ensemble."""
        self.handed_over = 0
        self.asked_to_stand: dict[int, int] = {}
        """By peer: this replica's current epoch when, as a candidate, it asked that peer to stand
        instead. If no leader has come since, the peer may be unable to stand, and is skipped."""
        known = journal.configurations
        self._membership = Membership(known.in_force, settings, known.leaving)

    @property
    def membership(self) -> Membership:
        """The members and quorums in force."""
        known = self.journal.configurations
        if known.in_force is not self._membership.in_force:
            self._membership = Membership(known.in_force, self.settings, known.leaving)
        return self._membership

    @property
    def may_stand(self) -> bool:
        """Whether this replica may stand for election (F6 in `follower`, C5 in `candidate`)."""
        membership = self.membership
        if membership.is_founding and not membership.other_voters and self.has_met_ensemble:
            return False
        if membership.is_founding and not self.settings.may_found:
            return False
        if self.settings.id in self.stopping:
            return False
        return membership.may_stand and not self.abstains and self.journal.owed is None

    def send(self, peer: int, message: Message) -> None:
        """Send at once. The message must not depend on writes that are not durable."""
        self.effects.send.append((peer, message))

    def send_when_durable(self, peer: int, message: Message) -> None:
        """Send once all changes of the journal so far are durable."""
        self.durable_sends.append((peer, message))

    def see(self, epoch: int) -> None:
        """Remember an epoch that this replica's next own epoch must exceed."""
        self.seen_epoch = max(self.seen_epoch, epoch)

    def draw_patience_ms(self) -> int:
        """Draw an election timeout: between 1 and 1.5 times `election_ms`."""
        election_ms = self.settings.election_ms
        return self.draw(election_ms, election_ms + election_ms // 2)


class Role:
    """One role in one epoch. By default it knows no leader, and needs no snapshot."""

    name: ClassVar[RoleName]
    epoch: int
    """The promised epoch. A candidate or leader owns it."""
    deadline_ms: int
    leader: int | None = None
    """The owner of the epoch, from its first message as leader until it falls silent."""
    is_resigning: bool = False

    @property
    def is_established(self) -> bool:
        """Whether the leader of this epoch is known to be established."""
        return False

    @property
    def hears_leader(self) -> bool:
        """Whether this replica knows of a leader that can commit."""
        return False

    @property
    def leaders_commit(self) -> int:
        """The highest commit index that another replica has told as leader of this epoch."""
        return 0

    @property
    def is_behind(self) -> bool:
        """Whether a live leader has committed more than this replica knows."""
        return False

    @abstractmethod
    def receive(self, sender: int, message: Message) -> Change | None:
        """Handle a message of this epoch."""

    @abstractmethod
    def tick(self) -> Change | None:
        """Handle the passing of time."""

    def forgive_pause(self) -> None:
        """Note that this process was stalled, so the peers' silence until now means nothing."""

    def await_message(self, sender: int) -> None:
        """Note that more of a long message has arrived. The sender's next ones wait behind it."""

    @abstractmethod
    def stored(self) -> Change | None:
        """Handle a write that has become durable."""

    def connected(self, peer: int, disk_id: int) -> None:
        """Handle a new connection with a peer."""

    @abstractmethod
    def disconnected(self, peer: int) -> Change | None:
        """Handle the loss of a connection."""

    def take_snapshot(self, snapshot: InstalledSnapshot) -> bool:  # noqa: ARG002
        """Install a received snapshot if it is needed; tell whether it was."""
        return False

    def flush(self) -> None:
        """Send what is due at the end of a batch of input."""

    def leave(self) -> None:
        """End this role."""
