"""Sends long messages in pieces, so that heartbeats and other control messages pass between them.

TCP delivers in order. On a link that loses packets, 1 MB takes seconds, and a heartbeat behind it
would be too late for the election timeout and for the leases of all clients.

1. *Bulk* messages carry entries, writes or snapshots, or depend on coming after those. They keep
   their order. A long one, and every one behind it, waits in the link's *backlog*.
2. The driver takes a piece from the backlog only when the kernel has little left to send. The
   slower the link, the shorter the pieces.
3. All other messages go straight to the driver, and overtake the backlog. Consensus is safe in any
   order of messages, and a message means no more for having arrived early.
"""

from collections import deque
from typing import Final

from coord.core.consensus import messages as consensus
from coord.core.replica.messages import (
    IGNORED_TAGS,
    Forward,
    PeerMessageError,
    Piece,
    SnapshotChunk,
    SnapshotOffer,
    encode,
)

FRAME_BYTES_MAX: Final = 64 << 20
"""The longest message: several times the largest batch or snapshot chunk."""
DIRECT_BYTES: Final = 16 << 10
"""A bulk message needs no backlog if it leaves no more than this unsent."""

OF_ONE_EPOCH: Final[frozenset[int]] = frozenset(
    {consensus.Propose.TAG, consensus.History.TAG, consensus.VotersPromise.TAG, Forward.TAG}
)
"""The bulk messages that nobody needs once their sender has promised a later epoch."""
BULK: Final[frozenset[int]] = OF_ONE_EPOCH | {
    consensus.FoundEntries.TAG,
    consensus.OpenWindow.TAG,
    consensus.Offer.TAG,
    consensus.Vote.TAG,
    consensus.CloseWindow.TAG,
    consensus.FinalWord.TAG,
    SnapshotOffer.TAG,
    SnapshotChunk.TAG,
    *IGNORED_TAGS,
}


class Backlog:
    """The bulk messages that wait for room on one link."""

    def __init__(self) -> None:
        self.size = 0
        """The bytes that wait."""
        self._frames: deque[bytes] = deque()
        self._taken = 0
        """The bytes of the first frame that have left."""

    def add(self, frame: bytes) -> None:
        """Queue an encoded message."""
        self._frames.append(frame)
        self.size += len(frame)

    def take(self, size: int) -> bytes:
        """Return the next message, or a Piece with `size` of its bytes if it is longer."""
        frame = self._frames[0]
        begin = self._taken
        end = min(begin + size, len(frame))
        self.size -= end - begin
        is_last = end == len(frame)
        if is_last:
            self._frames.popleft()
        self._taken = 0 if is_last else end
        if is_last and not begin:
            return frame
        return encode(Piece(is_first=not begin, is_last=is_last, content=frame[begin:end]))

    def discard(self, tags: frozenset[int]) -> None:
        """Drop the messages of some types, even one of which pieces have left."""
        if self._frames and self._frames[0][0] in tags:
            self._taken = 0
        self._frames = deque([frame for frame in self._frames if frame[0] not in tags])
        self.size = sum([len(frame) for frame in self._frames]) - self._taken


class Reassembly:
    """Joins the pieces that arrive on one link."""

    def __init__(self) -> None:
        self.size = 0
        """The bytes that have arrived of an unfinished message."""
        self._parts: list[bytes] = []

    def add(self, piece: Piece) -> bytes | None:
        """Return the encoded message once its last piece is there; raises PeerMessageError."""
        if piece.is_first:  # the sender may have discarded the rest of the message before
            self._parts = []
            self.size = 0
        self._parts.append(piece.content)
        self.size += len(piece.content)
        has_begun = piece.is_first or len(self._parts) > 1
        is_bulk = bool(piece.content) and self._parts[0][0] in BULK
        if not (has_begun and is_bulk and self.size <= FRAME_BYTES_MAX):
            raise PeerMessageError(
                "a peer sent pieces that make no valid message; check that it runs a compatible"
                " release"
            )
        if not piece.is_last:
            return None
        parts, self._parts = self._parts, []
        self.size = 0
        return b"".join(parts)
