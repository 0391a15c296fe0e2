"""The messages between replicas other than those of consensus.

A frame is a tag byte and a body. Tags below 128 belong to `consensus.messages`.
"""

from enum import IntEnum
from typing import Any, Final

from coord.base import jute
from coord.base.frozen import record
from coord.core.consensus import messages as consensus_messages
from coord.core.consensus.messages import DiskProgress

VERSION: Final = 4
"""The version of the peer protocol; the handshake refuses any other."""


class PeerMessageError(ValueError):
    """A peer has sent an invalid message; the link is closed."""


@record
class Hello:
    """The first message of both ends of a link."""

    TAG = 128
    version: jute.Int
    ensemble: jute.Long
    """The ensemble's number in the sender's log; 0: that log is empty."""
    sender: jute.Int
    receiver: jute.Int
    """The replica id that the sender expects at the other end."""
    disk_id: jute.Long
    progress: DiskProgress
    level: jute.Int = 0
    """The newest format level (rules for applying entries) that the sender knows; 0: coord 0.1."""
    serves: jute.Bool = False
    """Whether the sender's ensemble serves."""
    takes_pieces: jute.Bool = False
    """Always true. Replicas up to 0.18 send no Piece without it."""


class RefusalGround(IntEnum):
    """Why a Hello is refused, as far as the refused replica acts on it."""

    OTHER = 0
    """It is no member, or has reached the wrong replica."""
    FOREIGN = 1
    """Its data folder belongs to another ensemble."""
    OUTDATED = 2
    """Its data folder is an older copy of its own."""
    REMOVED = 3
    """It was removed from this ensemble."""


@record
class LinkRefusal:
    """The answer to a Hello that is not accepted; the link is closed after it."""

    TAG = 129
    reason: jute.Text
    ground: jute.Int
    is_replaced: jute.Bool = False
    """Whether the sender's ensemble serves, and was founded after that of the refused replica."""
    ensemble: jute.Long = 0
    """The sender's ensemble, if the ground is FOREIGN."""


@record
class Forward:
    """Follower to leader: writes of the follower's clients, to be proposed in this order."""

    TAG = 130
    bundle: jute.Buffer


@record
class Report:
    """Replica to leader, with every heartbeat: the sessions that it has heard, and its state."""

    TAG = 131
    sent_ms: jute.Long
    """The sender's monotonic time; it is never compared with another clock."""
    sessions: jute.Vector[jute.Long]
    """Sessions heard since the last report that the leader answered with an Echo."""
    index: jute.Long
    """Newest entry that the sender has applied; 0: it has no state to compare."""
    digest: jute.Unsigned
    """The checksum of its state right after that entry."""
    is_short: jute.Bool
    """The sender's disk is nearly full."""
    idle_ms: jute.Long = 0
    """How long an idle sender can go without a heartbeat; 0: it is not idle."""
    room_bytes: jute.Long = 0
    """How many more bytes of writes the sender can store after entry `index`; 0 if unknown."""
    settled_index: jute.Long = 0
    """The sender has no write left that it took before this entry (`bans`); 0 if unknown."""
    sum_check: jute.Long = 0
    """The `SumCheck` of the sender's tree."""
    is_behind: jute.Bool = False
    """Whether the sender is behind, or not ready yet (`lag`)."""


@record
class Echo:
    """Leader to replica: answers a Report, and renews the replica's lease to serve clients."""

    TAG = 132
    sent_ms: jute.Long
    differs_at: jute.Long
    """An entry after which the receiver's state is wrong; 0: none is known."""
    is_short: jute.Bool
    """No replication quorum has room on its disks, so writes that take room must be refused."""
    time_ms: jute.Long = 0
    """The leader's time of day, for the entries that the receiver makes on the fast path."""
    room_bytes: jute.Long = 0
    """How many more bytes of writes all members of some replication quorum can store; 0 if
    unknown."""
    are_writes_quick: jute.Bool = False
    """Whether clients could resume their sessions at once (`lag`)."""


@record
class BarrierRequest:
    """Replica to leader: asks for the commit index, for a sync (Raft's ReadIndex)."""

    TAG = 133
    token: jute.Long
    epoch: jute.Long = 0
    """The newest epoch that the sender has promised (L10 in `consensus.leader`)."""
    disk_id: jute.TrailingLong = 0


@record
class BarrierReply:
    """Leader to replica: answer to a BarrierRequest."""

    TAG = 134
    token: jute.Long
    index: jute.Long
    """The barrier is passed when this entry is applied."""


@record
class SnapshotOffer:
    """Leader to a replica that is too far behind: a snapshot follows in chunks.

    The snapshot is the state after entry `index`. `index_epoch`, `chain` and the encoded
    `configuration` belong to that entry; `epoch` is the sender's.
    """

    TAG = 135
    transfer: jute.Long
    epoch: jute.Long
    index: jute.Long
    index_epoch: jute.Long
    chain: jute.Unsigned
    configuration: jute.Buffer
    first: jute.TrailingLong = 0
    """The number of the next chunk; not 0 when a transfer resumes."""


@record
class SnapshotChunk:
    """Leader to replica: the next part of a snapshot, numbered from 0."""

    TAG = 136
    transfer: jute.Long
    number: jute.Long
    last: jute.Bool
    content: jute.Buffer
    """A chunk from storage, with its own checksum; None: the sender has aborted the transfer."""


@record
class SnapshotAnswer:
    """Replica to leader: a chunk is stored, or the transfer is over."""

    TAG = 137
    transfer: jute.Long
    number: jute.Long
    """The stored chunk; -1: the receiver refuses the transfer."""


@record
class TreeRequest:
    """Replica to leader: asks for a snapshot, because its own state cannot be trusted."""

    TAG = 138
    least_index: jute.Long
    """The snapshot must include this entry: the sender's log begins after it."""


@record
class ChangeRequest:
    """Replica to leader: a client's request to change the ensemble. Since format level 7."""

    TAG = 139
    token: jute.Long
    opcode: jute.Int
    request: jute.Bytes
    """The encoded request. The sender has checked the client's permission in its own state."""
    index: jute.Long = 0
    """The newest entry that the sender has applied."""
    identities: jute.Rest = b""
    """The client's, so that the leader can check again. Empty in the replica's own request."""


@record
class ChangeReply:
    """Leader to replica: answer to a ChangeRequest."""

    TAG = 140
    token: jute.Long
    index: jute.Long
    """The entry that carries the new configuration; 0 with an error."""
    error: jute.Int
    """An error code or 0. ConnectionLoss means that nothing was done: ask the next leader."""
    body: jute.Bytes
    """The encoded reply to an ALTER."""


@record
class MemberAddresses:
    """Replica to leader: the sender's addresses, as host:port. Since format level 7."""

    TAG = 141
    peer_address: jute.Name
    client_address: jute.Name
    """Empty if its file names none."""


@record
class UsualRoundTrip:
    """The shortest round trip ever measured between two voters."""

    one: jute.Int
    other: jute.Int
    places: jute.Name
    """Both voters' addresses and sites. The measurement is discarded when these change."""
    ms: jute.Long


@record
class PlacementRecord:
    """The leader-transfer state that each leader passes to the next.

    See `placement_memory`. Since format level 13.
    """

    TAG = 150
    epoch: jute.Long
    """The epoch of the leader that wrote this record; 0 if no leader has written it yet."""
    version: jute.Long
    back_off_s: jute.Int
    """The back-off after the last failed leader transfer; 0 if none has failed recently."""
    wait_ms: jute.Long
    """How much of the back-off was left when the record was sent."""
    successor: jute.Int
    """The replica that the leader is handing over to, or 0."""
    is_manual: jute.Bool
    """Whether an operator chose the successor, with `coord leader move`."""
    is_on_trial: jute.Bool
    """Whether the leader took over recently in an automatic transfer. If it loses leadership
    unexpectedly now, that transfer counts as failed."""
    usual: jute.Items[UsualRoundTrip]


@record
class TakeOverRequest:
    """Leader to voter: asks whether the voter could take over. Since format level 13."""

    TAG = 151
    sent_ms: jute.Long
    voters: jute.Items[jute.Int]
    """The voters that the leader considers responsive and caught up. The receiver pings them."""


@record
class TakeOverReply:
    """Accepts a TakeOverRequest: the sender can reach an election and a replication quorum."""

    TAG = 152
    sent_ms: jute.Long


@record
class Ping:
    """Asks a quiet peer whether the link still works. Since format level 8."""

    TAG = 142


@record
class Pong:
    """Answers a Ping; also sent unasked while a long message arrives. Since format level 8."""

    TAG = 143


@record
class RoundTrip:
    """The round trip between the sender and one of its peers."""

    peer: jute.Int
    ms: jute.Long


@record
class Probe:
    """Measures the round trip to a peer. Since format level 13."""

    TAG = 147
    sent_ms: jute.Long
    measured: jute.Items[RoundTrip]
    pause_ms: jute.Long = 0
    """For how long from now the receiver holds back its writes (`quiet_probes`); 0: no change."""
    links: jute.Rest = b""
    """Two bytes for each peer that the sender hears: its id, and the link's `Loss`.
    A pair with the link's `Finding` may come first: a release that knows no findings
    keeps only the last pair of each id."""


@record
class ProbeReply:
    """Answers a Probe at once."""

    TAG = 148
    sent_ms: jute.Long
    busy_ms: jute.Long
    """How long the sender's own work may have delayed the probe and this reply."""
    is_loaded: jute.Bool
    """Whether the probe or this reply may have been queued behind other traffic on the link."""
    measured: jute.Items[RoundTrip]
    links: jute.Rest = b""
    """As in a Probe."""


@record
class Stopping:
    """Replica to all peers: the sender stops within seconds. Since format level 13."""

    TAG = 146


@record
class LoadRequest:
    """Asks a peer to sample its clients' requests. Since format level 13."""

    TAG = 144


@record
class LoadRow:
    """One user's part of the load on `name`. Reads, writes and bytes are per second."""

    user: jute.Name
    name: jute.Name
    reads: jute.Long
    writes: jute.Long
    bytes: jute.Long
    sessions: jute.Long
    watches: jute.Long


@record
class LoadReport:
    """Answers a LoadRequest with the sender's busiest rows."""

    TAG = 145
    users: jute.Items[LoadRow]
    hosts: jute.Items[LoadRow]
    subtrees: jute.Items[LoadRow]
    sessions: jute.Items[LoadRow]
    """The busiest sessions. The name of each row is a session id in decimal."""


@record
class Piece:
    """A part of a long encoded message: see `pieces`."""

    TAG = 160
    is_first: jute.Bool
    is_last: jute.Bool
    content: jute.Rest


@record
class Ignored:
    """Stands for each message with one of the `IGNORED_TAGS`."""


IGNORED_TAGS: Final = frozenset({161, 162, 163, 164})
"""Replicas up to 0.19 try out narrow links with these messages, and give up without an answer."""
_OF_ANY_VERSION: Final = (Hello, LinkRefusal)
"""Decoded whatever the peer's version, so that both sides can log why they cannot talk."""
_LACKING: Final = bytes(32)
"""Padding for the shorter messages of older versions, whose missing fields are read as 0. A refusal
of version 3 then has a meaningless `ground`, but its reason is still logged."""
_MESSAGES: Final = [cls for cls in list(globals().values()) if hasattr(cls, "TAG")]
_BY_TAG: Final = {cls.TAG: cls for cls in _MESSAGES}
assert len(_BY_TAG) == len(_MESSAGES), "a bug in coord: two messages have the same tag"


encode = consensus_messages.encode


def decode(frame: bytes) -> Any:
    """Read a message; raises PeerMessageError."""
    if not frame:
        raise PeerMessageError(
            "a peer sent an empty frame instead of a message; check that it runs a compatible"
            " release"
        )
    try:
        if frame[0] < 128:
            return consensus_messages.decode(frame)
        cls = _BY_TAG.get(frame[0])
        if cls is None:
            if frame[0] in IGNORED_TAGS:
                return Ignored()
            raise PeerMessageError(
                f"a peer sent a message of the unknown type {frame[0]}; check that it runs a"
                " compatible release"
            )
        if cls in _OF_ANY_VERSION:
            frame += _LACKING
        return jute.decode(cls, frame, 1)[0]
    except jute.DecodeError as error:
        raise PeerMessageError(
            f"a peer sent a malformed message of type {frame[0]}: {error}"
        ) from error
