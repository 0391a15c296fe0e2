"""What replicas say to each other about the log: one record per message.

Any message may be lost, repeated, late or out of order. Each is true for ever in the epoch that it
names: an epoch has one owner and is used in one life of that owner, and the entries of its log
never change. So a message from the past is either still true or names an epoch that is over.
"""

from typing import Any, ClassVar, get_args

from coord import jute
from coord.consensus.log import LogEntry
from coord.frozen import record


@record
class LogPrefix:
    """A place in the sender's log: two logs with one chain at one index agree up to there."""

    index: jute.Long
    """Index of an entry; 0 is the place before the first."""
    chain: jute.Unsigned
    """Chain there."""


@record
class PreVote:
    """Would you promise me an epoch? To all voters, before a Prepare; binds nobody."""

    TAG: ClassVar[int] = 1

    ensemble: jute.Long
    """The ensemble's number; 0 while the sender's log holds no configuration."""
    disk_id: jute.Long
    """Birth number of the sender's disk."""
    nonce: jute.Long
    """Drawn for this pre-vote; the reply repeats it."""
    empty: jute.Bool
    """The sender has no history: it can only found an ensemble."""
    succeeds: jute.Long
    """The epoch whose leader asked for this; 0 when the sender stands of itself."""
    configuration: jute.TrailingLong = 0
    """Index of the newest configuration that it knows to be committed; 0 for the first one."""


@record
class PreVoteReply:
    """The answer to a PreVote: no, while the sender hears a leader."""

    TAG: ClassVar[int] = 2

    nonce: jute.Long
    """The pre-vote that is answered."""
    disk_id: jute.Long
    """Birth number of the sender's disk."""
    granted: jute.Bool
    """The sender would promise."""
    promised: jute.Long
    """The sender's promised epoch: a new epoch must be above it."""


@record
class Prepare:
    """Promise me this epoch. To all voters, once the candidate's own promise is durable."""

    TAG: ClassVar[int] = 3

    ensemble: jute.Long
    """As in PreVote."""
    epoch: jute.Long
    """The epoch, owned by the sender."""
    disk_id: jute.Long
    """Birth number of the sender's disk."""
    configuration: jute.TrailingLong = 0
    """As in PreVote."""


@record
class Promise:
    """The sender listens to no epoch below this one, durably; and this is its history.

    The answer to a Prepare, and to the Heartbeat of an epoch whose history the sender has not.
    """

    TAG: ClassVar[int] = 4

    epoch: jute.Long
    """The promised epoch."""
    round: jute.Long
    """The heartbeat that is answered; 0 for a Prepare."""
    disk_id: jute.Long
    """Birth number of the sender's disk."""
    current_epoch: jute.Long
    """The epoch whose history the sender holds."""
    last_index: jute.Long
    """Its last index."""
    marks: jute.Items[LogPrefix]
    """Places of the sender's log from its last entry down to what it knows to be committed."""
    owed: jute.Long
    """Where the log ended before its end was lost, in that current epoch; 0: it is whole."""

    @property
    def rank(self) -> tuple[int, int]:
        """What histories are compared by."""
        return self.current_epoch, self.last_index

    @property
    def is_empty(self) -> bool:
        """The sender never stored anything."""
        return self.rank == (0, 0) and self.is_whole

    @property
    def is_whole(self) -> bool:
        """The sender can read all that it stored: it is a witness of what may be committed."""
        return self.owed == 0


@record
class Refusal:
    """The sender has promised a later epoch than the one it was addressed in."""

    TAG: ClassVar[int] = 5

    epoch: jute.Long
    """The epoch of the message that is refused."""
    promised: jute.Long
    """The promise that stands against it."""


@record
class Fetch:
    """Send me your history. From a candidate to the promiser whose history is the best."""

    TAG: ClassVar[int] = 6

    epoch: jute.Long
    """The epoch that the receiver has promised."""
    marks: jute.Items[LogPrefix]
    """Places which the candidate has; the reply begins at the latest they share."""


@record
class History:
    """The answer to Fetch: a piece of the sender's history."""

    TAG: ClassVar[int] = 7

    epoch: jute.Long
    """The epoch of the Fetch."""
    before: LogPrefix
    """Where the piece begins."""
    last_index: jute.Long
    """Where the sender's history ends."""
    entries: jute.Items[LogEntry]
    """The entries that follow `before`; none when the sender has trimmed what would."""


@record
class Propose:
    """Entries of the leader's log. From the leader to every member.

    A member that has not adopted the epoch gathers them until they reach `initial`, and then
    stores all of them and the epoch at once: that is Zab's NEWLEADER.
    """

    TAG: ClassVar[int] = 8

    epoch: jute.Long
    """The leader's epoch."""
    initial: jute.Long
    """Last index of the leader's initial history."""
    before: LogPrefix
    """The place that the entries follow."""
    commit_index: jute.Long
    """Entries up to here are committed."""
    entries: jute.Items[LogEntry]
    """In order; possibly none."""


@record
class Ack:
    """What the sender holds of the leader's log. From a member, after the write it rests on."""

    TAG: ClassVar[int] = 9

    epoch: jute.Long
    """The leader's epoch."""
    disk_id: jute.Long
    """Birth number of the sender's disk."""
    stored: jute.Long
    """Durable up to this index, the epoch adopted; -1 while the epoch is not durably adopted."""
    gathered: jute.Long
    """Held in memory up to this index; -1 when nothing of this epoch was received."""


@record
class Commit:
    """Entries up to an index are committed. From the leader to every member."""

    TAG: ClassVar[int] = 10

    epoch: jute.Long
    """The leader's epoch."""
    index: jute.Long
    """The commit index."""


@record
class Heartbeat:
    """I lead. From the leader to every member, at intervals and to confirm reads."""

    TAG: ClassVar[int] = 11

    ensemble: jute.Long
    """The ensemble's number."""
    epoch: jute.Long
    """The leader's epoch."""
    round: jute.Long
    """Number of this heartbeat in its epoch, from 1."""
    sent_ms: jute.Long
    """When it was sent, by the sender's clock; the reply repeats it."""
    initial: jute.Long
    """Last index of the leader's initial history."""
    commit_index: jute.Long
    """Entries up to here are committed."""
    is_quorate: jute.Bool
    """A replication quorum answers the leader; without one, nobody should wait for it."""
    disk_id: jute.Long
    """Birth number of the sender's disk."""
    stored: jute.Long
    """Durable at the sender up to this index; -1 while its epoch is not durably adopted."""


@record
class HeartbeatReply:
    """My promise is still your epoch. The answer to a Heartbeat."""

    TAG: ClassVar[int] = 12

    epoch: jute.Long
    """The leader's epoch: what the sender has promised, and nothing later."""
    round: jute.Long
    """The heartbeat that is answered."""
    sent_ms: jute.Long
    """Of that heartbeat."""
    disk_id: jute.Long
    """Birth number of the sender's disk."""
    stored: jute.Long
    """As in Ack."""
    gathered: jute.Long
    """As in Ack."""


@record
class TimeoutNow:
    """Stand at once. From a leader that leaves, or a candidate that is too far behind."""

    TAG: ClassVar[int] = 13

    epoch: jute.Long
    """The epoch of the sender."""


@record
class Lost:
    """I had these entries and cannot read them: who has them? To all members; see `repair`."""

    TAG: ClassVar[int] = 14

    ensemble: jute.Long
    """As in PreVote."""
    before: LogPrefix
    """The sender's log is whole up to here."""
    until: LogPrefix
    """It went up to here."""


@record
class FoundEntries:
    """The answer to Lost, from whoever holds both of its places."""

    TAG: ClassVar[int] = 15

    before: LogPrefix
    """The place that the entries follow."""
    entries: jute.Items[LogEntry]
    """In order, at least one; perhaps not all."""


@record
class VotersPromise(Promise):
    """A promise of one that has voted without a leader; see `windows`."""

    TAG: ClassVar[int] = 21

    entries: jute.Items[LogEntry]
    """Its votes: they follow its log, and are not a part of it."""
    are_all: jute.Bool
    """It has lost none of them."""


@record
class OpenWindow:
    """Vote for what you are offered. From the leader to all voters, at intervals."""

    TAG: ClassVar[int] = 16

    epoch: jute.Long
    """The leader's epoch."""
    window: jute.Long
    """Number of the window in its epoch, from 1."""
    after: LogPrefix
    """Where the leader's log ends: a voter joins whose log ends there too."""


@record
class Offer:
    """Operations to be voted for. From the replica whose clients sent them to all voters."""

    TAG: ClassVar[int] = 17

    epoch: jute.Long
    """The leader's epoch."""
    window: jute.Long
    """The window in which they are offered."""
    payload: jute.Bytes
    """That of an entry."""


@record
class Vote:
    """The sender has put these entries behind its log, durably. To all voters."""

    TAG: ClassVar[int] = 18

    epoch: jute.Long
    """The leader's epoch."""
    window: jute.Long
    """The window."""
    disk_id: jute.Long
    """Birth number of the sender's disk."""
    marks: jute.Items[LogPrefix]
    """The place that they follow, then the entries; by their chains all that is before them."""


@record
class CloseWindow:
    """Vote no more, and say what you have voted for. From the leader to all voters."""

    TAG: ClassVar[int] = 19

    epoch: jute.Long
    """The leader's epoch."""
    window: jute.Long
    """The window; earlier ones are closed already."""
    after: LogPrefix
    """Where the leader's log ends."""


@record
class FinalWord:
    """The sender votes no more in a window, durably. The answer to CloseWindow."""

    TAG: ClassVar[int] = 20

    epoch: jute.Long
    """The leader's epoch."""
    window: jute.Long
    """The window."""
    disk_id: jute.Long
    """Birth number of the sender's disk."""
    entries: jute.Items[LogEntry]
    """What its log and its votes in this window hold behind the place that the leader named."""
    are_all: jute.Bool
    """It has lost none of these votes."""


WindowMessage = OpenWindow | Offer | Vote | CloseWindow | FinalWord
"""The messages of the fast path."""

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
"""Every message by its tag."""


def encode(message: Any) -> bytes:
    """Return the bytes of a message, or of any record with a tag: the tag, then the record."""
    return bytes((message.TAG,)) + jute.encode(message)


def decode(data: bytes) -> Message:
    """Read a message that fills `data`; raise jute.DecodeError where it is none."""
    cls = MESSAGES.get(data[0]) if data else None
    if cls is None:
        raise jute.DecodeError(f"no message has the tag {data[:1]!r}")
    message, end = jute.decode(cls, data, 1)
    if end != len(data):
        raise jute.DecodeError(f"{cls.__name__}: {len(data) - end} bytes left over")
    return message
