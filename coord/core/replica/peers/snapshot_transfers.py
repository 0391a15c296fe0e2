"""Sends snapshots to replicas that are too far behind the log, and receives them.

The leader streams its last *checkpoint*, the tree as last written to its file, in chunks, a few at
a time. The receiver stores each chunk in a new folder and answers it. When the last chunk is
flushed, consensus decides whether and when the new tree replaces the old one.

During a transfer the sender cannot trim its log, and the file of its tree grows. So it waits for a
stalled receiver for STANDSTILL_MS_MAX at most. If the link is lost while the sender's disk is
filling, it waits only for DIAL_MS_MAX.

A large tree takes minutes, so a transfer survives a change of the leader and a lost link:

T1. That is safe, because a checkpoint holds only committed entries, which every later leader has.
    Consensus installs it in whatever epoch is promised by then. The later entries come from the new
    leader.
T2. The new leader does not know of the transfer, and offers its own snapshot. The receiver keeps
    that offer waiting until the transfer has ended, and then refuses it. The leader asks what the
    receiver has, and sends the rest from its log. It sends a snapshot only if it has trimmed those
    entries, and trims no more meanwhile. So a change of the leader costs at most one more snapshot.
T3. A sender that becomes leader again continues its transfer.
T4. While an offer waits, the receiver waits for a stalled sender only as long as that sender had
    been sending, so a dead sender at most doubles the time. Without a link it waits for DIAL_MS_MAX
    at most.
T5. When the link is lost, both sides keep what they have. On the next link the sender repeats its
    offer and the unanswered chunks; a receiver that cannot continue refuses them. The receiver
    answers nothing before that offer: the sender may have restarted, and reused the transfer's
    number for another snapshot.
"""

from collections import deque
from collections.abc import Callable
from typing import Any, Final, Protocol

from coord.base.frozen import define, frozen
from coord.core.consensus.configuration import Configuration
from coord.core.consensus.effects import InstalledSnapshot
from coord.core.consensus.log import LogPosition
from coord.core.consensus.node import Node
from coord.core.replica.messages import (
    SnapshotAnswer,
    SnapshotChunk,
    SnapshotOffer,
    TreeRequest,
    encode,
)
from coord.core.replica.peers.links import Links

CATCHING_UP_ENTRIES_MAX: Final = 100_000
CATCHING_UP_BYTES_MAX: Final = 256 << 20
"""After a snapshot, the sender keeps the log that the peer needs. It gives up when the log has
grown by either limit, or by as much as during the transfer if that is more: the peer is too
slow."""
AWAY_ENTRIES_MAX: Final = 10_000
AWAY_BYTES_MAX: Final = 128 << 20
"""The same for a peer whose link is gone: it may come back soon, or never."""
STANDSTILL_MS_MAX: Final = 300_000
"""How long one side waits for the other: a disk that hangs for two minutes costs less than sending
a large tree again."""
DIAL_MS_MAX: Final = 10_000
"""The longest time that two replicas which can reach each other need to make a link."""
OFFER_MS_MAX: Final = 120_000
"""A waiting offer is refused after this time: its sender keeps a read transaction open meanwhile,
and would conclude that the receiver has stalled."""
CHUNKS_UNDER_WAY: Final = 4
"""Chunks sent and not answered: enough to keep the receiver's disk busy, little memory."""
GIVE_UP: Final = -1


class TransferBrokenError(Exception):
    """The view of the tree is unreadable now; the transfer must restart at a newer checkpoint."""


class SnapshotSource(Protocol):
    """A consistent view of the last checkpoint, read in order."""

    point: LogPosition
    configuration: bytes
    """The configuration in force there, encoded."""

    def next_chunk(self) -> bytes | None:
        """The next chunk; None after the last one; raises TransferBrokenError."""

    def close(self) -> None:
        """Release the view."""


class SnapshotSink(Protocol):
    """A new tree being written."""

    name: str
    """The name by which the log will refer to it."""

    def feed(self, chunk: bytes, done: Callable[[bool], None]) -> None:
        """Store a chunk, then call `done` with whether it was intact."""

    def finish(self, done: Callable[[bool], None]) -> None:
        """Flush the tree, then call `done` with whether it is intact."""

    def abandon(self) -> None:
        """Delete the unfinished tree."""


class SnapshotStore(Protocol):
    """The driver's source and sink of snapshots."""

    @property
    def applied_bytes(self) -> int:
        """The size of all entries applied so far; it measures the growth of the log."""

    def export(self, least_index: int) -> SnapshotSource | None:
        """Open the last checkpoint; None if it lacks `least_index`. A newer one follows soon."""

    def receive(self) -> SnapshotSink:
        """Begin a new tree."""

    def discard(self, name: str) -> None:
        """Remove a received tree that is not needed."""


class _Standstill:
    def __init__(self) -> None:
        self._count = -1
        self._since_ms = 0

    def is_too_long(self, count: int, now_ms: int, limit_ms: int) -> bool:
        if count != self._count:
            self._count, self._since_ms = count, now_ms
        return now_ms - self._since_ms > limit_ms


class _Sending:
    def __init__(
        self, transfer: int, epoch: int, export: SnapshotSource, applied_bytes: int
    ) -> None:
        self.transfer = transfer
        self.epoch = epoch
        self.export = export
        self.applied_bytes = applied_bytes
        """At the start of the transfer."""
        self.next_number = 0
        self.under_way: deque[SnapshotChunk] = deque()
        self.standstill = _Standstill()
        self.is_linked = True
        self.is_held = True
        """Whether the view of the tree, and the log after it, are still kept for the receiver."""
        self.following = export.next_chunk()
        """Read one ahead, to know which chunk is the last."""

    def read_ahead(self) -> None:
        if not self.is_held:
            raise TransferBrokenError(
                "the receiver of the snapshot has read nothing for too long, so this transfer ends;"
                " a new one begins by itself when that replica answers"
            )
        self.following = self.export.next_chunk()

    def offer(self) -> SnapshotOffer:
        """Return the offer that begins the transfer, or resumes it."""
        return SnapshotOffer(
            transfer=self.transfer,
            epoch=self.epoch,
            index=self.export.point.index,
            index_epoch=self.export.point.epoch,
            chain=self.export.point.chain,
            configuration=self.export.configuration,
            first=self.under_way[0].number if self.under_way else 0,
        )


@define
class _CatchingUp:
    """The entries that a peer needs after its snapshot, and the limits of keeping them."""

    first: int
    """The last entry of its snapshot."""
    until: int
    """The end of the log when it had the snapshot."""
    index_max: int
    bytes_max: int
    """The entries are no longer kept once the log or the applied bytes pass these limits."""


@define(eq=False)
class _Receiving:
    peer: int
    offer: SnapshotOffer
    target: SnapshotSink
    begun_ms: int
    standstill: _Standstill
    next_number: int = 0
    size: int = 0
    answered: int = 0
    """How many chunks are stored."""
    is_linked: bool = True


@frozen
class _Waiting:
    """An offer that arrived during another sender's transfer (T2)."""

    peer: int
    transfer: int
    since_ms: int


class Transfers:
    """All transfers of one replica: one to each peer, and one from a peer."""

    def __init__(
        self,
        node: Node,
        links: Links,
        trees: SnapshotStore,
        deliver: Callable[[InstalledSnapshot], None],
        complain: Callable[[str], None] = lambda _line: None,
        may_send: Callable[[int], bool] = lambda _peer: True,
    ) -> None:
        self._may_send = may_send
        self._complain = complain
        self._node = node
        self._links = links
        self._trees = trees
        self._deliver = deliver
        self._sending: dict[int, _Sending] = {}
        self._catching_up: dict[int, _CatchingUp] = {}
        self.delivered: dict[int, int] = {}
        """By peer: the last entry of the newest snapshot that this replica has delivered to it."""
        self._receiving: _Receiving | None = None
        self._waiting: _Waiting | None = None
        self._taken: tuple[int, int] | None = None
        """The sender and the number of the last complete incoming transfer."""
        self._now_ms = 0
        self._last_transfer = 0
        self.receivers: dict[type, Callable[[int, Any], None]] = {
            SnapshotOffer: self._offered,
            SnapshotChunk: self._chunk,
            SnapshotAnswer: self._answered,
            TreeRequest: self._requested,
        }

    @property
    def lowest_index(self) -> int | None:
        """The log must be kept after this entry; None: no transfer needs it."""
        if not self._sending and not self._catching_up:
            return None
        needed = [item.export.point.index for item in self._sending.values() if item.is_held]
        stored = {item.peer: item.stored for item in self._node.peers}
        last, applied_bytes = self._node.last_index, self._trees.applied_bytes
        for peer, need in list(self._catching_up.items()):
            is_given_up = last > need.index_max or applied_bytes > need.bytes_max
            if is_given_up or stored.get(peer, need.until) >= need.until:
                del self._catching_up[peer]
            else:
                needed.append(max(need.first, stored[peer]))
        return min(needed, default=None)

    @property
    def is_receiving(self) -> bool:
        """Whether a snapshot is arriving."""
        return self._receiving is not None and self._receiving.is_linked

    @property
    def incoming(self) -> tuple[int, int]:
        """The sender of the incoming snapshot and the bytes received; zeros if there is none."""
        receiving = self._receiving
        return (receiving.peer, receiving.size) if receiving is not None else (0, 0)

    def _tell(self, peer: int, message: object) -> None:
        self._links.send(peer, encode(message))

    def give_up_receiving(self) -> None:
        """Abandon the incoming snapshot, because another one is being installed."""
        if self._receiving is not None:
            self._give_up(self._receiving)

    def peer_lost(self, peer: int) -> None:
        """Suspend the transfers of a lost link (T5)."""
        need = self._catching_up.get(peer)
        if need is not None:
            need.index_max = min(need.index_max, self._node.last_index + AWAY_ENTRIES_MAX)
            need.bytes_max = min(need.bytes_max, self._trees.applied_bytes + AWAY_BYTES_MAX)
        sending = self._sending.get(peer)
        if sending is not None and sending.is_held:
            sending.is_linked = False
        else:
            self._end_sending(peer)
        if self._waiting is not None and self._waiting.peer == peer:
            self._waiting = None
        if self._receiving is not None and self._receiving.peer == peer:
            self._receiving.is_linked = False

    def peer_linked(self, peer: int) -> None:
        """Resume the transfer to a peer that has a new link (T5)."""
        sending = self._sending.get(peer)
        if sending is not None:
            sending.is_linked = True
            for message in (sending.offer(), *sending.under_way):
                self._tell(peer, message)

    def tick(self, now_ms: int, *, is_filling: bool = False) -> None:
        """Give up on stalled peers; `is_filling`: a disk of this replica has little room left."""
        self._now_ms = now_ms
        for peer, sending in list(self._sending.items()):
            self._judge_receiver(peer, sending, DIAL_MS_MAX if is_filling else STANDSTILL_MS_MAX)
        if self._receiving is not None:
            self._judge_sender(self._receiving)

    def _judge_receiver(self, peer: int, sending: _Sending, away_ms_max: int) -> None:
        answered = sending.next_number - len(sending.under_way)
        limit_ms = STANDSTILL_MS_MAX if sending.is_linked else away_ms_max
        if not sending.standstill.is_too_long(answered, self._now_ms, limit_ms):
            return
        if not sending.is_linked:
            self._end_sending(peer)
        elif sending.is_held:
            # Release the view, but keep the transfer: no new one begins until the peer answers.
            sending.is_held = False
            sending.export.close()
            self._complain(
                f"replica {peer} has stalled while it receives a snapshot: check whether its disk"
                " or its process hangs. The transfer starts again once it answers"
            )

    def _judge_sender(self, receiving: _Receiving) -> None:
        now_ms, limit_ms = self._now_ms, STANDSTILL_MS_MAX
        moves = receiving.next_number + receiving.answered
        awaits_sender = receiving.next_number == receiving.answered
        if self._waiting is not None:
            limit_ms = min(limit_ms, now_ms - receiving.begun_ms) // 2  # T4
            limit_ms = limit_ms if receiving.is_linked else min(limit_ms, DIAL_MS_MAX)
        if receiving.standstill.is_too_long(moves, now_ms, limit_ms) and awaits_sender:
            self._give_up(receiving)
        elif self._waiting is not None and now_ms - self._waiting.since_ms > OFFER_MS_MAX:
            self._refuse_waiting()

    # --------------------------------------------------------------------------- sending

    def _requested(self, peer: int, message: TreeRequest) -> None:
        """Serve a peer that has lost its state but not its log; it repeats its request."""
        if peer not in self._sending:
            self.send(peer, self._node.epoch, message.least_index)

    def send(self, peer: int, epoch: int, least_index: int = 0) -> None:
        """Begin to send the last checkpoint to a peer, if it includes `least_index`."""
        sending = self._sending.get(peer)
        if sending is not None and sending.is_held:
            return  # T3
        self._catching_up.pop(peer, None)
        self._end_sending(peer)
        export = self._trees.export(least_index) if self._may_send(peer) else None
        if export is None:
            self._node.transfer_ended(peer)
            return
        self._last_transfer += 1
        try:
            sending = _Sending(self._last_transfer, epoch, export, self._trees.applied_bytes)
        except TransferBrokenError:
            export.close()
            self._node.transfer_ended(peer)
            return
        self._sending[peer] = sending
        self._tell(peer, sending.offer())
        self._send_chunks(peer, sending)

    def _send_chunks(self, peer: int, sending: _Sending) -> None:
        while sending.following is not None and len(sending.under_way) < CHUNKS_UNDER_WAY:
            transfer, number, content = sending.transfer, sending.next_number, sending.following
            try:
                sending.read_ahead()
            except TransferBrokenError:
                # The receiver must be told: it asks for nothing else while it waits for chunks.
                self._tell(peer, SnapshotChunk(transfer, number, last=True, content=None))
                self._end_sending(peer)
                return
            chunk = SnapshotChunk(transfer, number, sending.following is None, content)
            self._tell(peer, chunk)
            sending.next_number += 1
            sending.under_way.append(chunk)

    def _answered(self, peer: int, message: SnapshotAnswer) -> None:
        sending = self._sending.get(peer)
        if sending is None or message.transfer != sending.transfer:
            return
        if message.number == GIVE_UP:
            self._end_sending(peer)
            return
        while sending.under_way and sending.under_way[0].number <= message.number:
            sending.under_way.popleft()
        self._send_chunks(peer, sending)
        if sending.following is None and not sending.under_way:
            self._delivered(peer, sending)
            self._end_sending(peer)

    def _delivered(self, peer: int, sending: _Sending) -> None:
        first, last = sending.export.point.index, self._node.last_index
        applied_bytes = self._trees.applied_bytes
        added_bytes = applied_bytes - sending.applied_bytes
        self.delivered[peer] = first
        self._catching_up[peer] = _CatchingUp(
            first=first,
            until=last,
            index_max=last + max(CATCHING_UP_ENTRIES_MAX, last - first),
            bytes_max=applied_bytes + max(CATCHING_UP_BYTES_MAX, added_bytes),
        )

    def _end_sending(self, peer: int) -> None:
        sending = self._sending.pop(peer, None)
        if sending is not None:
            sending.export.close()
            self._node.transfer_ended(peer)

    # ------------------------------------------------------------------------- receiving

    def _offered(self, peer: int, message: SnapshotOffer) -> None:
        receiving, waiting = self._receiving, self._waiting
        if receiving is not None and receiving.peer == peer and not receiving.is_linked:
            # T5. An offer from chunk 0 may come from a restarted sender.
            if message.first > 0 and message.transfer == receiving.offer.transfer:
                receiving.is_linked = True
                return
            self._give_up(receiving)
            receiving = None
        if message.first:
            # it resumes a transfer that is abandoned or complete; `_chunk` answers its chunks
            return
        self._taken = None
        if receiving is None:
            target = self._trees.receive()
            self._receiving = _Receiving(peer, message, target, self._now_ms, _Standstill())
            return
        # A re-elected leader of an earlier release sends a new offer, and would repeat that at
        # every heartbeat. Refusing its chunks makes it begin one new transfer and stay with it.
        if peer == receiving.peer:
            self._give_up(receiving)
            return
        self._refuse_waiting()
        if waiting is None or peer != waiting.peer:
            self._waiting = _Waiting(peer, message.transfer, self._now_ms)

    def _refuse_waiting(self) -> None:
        """Refuse the waiting offer, so that its sender asks again what this replica needs."""
        waiting, self._waiting = self._waiting, None
        if waiting is not None:
            self._tell(waiting.peer, SnapshotAnswer(waiting.transfer, GIVE_UP))

    def _chunk(self, peer: int, message: SnapshotChunk) -> None:
        receiving, waiting, transfer = self._receiving, self._waiting, (peer, message.transfer)
        if waiting is not None and (waiting.peer, waiting.transfer) == transfer:
            return
        if receiving is None or (receiving.peer, receiving.offer.transfer) != transfer:
            number = message.number if self._taken == transfer else GIVE_UP
            self._tell(peer, SnapshotAnswer(message.transfer, number))
            return
        if message.number < receiving.answered:  # its answer was lost (T5)
            self._tell(peer, SnapshotAnswer(message.transfer, message.number))
            return
        if message.number < receiving.next_number:
            return  # it is being stored, and answered then
        if message.number > receiving.next_number or message.content is None:
            self._give_up(receiving)
            return
        receiving.next_number += 1
        receiving.size += len(message.content)

        def stored(whole: bool) -> None:  # noqa: FBT001 - called by the driver with its one result
            if self._receiving is not receiving:
                return
            if not whole:
                self._give_up(receiving)
            elif message.last:
                receiving.target.finish(lambda good: self._finished(receiving, message, good=good))
            else:
                self._answer(receiving, message.number)

        receiving.target.feed(message.content, stored)

    def _finished(self, receiving: _Receiving, message: SnapshotChunk, *, good: bool) -> None:
        if self._receiving is not receiving:
            return
        if not good:
            self._give_up(receiving)
            return
        offer = receiving.offer
        self._receiving, self._taken = None, (receiving.peer, offer.transfer)
        self._answer(receiving, message.number)
        name, members = receiving.target.name, Configuration.decode(offer.configuration or b"")
        self._deliver(InstalledSnapshot(offer.index, offer.index_epoch, offer.chain, name, members))
        self._refuse_waiting()

    def _answer(self, receiving: _Receiving, number: int) -> None:
        receiving.answered += 1
        if receiving.is_linked:  # T5
            self._tell(receiving.peer, SnapshotAnswer(receiving.offer.transfer, number))

    def _give_up(self, receiving: _Receiving) -> None:
        receiving.target.abandon()
        self._receiving = None
        self._answer(receiving, GIVE_UP)
        self._refuse_waiting()
