"""The messages of every write: `Propose`, `Ack` and `Commit`. `messages` explains their fields.

They are compiled to C structs, as the records of `log` are. Compiling drops the annotations that
`jute` reads, so they encode themselves.
"""

from collections.abc import Callable
from struct import Struct
from struct import error as struct_error
from typing import ClassVar, Final

import attr

from coord.core.consensus.log import LogEntry

_PROPOSE_TAG: Final = 8
_ACK_TAG: Final = 9
_COMMIT_TAG: Final = 10

_PREFIX: Final = Struct(">qQ")
_PROPOSE: Final = Struct(">qqqQqi")
"""Epoch, initial, before, commit index, the number of entries."""
_PROPOSE_BYTES: Final[int] = _PROPOSE.size
_pack_propose: Final = _PROPOSE.pack
_unpack_propose: Final[Callable[[bytes, int], tuple[int, int, int, int, int, int]]] = (
    _PROPOSE.unpack_from
)
_ACK: Final = Struct(">qqqq")
_ACK_BYTES: Final[int] = _ACK.size
_pack_ack: Final = _ACK.pack
_unpack_ack: Final[Callable[[bytes, int], tuple[int, int, int, int]]] = _ACK.unpack_from
_COMMIT: Final = Struct(">qq")
_COMMIT_BYTES: Final[int] = _COMMIT.size
_pack_commit: Final = _COMMIT.pack
_unpack_commit: Final[Callable[[bytes, int], tuple[int, int]]] = _COMMIT.unpack_from
_PROPOSE_HEAD: Final = bytes([_PROPOSE_TAG])
_ACK_HEAD: Final = bytes([_ACK_TAG])
_COMMIT_HEAD: Final = bytes([_COMMIT_TAG])


class _Tagged:
    """Declares `TAG`, which mypyc would make a field in the body of an attrs class."""

    TAG: ClassVar[int]


@attr.s(auto_attribs=True, init=False, order=False, unsafe_hash=True)
class LogPrefix:
    """A log up to an index. `chain` is a checksum over all its entries."""

    index: Final[int]
    chain: Final[int]

    def __init__(self, index: int, chain: int) -> None:
        self.index = index
        self.chain = chain

    def to_jute(self) -> bytes:
        """Return its bytes."""
        return _PREFIX.pack(self.index, self.chain)

    @staticmethod
    def from_jute(data: bytes, at: int) -> tuple[LogPrefix, int]:
        """Read one; return it and where it ends."""
        index, chain = _PREFIX.unpack_from(data, at)
        return LogPrefix(index, chain), at + _PREFIX.size


@attr.s(auto_attribs=True, init=False, order=False, unsafe_hash=True)
class Propose(_Tagged):
    """Carries entries of the leader's log, possibly none, to a member.

    A member that has not adopted the epoch gathers the entries until they reach `initial`. It then
    stores them and the epoch at once, as with Zab's NEWLEADER.
    """

    epoch: Final[int]
    initial: Final[int]
    before: Final[LogPrefix]
    commit_index: Final[int]
    entries: Final[tuple[LogEntry, ...]]

    def __init__(
        self,
        epoch: int,
        initial: int,
        before: LogPrefix,
        commit_index: int,
        entries: tuple[LogEntry, ...],
    ) -> None:
        self.epoch = epoch
        self.initial = initial
        self.before = before
        self.commit_index = commit_index
        self.entries = entries

    def to_jute(self) -> bytes:
        """Return its bytes, without the tag."""
        before, count = self.before, len(self.entries)
        head = _pack_propose(
            self.epoch, self.initial, before.index, before.chain, self.commit_index, count
        )
        return b"".join([head, *[entry.to_jute() for entry in self.entries]])

    @staticmethod
    def from_jute(data: bytes, at: int) -> tuple[Propose, int]:
        """Read one; return it and where it ends."""
        epoch, initial, index, chain, commit_index, count = _unpack_propose(data, at)
        if count < 0:
            raise ValueError(
                "the leader has sent a malformed Propose message, which is refused: its number of"
                f" entries must be at least 0, not {count}"
            )
        at += _PROPOSE_BYTES
        entries = []
        for _ in range(count):
            entry, at = LogEntry.from_jute(data, at)
            entries.append(entry)
        return Propose(epoch, initial, LogPrefix(index, chain), commit_index, tuple(entries)), at


@attr.s(auto_attribs=True, init=False, order=False, unsafe_hash=True)
class Ack(_Tagged):
    """Says how much of the leader's log the sender holds."""

    epoch: Final[int]
    disk_id: Final[int]
    stored: Final[int]
    gathered: Final[int]

    def __init__(self, epoch: int, disk_id: int, stored: int, gathered: int) -> None:
        self.epoch = epoch
        self.disk_id = disk_id
        self.stored = stored
        self.gathered = gathered

    def to_jute(self) -> bytes:
        """Return its bytes, without the tag."""
        return _pack_ack(self.epoch, self.disk_id, self.stored, self.gathered)

    @staticmethod
    def from_jute(data: bytes, at: int) -> tuple[Ack, int]:
        """Read one; return it and where it ends."""
        epoch, disk_id, stored, gathered = _unpack_ack(data, at)
        return Ack(epoch, disk_id, stored, gathered), at + _ACK_BYTES


@attr.s(auto_attribs=True, init=False, order=False, unsafe_hash=True)
class Commit(_Tagged):
    """Tells a member the leader's commit index."""

    epoch: Final[int]
    index: Final[int]

    def __init__(self, epoch: int, index: int) -> None:
        self.epoch = epoch
        self.index = index

    def to_jute(self) -> bytes:
        """Return its bytes, without the tag."""
        return _pack_commit(self.epoch, self.index)

    @staticmethod
    def from_jute(data: bytes, at: int) -> tuple[Commit, int]:
        """Read one; return it and where it ends."""
        epoch, index = _unpack_commit(data, at)
        return Commit(epoch, index), at + _COMMIT_BYTES


Propose.TAG, Ack.TAG, Commit.TAG = _PROPOSE_TAG, _ACK_TAG, _COMMIT_TAG


def encode_steady(message: object) -> bytes | None:
    """Do as `messages.encode`, without its look-ups; None for any other message."""
    if isinstance(message, Ack):
        return _ACK_HEAD + message.to_jute()
    if isinstance(message, Commit):
        return _COMMIT_HEAD + message.to_jute()
    return _PROPOSE_HEAD + message.to_jute() if isinstance(message, Propose) else None


def decode_steady(frame: bytes) -> Propose | Ack | Commit | None:
    """Do as `messages.decode`, likewise; None for any other message, and for a malformed one."""
    message: Propose | Ack | Commit
    tag = frame[0] if frame else 0
    try:
        if tag == _ACK_TAG:
            message, end = Ack.from_jute(frame, 1)
        elif tag == _PROPOSE_TAG:
            message, end = Propose.from_jute(frame, 1)
        elif tag == _COMMIT_TAG:
            message, end = Commit.from_jute(frame, 1)
        else:
            return None
    except struct_error, ValueError:
        return None
    return message if end == len(frame) else None
