"""The messages between replicas about the log. Those of every write are in `propose_and_ack`.

Any message may be lost, repeated, late or out of order. That is safe because a message stays true
within the epoch that it names: one process owns the epoch, and never changes its entries.

These fields mean the same in every message:

- `ensemble`: the ensemble's number; 0 while the sender's log holds no configuration.
- `epoch`: the epoch of the candidate or leader who sends the message, or who is answered.
- `disk_id`: the sender's disk id.
- `beat`: the number of a heartbeat in its epoch, from 1.
- `initial`: the last index of the log with which the leader began. A member *adopts* the epoch by
  storing that log.
- `before`: the prefix that `entries` follow.
- `stored`: the sender's log is durable up to this index; -1 until the epoch is durably adopted.
- `gathered`: the sender holds the leader's log up to this index, perhaps only in memory; -1 until
  it has received entries of this epoch.
- `window`: the number of a period in which voters commit without the leader (`fast_path`).
"""

from typing import Any, get_args

import attrs

from coord.base import jute
from coord.base.frozen import record
from coord.core.consensus.log import LogEntry
from coord.core.consensus.propose_and_ack import Ack as Ack
from coord.core.consensus.propose_and_ack import Commit as Commit
from coord.core.consensus.propose_and_ack import LogPrefix as LogPrefix
from coord.core.consensus.propose_and_ack import Propose as Propose


@record
class DiskProgress:
    """A disk's epochs and last index. Compared as a tuple, they never fall.

    Both epochs only rise, and the log is not truncated while they stay the same. So a disk that
    reports less than it once did is an older copy. It has forgotten promises or entries, and must
    not vote.
    """

    promised: jute.Long
    current_epoch: jute.Long
    """-1 if not reported."""
    last_index: jute.Long
    """Where the log ends, or ended before damage; -1 if not reported."""

    def is_beyond(self, other: DiskProgress) -> bool:
        """Tell whether this disk has come further."""
        return attrs.astuple(self) > attrs.astuple(other)


@record
class PreVote:
    """Asks all voters whether they would promise an epoch. The answer binds nobody."""

    TAG = 1
    ensemble: jute.Long
    disk_id: jute.Long
    nonce: jute.Long
    """A random number, which the reply repeats."""
    empty: jute.Bool
    """The sender's log is empty, so the sender can only found an ensemble."""
    succeeds: jute.Long
    """The epoch whose leader asked the sender to take over; 0 if none did."""
    configuration: jute.TrailingLong = 0
    """The index of the newest configuration known to be committed; 0 for the founding one."""


@record
class PreVoteReply:
    """Answers a PreVote. A voter refuses while it hears a leader."""

    TAG = 2
    nonce: jute.Long
    disk_id: jute.Long
    granted: jute.Bool
    promised: jute.Long
    """The sender's promised epoch. A new epoch must be above it."""


@record
class Prepare:
    """Asks all voters for a promise, once the candidate's own promise is durable."""

    TAG = 3
    ensemble: jute.Long
    epoch: jute.Long
    disk_id: jute.Long
    configuration: jute.TrailingLong = 0
    """As in PreVote."""


@record
class Promise:
    """Says that the sender will ignore all lower epochs, and describes the sender's log.

    It answers a Prepare, or a Heartbeat of an epoch that the sender has not adopted.
    """

    TAG = 4
    epoch: jute.Long
    beat: jute.Long
    """0 in the answer to a Prepare."""
    disk_id: jute.Long
    current_epoch: jute.Long
    last_index: jute.Long
    prefixes: jute.Items[LogPrefix]
    """Prefixes of the sender's log, from its end down to its commit index."""
    owed: jute.Long
    """Where the log ended before damage cut it off; 0 if the log is whole."""

    @property
    def rank(self) -> tuple[int, int]:
        """What an election compares histories by."""
        return self.current_epoch, self.last_index

    @property
    def is_empty(self) -> bool:
        """Whether the sender has never stored an entry."""
        return self.rank == (0, 0) and self.is_whole

    @property
    def is_whole(self) -> bool:
        """Whether the sender can read every entry that it has stored."""
        return self.owed == 0


@record
class Refusal:
    """Says that the sender has promised a later epoch than `epoch`."""

    TAG = 5
    epoch: jute.Long
    promised: jute.Long


@record
class Fetch:
    """Asks the voter with the best history for the entries that the candidate lacks."""

    TAG = 6
    epoch: jute.Long
    prefixes: jute.Items[LogPrefix]
    """Prefixes that the candidate holds. The reply begins after the longest shared one."""


@record
class History:
    """Answers a Fetch with a piece of the sender's log."""

    TAG = 7
    epoch: jute.Long
    before: LogPrefix
    last_index: jute.Long
    entries: jute.Items[LogEntry]
    """Empty if the sender has trimmed the entries that the candidate needs."""


@record
class Heartbeat:
    """Goes from the leader to every member, periodically and to confirm reads."""

    TAG = 11
    ensemble: jute.Long
    epoch: jute.Long
    beat: jute.Long
    sent_ms: jute.Long
    """By the leader's clock; the reply repeats it."""
    initial: jute.Long
    commit_index: jute.Long
    is_quorate: jute.Bool
    """A replication quorum answers the leader. If false, followers may elect another leader."""
    disk_id: jute.Long
    stored: jute.Long


@record
class HeartbeatReply:
    """Answers a Heartbeat, and so says that the sender has promised no later epoch."""

    TAG = 12
    epoch: jute.Long
    beat: jute.Long
    sent_ms: jute.Long
    disk_id: jute.Long
    stored: jute.Long
    gathered: jute.Long


@record
class TimeoutNow:
    """Asks a voter to stand at once. A resigning leader sends it, or a candidate far behind."""

    TAG = 13
    epoch: jute.Long


@record
class Lost:
    """Asks all members for entries that the sender can no longer read; see `repair`."""

    TAG = 14
    ensemble: jute.Long
    before: LogPrefix
    """Where the sender's readable log ends."""
    until: LogPrefix
    """Where the log ended before the damage."""


@record
class FoundEntries:
    """Answers Lost with the next missing entries, if the sender has both `before` and `until`."""

    TAG = 15
    before: LogPrefix
    entries: jute.Items[LogEntry]


@record
class VotersPromise(Promise):
    """Fast path: a promise that also reports the sender's votes."""

    TAG = 21
    entries: jute.Items[LogEntry]
    """The votes, which follow the sender's log."""
    are_all: jute.Bool
    """False if the sender's disk has lost some of its votes."""


@record
class OpenWindow:
    """Fast path: the leader tells all voters, periodically, to vote for offers."""

    TAG = 16
    epoch: jute.Long
    window: jute.Long
    after: LogPrefix
    """Where the leader's log ends. A voter joins if its own log ends there too."""


@record
class Offer:
    """Fast path: a replica asks all voters to vote for its clients' operations."""

    TAG = 17
    epoch: jute.Long
    window: jute.Long
    payload: jute.Bytes


@record
class Vote:
    """Fast path: a voter tells all voters which votes it has stored."""

    TAG = 18
    epoch: jute.Long
    window: jute.Long
    disk_id: jute.Long
    prefixes: jute.Items[LogPrefix]
    """The prefix that the votes follow, and then the prefix that ends with each vote."""


@record
class CloseWindow:
    """Fast path: the leader tells all voters to stop voting, and asks for their votes."""

    TAG = 19
    epoch: jute.Long
    window: jute.Long
    after: LogPrefix
    """Where the leader's log ends."""


@record
class FinalWord:
    """Fast path: answers CloseWindow, once the sender's disk records the window as closed."""

    TAG = 20
    epoch: jute.Long
    window: jute.Long
    disk_id: jute.Long
    entries: jute.Items[LogEntry]
    """The sender's entries, and then its votes of this window, beyond the leader's log."""
    are_all: jute.Bool
    """False if the sender's disk has lost some of these votes."""


WindowMessage = OpenWindow | Offer | Vote | CloseWindow | FinalWord
Message = (
    PreVote
    | PreVoteReply
    | Prepare
    | Promise
    | Refusal
    | Fetch
    | History
    | Propose
    | Ack
    | Commit
    | Heartbeat
    | HeartbeatReply
    | TimeoutNow
    | Lost
    | FoundEntries
    | WindowMessage
    | VotersPromise
)

MESSAGES: dict[int, type[Message]] = {cls.TAG: cls for cls in get_args(Message)}


def encode(message: Any) -> bytes:
    """Return the bytes of a message or another record with a tag: the tag, then the fields."""
    return bytes((message.TAG,)) + jute.encode(message)


def decode(data: bytes) -> Message:
    """Read a message that fills `data`; raise jute.DecodeError for anything else."""
    cls = MESSAGES.get(data[0]) if data else None
    if cls is None:
        raise jute.DecodeError(
            f"a consensus message has the unknown type {data[:1]!r}; check that its sender runs a"
            " compatible release"
        )
    message, end = jute.decode(cls, data, 1)
    if end != len(data):
        raise jute.DecodeError(
            f"cannot decode {cls.__name__}: {len(data) - end} bytes are left over after its last"
            " field; check that the replica that sent this message runs a compatible release"
        )
    return message
