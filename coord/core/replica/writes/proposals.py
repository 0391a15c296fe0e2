"""Makes log entries of *bundles*, each of which holds consecutive writes of one replica's clients.

The leader gathers its own bundles and those that followers forward. `write_path` decides when they
are enough for an entry.
"""

from collections import deque
from typing import Final

from coord.core.operations.batch import count_in, encode_entry, is_bundle
from coord.core.replica.clients.origin import BYTES_MAX, OPERATIONS_MAX
from coord.core.replica.messages import Forward, PeerMessageError

WAITING_BYTES_MAX: Final = 256 << 20
"""The leader drops bundles beyond this, and their origins send them again. Each origin bounds its
pending writes, so this many means that commits are stuck."""


class ProposalQueue:
    """The bundles that wait for an entry, in the order of their arrival."""

    def __init__(self) -> None:
        self._waiting: deque[tuple[int, bytes]] = deque()
        self.waiting_bytes = self.operations = 0
        self.newest_size = 0
        self.taken = 0
        """How many writes have gone into entries."""
        self._leads = False

    def forwarded(self, peer: int, message: Forward) -> None:
        """Take the writes of another replica, if this one leads; raises PeerMessageError."""
        bundle = message.bundle or b""
        if not is_bundle(bundle, peer):
            raise PeerMessageError(
                "a peer forwarded writes that are malformed, or that are not its own; check that it"
                " runs a compatible release, and has an id of its own"
            )
        if self._leads:
            self.add(bundle)

    def add(self, bundle: bytes) -> None:
        """Take a bundle, unless too many wait."""
        if self.waiting_bytes + len(bundle) <= WAITING_BYTES_MAX:
            operations = count_in(bundle)
            self._waiting.append((operations, bundle))
            self.waiting_bytes += len(bundle)
            self.operations += operations

    def clear(self, *, leads: bool = False) -> None:
        """Drop all bundles after a change of leader. `leads` tells if this replica leads now."""
        self._leads = leads
        self._waiting.clear()
        self.waiting_bytes = self.operations = 0

    def take_entry(self, time_ms: int) -> bytes:
        """Return the payload of the next entry; a bundle must be waiting."""
        batch: list[bytes] = []
        size = count = 0
        while self._waiting:
            operations, bundle = self._waiting[0]
            if batch and (size + len(bundle) > BYTES_MAX or count + operations > OPERATIONS_MAX):
                break
            self._waiting.popleft()
            batch.append(bundle)
            size += len(bundle)
            count += operations
        self.waiting_bytes -= size
        self.operations -= count
        self.newest_size = count
        self.taken += count
        return encode_entry(time_ms, batch)
