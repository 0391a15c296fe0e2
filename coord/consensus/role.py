"""What the roles share: the node they work with, and how they ask for a change of role.

A replica is a Follower, a Candidate or a Leader. A role sees the messages of its own epoch, changes
the journal, fills the outbox, and returns a Change when the role itself is over; `node.py` alone
makes the change.
"""

from collections.abc import Callable, Sequence
from enum import Enum
from typing import ClassVar

from coord.consensus.effects import InstalledSnapshot, SendSnapshot
from coord.consensus.journal import Journal
from coord.consensus.log import LogEntry
from coord.consensus.membership import Disk, Membership
from coord.consensus.messages import Message, Promise
from coord.consensus.settings import NodeSettings
from coord.frozen import frozen


class NodeOutbox:
    """What the roles want done in one batch of input, until the driver takes it."""

    def __init__(self) -> None:
        self.sends: list[tuple[int, Message]] = []
        self.durable_sends: list[tuple[int, Message]] = []
        self.snapshots: list[SendSnapshot] = []
        self.confirmed: list[tuple[int, int]] = []
        self.failed: list[int] = []
        self.discard: list[str] = []

    @property
    def is_empty(self) -> bool:
        """Nothing is to be done."""
        return not (
            self.sends
            or self.durable_sends
            or self.confirmed
            or self.failed
            or self.snapshots
            or self.discard
        )

    def clear(self) -> None:
        """Begin the next batch."""
        self.sends = []
        self.durable_sends = []
        self.snapshots = []
        self.confirmed = []
        self.failed = []
        self.discard = []

    def send(self, peer: int, message: Message) -> None:
        """Send at once: the message rests on nothing that is not durable."""
        self.sends.append((peer, message))

    def send_when_durable(self, peer: int, message: Message) -> None:
        """Send when all that the journal holds now is durable."""
        self.durable_sends.append((peer, message))


class RoleName(Enum):
    """The roles, for status."""

    FOLLOWER = "follower"
    CANDIDATE = "candidate"
    LEADER = "leader"


class Flow(Enum):
    """How entries go to a member."""

    UNKNOWN = "unknown"
    """Nothing is sent until the member says what it has."""
    ENTRIES = "entries"
    """Entries are sent from `next` on."""
    SNAPSHOT = "snapshot"
    """The driver sends a snapshot; entries follow when the member has it."""


@frozen
class PeerStatus:
    """One member, as the leader sees it."""

    peer: int
    """Its id."""
    stored: int
    """It has stored the log up to here, in this epoch; -1 while it has not adopted it."""
    flow: Flow
    """How entries go to it."""
    contact_ms: int
    """When the latest heartbeat was sent that it has answered; -1 for none."""
    counts: bool
    """It is a voter, as far as heard in this epoch, whose disk is the one it was admitted with."""
    disk_id: int = 0
    """Birth number of its disk, as far as heard in this epoch; 0: not heard."""
    voted: int = -1
    """It has also voted for the log up to here, durably, before it says that it has stored it."""


class WindowCounts:
    """Counters for status: how entries were committed since this replica started."""

    def __init__(self) -> None:
        self.committed = 0
        """Entries that were committed while it led or followed a leader."""
        self.by_votes = 0
        """Those among them that the fast path decided."""
        self.collisions = 0
        """Leader: windows that it closed because the votes for one index differed too much."""
        self.settled = 0
        """Leader: entries that it appended itself when it closed a window."""


@frozen
class Follow:
    """Become a follower of whoever leads in the promised epoch, if anybody does."""

    wait_ms: int
    """How long to wait for a leader before standing."""


@frozen
class Stand:
    """Become a candidate: a pre-vote was won."""


@frozen
class Lead:
    """Become the leader of the epoch that was promised to us."""

    entries: Sequence[LogEntry]
    """The entries of the best history that the candidate's log may lack."""
    end: int
    """The last index of that history."""
    promises: dict[int, Promise]
    """What the others promised, by id."""
    committed: int
    """The history is known to be committed up to here."""


Change = Follow | Stand | Lead


class NodeState:
    """What a replica has, whatever its role."""

    def __init__(
        self,
        settings: NodeSettings,
        journal: Journal,
        draw: Callable[[int, int], int],
        now_ms: int,
    ) -> None:
        self.settings = settings
        self.journal = journal
        self.outbox = NodeOutbox()
        self.counts = WindowCounts()
        self.draw = draw
        self.now_ms = now_ms
        self.seen_epoch = 0
        self.abstains = False
        """This replica votes, and does not stand: see `Node.abstain`."""
        self.counting: set[int] = set()
        """Peers that, when they follow, count the leader's disk and their own (F7)."""
        self.has_met_ensemble = False
        """A peer that was connected since the start has the data of one."""
        self.handed_over = 0
        """The newest epoch whose leader is known to have asked for a successor; 0: none."""
        self.called: dict[int, int] = {}
        """Whom we asked to stand with its longer history, and our current epoch then: who has not
        led since may be unable to, as one that only an uncommitted configuration names."""
        known = journal.configurations
        self._membership = Membership(known.in_force, settings, known.leaving)

    @property
    def disk(self) -> Disk:
        """What this replica counts as."""
        return self.settings.id, self.settings.disk_id

    @property
    def membership(self) -> Membership:
        """Who counts, by the configurations in force."""
        known = self.journal.configurations
        if known.in_force is not self._membership.in_force:
            self._membership = Membership(known.in_force, self.settings, known.leaving)
        return self._membership

    @property
    def may_stand(self) -> bool:
        """This replica may ask to be elected (F6).

        Not to found an ensemble alone, where others have one (C5).
        """
        membership = self.membership
        if membership.is_founding and not membership.other_voters and self.has_met_ensemble:
            return False
        return membership.may_stand and not self.abstains and self.journal.owed is None

    def see(self, epoch: int) -> None:
        """Remember an epoch that an epoch of ours has to surpass."""
        self.seen_epoch = max(self.seen_epoch, epoch)

    def draw_patience_ms(self) -> int:
        """Return how much silence this replica bears before it stands."""
        election_ms = self.settings.election_ms
        return self.draw(election_ms, election_ms + election_ms // 2)


class Role:
    """One role in one epoch; what a role does not care for does nothing."""

    name: ClassVar[RoleName]
    epoch: int
    """Follower: the promised epoch. Candidate and leader: their own, which they promised too."""
    deadline_ms: int
    """When the next tick has work to do."""

    @property
    def leader(self) -> int | None:
        """Who is known to lead in this epoch."""
        return None

    @property
    def is_established(self) -> bool:
        """The leader of this epoch is known to be established."""
        return False

    @property
    def hears_leader(self) -> bool:
        """A leader is at work, as far as one can tell here."""
        return False

    @property
    def is_behind(self) -> bool:
        """A leader that is heard has committed more than is known here."""
        return False

    @property
    def peers(self) -> tuple[PeerStatus, ...]:
        """What is known of the other members."""
        return ()

    def receive(self, sender: int, message: Message) -> Change | None:  # noqa: ARG002
        """Handle a message of this epoch."""
        return None

    def tick(self) -> Change | None:
        """Handle the passing of time."""
        return None

    def forgive_pause(self) -> None:
        """Note that this replica was paused: silence until now says nothing about the others."""

    def stored(self) -> Change | None:
        """Handle progress of the journal's durable part."""
        return None

    def connected(self, peer: int, disk_id: int) -> None:
        """Handle a new connection with a peer whose disk has this disk id."""

    def disconnected(self, peer: int) -> Change | None:  # noqa: ARG002
        """Handle the loss of a connection."""
        return None

    def take_snapshot(self, snapshot: InstalledSnapshot) -> bool:  # noqa: ARG002
        """Make use of a received snapshot; tell whether there was one."""
        return False

    def flush(self) -> None:
        """Put into the outbox what the batch of input amounts to."""

    def leave(self) -> None:
        """End this role."""
