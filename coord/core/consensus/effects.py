"""What the consensus `Node` asks of its *driver*, the code that owns the disk and the network.

After each batch of input the driver calls `take_effects()` until it returns `NOTHING`. It then:

1. Gives `persist` to the writer, in order. When a write is durable, it calls `stored(number)`,
   which covers all lower numbers too. A failed write is fatal.
2. Sends `send` at once.
3. Sends each message of `send_when_stored`, in order, after `stored(number)` for its number.
4. Switches to the snapshot in `install`, if there is one, before it applies anything.
5. Applies `apply` in order. An entry may be committed before it is durable on this replica.
6. Serves each `confirmed` read barrier once it has applied up to its index. For a `failed` barrier
   it asks again, perhaps another leader.

Several sends of one batch may share one message object, so that the driver encodes it only once.
"""

from collections.abc import Sequence
from typing import Final

import attr

from coord.base.frozen import record
from coord.core.consensus.configuration import Configuration
from coord.core.consensus.log import HardState, LogEntry
from coord.core.consensus.messages import Message


@record
class InstalledSnapshot:
    """A copy of the tree that was received and flushed, but is not in use yet."""

    index: int
    """The tree is the state after the entry with this index, epoch and chain."""
    epoch: int
    chain: int
    name: str
    """The driver's name for the tree's folder."""
    configuration: Configuration
    """The configuration in force at that entry."""


@attr.s(auto_attribs=True, init=False, order=False, unsafe_hash=True)
class Persist:
    """One durable transaction: the snapshot first, then truncation, entries, hard state."""

    number: Final[int]
    """Ascending from 1 at each start."""
    hard: Final[HardState | None]
    """The new hard state; None when it did not change."""
    truncate_after: Final[int | None]
    """Entries above this index are dropped; None when there is nothing to drop."""
    entries: Final[tuple[LogEntry, ...]]
    snapshot: Final[InstalledSnapshot | None]
    """If present, it replaces the tree and all entries, and becomes the base of the log."""

    def __init__(
        self,
        number: int,
        hard: HardState | None,
        truncate_after: int | None,
        entries: tuple[LogEntry, ...],
        snapshot: InstalledSnapshot | None = None,
    ) -> None:
        self.number = number
        self.hard = hard
        self.truncate_after = truncate_after
        self.entries = entries
        self.snapshot = snapshot


@record
class SendSnapshot:
    """Stream the flushed tree to a peer, replacing any stream to that peer that still runs.

    Call `Node.transfer_ended` when this stream ends or breaks, but not for a replaced stream.
    """

    peer: int
    epoch: int
    """The epoch in which this replica leads."""


class Effects:
    """The work for the driver; the module's docstring gives the order."""

    def __init__(self) -> None:
        self.persist: tuple[Persist, ...] = ()
        self.send: list[tuple[int, Message]] = []
        self.send_when_stored: Sequence[tuple[int, int, Message]] = ()
        """(number of a Persist, peer, message)."""
        self.install: InstalledSnapshot | None = None
        self.apply: Sequence[LogEntry] = ()
        self.confirmed: list[tuple[int, int]] = []
        """Read barriers: the token given to `Node.barrier`, and the index to apply first."""
        self.failed: list[int] = []
        """Tokens of read barriers that cannot be confirmed, because this replica does not lead."""
        self.snapshots: list[SendSnapshot] = []
        self.discard: list[str] = []
        """Names of received snapshots that are not needed."""

    def __bool__(self) -> bool:
        if self.send or self.send_when_stored or self.persist or self.apply or self.confirmed:
            return True
        return self.install is not None or bool(self.failed or self.snapshots or self.discard)


NOTHING: Final = Effects()


class PendingPersist:
    """A Persist that is not durable yet, and what the disk will hold once it is."""

    def __init__(self, persist: Persist, hard: HardState, last_index: int, size: int) -> None:
        self.number = persist.number
        self.truncate_after = persist.truncate_after
        self.snapshot = persist.snapshot
        self.hard = hard
        self.last_index = last_index
        self.size = size
