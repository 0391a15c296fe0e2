"""The network between replicas: links that break, messages that are lost, late, repeated, held.

A link is a stream, as with TCP: its messages arrive in order or not at all. Consensus, forwarded
writes and read barriers promise to tolerate more. Their messages are also lost singly, duplicated,
reordered, and delivered over a later link than they were sent on.

On a congested link, entries, forwarded writes and snapshots wait while control messages pass.
"""

from collections import defaultdict
from itertools import product

from coord.core.consensus.messages import MESSAGES
from coord.core.consensus.propose_and_ack import Propose
from coord.core.replica import messages as peer_messages
from coord.core.replica.peers.pieces import BULK
from coord.core.virtual.process import LinkEnd
from coord.core.virtual.timeline import OrderedChannel
from tests.simulation.invariants import BARRIERS, SAID, require

DIAL_AGAIN_US = 30_000
RETRANSMIT_US = 20_000
"""The delay of a retransmitted packet. It is below TCP's, as most runs shorten all timeouts."""
NAMES = (
    {tag: cls.__name__ for tag, cls in MESSAGES.items()}
    | {tag: cls.__name__ for tag, cls in peer_messages._BY_TAG.items()}
    | {peer_messages.LinkRefusal.TAG: "Refusal of a link"}
)
"""Maps the tag of each kind of message to its name."""
STRANGER = b"is not a member"
"""Part of the refusal of a link to a replica that was removed, or not yet known to have joined."""
OVERTAKEN = b"less progress than it has reported"
"""Part of the refusal of a link whose first message (Hello) reports an outdated disk state.

That happens if newer messages on another link have overtaken it.
"""
RIVAL = b"two processes run with the same id"
"""Part of the refusal of a link to a replica with a new disk, while its old process seems alive."""
HARDY = frozenset(MESSAGES) | {130, 133, 134}
"""The tags of the messages that may be lost, duplicated or reordered.

These are all messages of consensus, forwarded writes, and the request and reply of a read barrier
(Raft's ReadIndex).
"""


class QueuedEnd(LinkEnd):
    """One end of a link, which queues frames until the replica's process flushes them."""

    def __init__(self, life, peer: int) -> None:
        super().__init__(life, peer)
        self.other: QueuedEnd
        self.queue: list[bytes] = []
        self.backlog: list[bytes] = []
        """The bulk messages (such as entries and snapshots) that wait for a congestion to end."""
        self.channel = OrderedChannel(life.host.world.timeline)
        self._sent_packets = self._lost_packets = 0

    def count_packet(self, *, is_lost: bool) -> None:
        """Count a packet as the kernel does, and let the replica read the counts from now on."""
        self._sent_packets += 1
        self._lost_packets += is_lost
        self.link.count_packets = lambda: (self._sent_packets, self._lost_packets)

    def send(self, frame: bytes) -> None:
        if self.is_closing or not self.is_open:
            return
        if frame[0] == peer_messages.LinkRefusal.TAG:
            self._refuse(frame)
        self.process.boundary()
        if not self.queue:
            self.process.dirty.append(self)
        self.queue.append(frame)

    def _refuse(self, frame: bytes) -> None:
        is_overtaken = OVERTAKEN in frame
        self.process.host.world.counts["Hello overtaken"] += is_overtaken
        is_known = is_overtaken or STRANGER in frame or RIVAL in frame
        is_right = is_known or not self.other.is_open
        require(is_right, f"15: a link is refused: {frame!r}")

    def close(self) -> None:
        """Close the link after the queued frames are sent."""
        self.is_closing = True
        self.process.dirty.append(self)


class SimulatedNetwork:
    def __init__(self, world) -> None:
        self._world = world
        self._ends: defaultdict[tuple[int, int], list[QueuedEnd]] = defaultdict(list)
        """The link ends by (own id, peer's id), newest last. Two replicas can have two links."""
        self.cut: set[tuple[int, int]] = set()
        """The (sender, receiver) pairs between which a partition drops messages."""
        self._spoilt: set[tuple[int, int]] = set()
        """The pairs that have lost messages to the partition.

        Their links break when it is mended.
        """
        self.held_until: dict[tuple[int, int], int] = {}
        self.congested_until: dict[tuple[int, int], int] = {}
        """By (sender, receiver): the time until which bulk messages, such as entries, wait."""
        self.starved_until: dict[int, int] = {}
        """For each replica, the time until which it gets no `Propose`, which carries new entries.

        It still gets other messages, so it falls behind, but may go on answering its clients'
        pings.
        """
        self.distance_us: dict[tuple[int, int], int] = {}
        """By (sender, receiver): a fixed delay, as between sites."""
        self.slow_us: dict[int, int] = {}
        """For each slow replica, the extra delay of the messages that it sends or receives."""
        self.packet_loss: dict[tuple[int, int], float] = {}
        """By (sender, receiver): the share of the packets that must be sent again."""
        self._counts_packets = False
        self._sent = [0] * 256

    @property
    def sent(self) -> dict[str, int]:
        return {name: self._sent[tag] for tag, name in NAMES.items()}

    # ----------------------------------------------------------------------------- links

    def keep_dialing(self, high: int, low: int) -> None:
        """Dial from the replica `high` to `low`, and retry until they have a link or `high` stops.

        If `high` cannot dial, as when it does not know `low` yet, `low` dials instead. The retries
        also end if one of the two is gone for good.
        """
        hosts = self._world.hosts
        if not {high, low} <= hosts.keys():
            return  # one of them is gone for good
        if hosts[high].life is None or self._ends[high, low]:
            return  # dialing resumes when `high` starts, or when the link ends
        if not (self._dial(high, low) or self._dial(low, high)):
            self._world.timeline.after(DIAL_AGAIN_US, self.keep_dialing, high, low)

    def dial_too(self, one: int, other: int) -> bool:
        """Open a second link from `one` to `other`, as when both dial at once.

        Return whether it opened.
        """
        return len(self._ends[one, other]) == 1 and self._dial(one, other)

    def _dial(self, one: int, other: int) -> bool:
        world = self._world
        dialer = world.hosts[one].life
        target = world.hosts[other].life
        if dialer is None or target is None or self.cut & {(one, other), (other, one)}:
            return False
        if other not in dialer.node.membership.others:
            return False
        here = QueuedEnd(dialer, other)
        there = QueuedEnd(target, one)
        here.other = there
        there.other = here
        self._ends[one, other].append(here)
        self._ends[other, one].append(there)
        world.counts["link"] += 1
        here.opened(is_dialer=True)
        there.opened(is_dialer=False)
        return True

    def break_link(self, one: int, other: int) -> None:
        for end in self._ends[one, other].copy():
            self._world.trace("link", one, other, "breaks")
            self._part(end)

    def hang_up(self, end: QueuedEnd) -> None:
        """Close one end of a link.

        The other end closes after the frames already sent have arrived.
        """
        if end.is_open:
            self._close(end)
            wait_us = max(0, end.channel.last_arrival - self._world.timeline.now) + 1
            self._world.timeline.after(wait_us, self._close, end.other)

    def _close(self, end: QueuedEnd) -> None:
        if end.is_open:
            end.ended()
            self._forget(end)

    def _part(self, end: QueuedEnd) -> None:
        end.ended()
        end.other.ended()
        self._forget(end)

    def _forget(self, end: QueuedEnd) -> None:
        """Remove a closed link. If the two replicas have no other, schedule a new dial."""
        here = end.process.id
        there = end.peer
        ends = self._ends[here, there]
        if end in ends:
            ends.remove(end)
            self._ends[there, here].remove(end.other)
            if not ends:
                high = max(here, there)
                low = min(here, there)
                self._world.timeline.after(DIAL_AGAIN_US, self.keep_dialing, high, low)

    def process_ended(self, life, *, is_silent: bool) -> None:
        """Close a dead process's links. Peers notice at once, or after 0.4 s with `is_silent`."""
        for peer in self._world.replicas:
            for end in self._ends.pop((life.id, peer), ()):
                end.is_open = False
                self._world.timeline.after(400_000 if is_silent else 200, self._close, end.other)
            self._ends.pop((peer, life.id), None)

    # ---------------------------------------------------------------------------- messages

    def carry(self, end: QueuedEnd) -> None:
        """Check a link end's queued frames against the invariants, and send them.

        The current faults may drop, delay or duplicate them.
        """
        frames = end.queue
        end.queue = []
        if not end.is_open:
            return
        world = self._world
        here = end.process.id
        there = end.peer
        for frame in frames:
            tag = frame[0]
            self._sent[tag] += 1
            if tag in SAID:
                world.invariants.said(end.process.host.disk, frame)
            elif tag in BARRIERS:
                world.invariants.barrier(end.process, there, frame)
            if world.is_traced:
                world.trace("send", here, there, NAMES[tag], frame.hex())
        if (here, there) in self.cut:
            self._swallow(here, there, len(frames))
            return
        if world.timeline.now < self.starved_until.get(there, 0):
            frames = [frame for frame in frames if frame[0] != Propose.TAG]
        if (here, there) in self.congested_until:
            end.backlog += [frame for frame in frames if frame[0] in BULK]
            frames = [frame for frame in frames if frame[0] not in BULK]
        self._transmit(end, frames)

    def _transmit(self, end: QueuedEnd, frames: list[bytes]) -> None:
        world = self._world
        faults = self._world.faults
        here = end.process.id
        there = end.peer
        if faults.loss or faults.duplicates or faults.stragglers:
            frames = [frame for frame in frames if self._is_spared(here, there, frame)]
        if not frames:
            return
        hold_until(end.channel, self.held_until.get((here, there), 0))
        delay_us = int(world.random.expovariate(1 / faults.delay_us))
        delay_us += self._fixed_us(here, there)
        if self._counts_packets:
            delay_us += self._retransmissions(end) * RETRANSMIT_US
        end.channel.carry(delay_us, self._arrive, end.other, frames)

    def lose_packets(self, some, others, share: float) -> None:
        """Set the packet loss between two groups of replicas, in both directions."""
        self._counts_packets = True
        for one, other in product(some, others):
            self.packet_loss[one, other] = self.packet_loss[other, one] = share

    def _retransmissions(self, end: QueuedEnd) -> int:
        """Send one packet until it arrives, and return how often it was lost."""
        lost = 0
        while self._world.chance(self.packet_loss.get((end.process.id, end.peer), 0)):
            end.count_packet(is_lost=True)
            lost += 1
        end.count_packet(is_lost=False)
        return lost

    def _fixed_us(self, here: int, there: int) -> int:
        slow_us = self.slow_us.get(here, 0) + self.slow_us.get(there, 0)
        return self.distance_us.get((here, there), 0) + slow_us

    def round_trip_ms(self, one: int, other: int) -> float:
        return (self._fixed_us(one, other) + self._fixed_us(other, one)) / 1000

    def _is_spared(self, here: int, there: int, frame: bytes) -> bool:
        """Randomly lose, duplicate or delay a message. Return whether it is still sent normally.

        Only messages whose tag is in `HARDY` are affected: those of consensus, forwarded writes and
        read barriers.
        """
        world = self._world
        faults = self._world.faults
        tag = frame[0]
        draw = world.random.random
        if tag not in HARDY:
            return True
        if faults.loss and draw() < faults.loss:
            world.counts["fault loss"] += 1
            return False
        if faults.duplicates and draw() < faults.duplicates:
            world.counts["fault duplicate"] += 1
            self._deliver_late(here, there, frame)
        if faults.stragglers and draw() < faults.stragglers:
            world.counts["fault straggler"] += 1
            self._deliver_late(here, there, frame)
            return False
        return True

    def _deliver_late(self, here: int, there: int, frame: bytes) -> None:
        longest_us = self._world.random.choice((2000, 20_000, 1_000_000))
        delay_us = self._world.random.randrange(longest_us)
        self._world.timeline.after(delay_us, self._arrive_late, here, there, frame)

    def _arrive_late(self, here: int, there: int, frame: bytes) -> None:
        for end in self._ends[there, here][-1:]:
            if end.is_open:
                end.process.input(self._hand_over_late, end, frame)

    def _hand_over_late(self, end: QueuedEnd, frame: bytes) -> None:
        if end.link.ready and not end.is_closing:
            end.process.replica.received(end.link, frame)

    def _arrive(self, end: QueuedEnd, frames: list[bytes]) -> None:
        if not end.is_open:
            return
        if (end.peer, end.process.id) in self.cut:
            self._swallow(end.peer, end.process.id, len(frames))
            return
        end.arrived(frames)

    def _swallow(self, here: int, there: int, count: int) -> None:
        self._world.counts["fault swallowed by a partition"] += count
        self._spoilt.add((here, there))

    # ------------------------------------------------------------------------- partitions

    def partition(self, pairs: set[tuple[int, int]]) -> None:
        self.mend()
        self.cut = pairs
        self._world.trace("cut", *sorted(pairs))

    def isolate(self, inside: set[int]) -> None:
        outside = set(self._world.replicas) - inside
        self.partition({pair for a in inside for b in outside for pair in ((a, b), (b, a))})

    def mend(self) -> None:
        """End the partition, and break the links that have lost messages to it."""
        self.cut = set()
        spoilt = self._spoilt
        self._spoilt = set()
        for one, other in sorted(spoilt):
            self.break_link(one, other)
        self._world.trace("mend")

    def hold(self, here: int, there: int, duration_us: int) -> None:
        """Delay new messages from `here` to `there` until `duration_us` has passed.

        This loses none. Duplicates and stragglers, which travel outside the link's order, still
        pass.
        """
        self.held_until[here, there] = self._world.timeline.now + duration_us

    # ------------------------------------------------------------------------- congestion

    def congest(self, here: int, there: int, duration_us: int) -> None:
        """Hold back the bulk messages from one replica to another, also on their next links.

        These are entries, forwarded writes, snapshots and the like. Heartbeats still pass.
        """
        timeline = self._world.timeline
        until = timeline.now + duration_us
        if until > self.congested_until.get((here, there), 0):
            self._world.trace("congestion", here, there, "until", until)
            self.congested_until[here, there] = until
            timeline.after(duration_us, self._end_congestion, here, there, until)

    def end_all_congestion(self) -> None:
        for (here, there), until in list(self.congested_until.items()):
            self._end_congestion(here, there, until)

    def _end_congestion(self, here: int, there: int, until: int) -> None:
        if self.congested_until.get((here, there)) != until:
            return  # it was extended, or has ended early
        del self.congested_until[here, there]
        for end in self._ends[here, there]:
            frames = end.backlog
            end.backlog = []
            self._world.counts.update(f"held back: {NAMES[frame[0]]}" for frame in frames)
            self._transmit(end, frames)


def hold_until(channel, time):
    """Delay everything that is sent on `channel` from now on until at least `time`."""
    channel.last_arrival = max(channel.last_arrival, time)
