"""Replaces a leader whose links alone *trickle*: they are too narrow for the writes.

A leader stays in office while its data keep arriving (F9 and L9 in `consensus`). That is right if
all links are slow, because the next leader would be no faster. Round trips do not show how much an
idle link can carry, so another voter must try it.

1. A link is *full* while it has a backlog, or while a forwarded write arrives on it in pieces.
   Writes are *held up* while the voters whose links are not full are no replication quorum.
2. When that has lasted WAIT_TIMEOUTS election timeouts, the leader asks one voter for a *trial*.
   But full links are mere load if they carry 2 Mbit/s, or if no write has waited long to arrive or
   commit. Nor are links narrow if they lose a few packets although no queue forms. TCP then holds
   itself back, and a voter on equal lines could pass, because it is nearer and its links are idle.
3. That voter sends padding to each voter but the leader. It passes if those that receive it FASTER
   times as fast as the leader's links form both quorums with it. So the election needs nothing
   from the leader's links (C7 in `consensus.candidate`).
4. The leader hands over to a voter that has passed, if writes are still held up. No setting and no
   back-off prevents that, just as none keeps a leader that has failed.
5. Each trial doubles the time before the next, which goes to the next voter.
6. If heartbeats are so late that the leases have ended, the followers act instead. The data may
   wait in a router or a proxy: the leader then cannot tell how fast they move, and its request
   would wait behind them. A follower begins its own trial after one election timeout, because
   holders are about to lose their locks. Only voters without a lease confirm that padding. A
   follower that passes stands for election, as if the leader had asked it to.
7. A voter whose disk stalls takes no part in a trial, because the election would need that disk.
"""

from collections.abc import Callable
from hashlib import shake_128
from typing import Any, Final, Protocol

from coord.core.consensus import checks
from coord.core.consensus.messages import TimeoutNow
from coord.core.consensus.node import Node
from coord.core.operations.machine import StateMachine
from coord.core.replica.driver_interface import ReplicaSettings
from coord.core.replica.measurements import Measurements
from coord.core.replica.messages import Padding, PaddingReply, TrialReply, TrialRequest, encode
from coord.core.replica.peers.links import Link, Links
from coord.core.replica.peers.placement.leader_choice import Advantage, Successor, site_rank

WAIT_TIMEOUTS: Final = 5
"""Longer than most large writes take. At 1 % packet loss, one from a far region can take 15 s."""
WAIT_TIMEOUTS_MAX: Final = 40
TRICKLE_BYTES_PER_MS: Final = 250
COMMIT_TIMEOUTS: Final = 2
"""An entry has waited long after this many election timeouts (rule 2)."""
FASTER: Final = 4
"""A successor's links must be this many times faster."""
ORDINARY_LOSS: Final = 0.02
"""Twice the share of packets that a supported line may lose. A rate limiter usually drops more.
On a far line, one with a short queue can drop less, and the trial then waits until it drops more.
"""
TRIAL_BYTES_MIN: Final = 64 << 10
TRIAL_BYTES_MAX: Final = 2 << 20
_PADDING: Final = frozenset({Padding.TAG})


class PlacedReplica(Protocol):
    """The part of `Replica` that leader placement uses."""

    settings: ReplicaSettings
    node: Node
    links: Links
    machine: StateMachine
    measurements: Measurements
    now_ms: int

    @property
    def serves(self) -> bool:
        """Whether the leader has recently renewed the replica's lease."""

    @property
    def is_disk_stalled(self) -> bool:
        """Whether the log has waited for the disk for an election timeout, without progress."""

    @property
    def is_fit_to_lead(self) -> bool:
        """Whether the replica could serve as leader at once."""

    def probe_disks(self) -> None:
        """Make a write that changes nothing."""


class _Measurement:
    """What one link carries from now on."""

    def __init__(self, link: Link) -> None:
        self.link = link
        self._sent_bytes = link.carried_bytes
        self._received_bytes = link.received_bytes
        self._arriving_ms = link.arriving_ms
        self._begun = link.reassembly.begun
        self._packets = link.count_packets() or (0, 0)

    @property
    def packets(self) -> tuple[int, int]:
        """How many packets were sent, and how many of them were lost."""
        sent, lost = self.link.count_packets() or self._packets
        return sent - self._packets[0], lost - self._packets[1]

    @property
    def carried_bytes(self) -> int:
        """The bytes in the busier direction. A frame that is still arriving counts in full."""
        link = self.link
        received_bytes = link.received_bytes - self._received_bytes
        if link.arriving_ms > self._arriving_ms:
            received_bytes += link.last_arriving_bytes
        return max(link.carried_bytes - self._sent_bytes, received_bytes)

    @property
    def is_one_message(self) -> bool:
        """Whether the same message has been arriving all the time."""
        return self.link.reassembly.size > 0 and self.link.reassembly.begun == self._begun


def _is_ordinary_loss(full: list[_Measurement]) -> bool:
    """Whether a little packet loss, and not their width, limits these links (rule 2)."""
    sent = sum(each.packets[0] for each in full)
    lost = sum(each.packets[1] for each in full)
    return 0 < lost < ORDINARY_LOSS * sent and not any(each.link.may_be_queued() for each in full)


def _wait_ms(first: int, trials: int, election_ms: int) -> int:
    """Return how long to measure before the next trial (rule 5)."""
    return min(first << min(trials, 8), WAIT_TIMEOUTS_MAX) * election_ms


def _trial_for(sent_ms: int, bytes_per_ms: int, measured_ms: int, election_ms: int) -> TrialRequest:
    """Return a trial that links pass if they are FASTER times as fast as the measured one."""
    needed = FASTER * bytes_per_ms
    # A long trial is fairer to a far voter, whose TCP needs many round trips to speed up.
    limit_ms = max(measured_ms // FASTER, election_ms)
    limit_ms = min(limit_ms, TRIAL_BYTES_MAX // needed)
    return TrialRequest(sent_ms, max(needed * limit_ms, TRIAL_BYTES_MIN), limit_ms)


class TrickleWatch:
    """The leader's side: notices that its links hold up the writes, and asks for trials."""

    def __init__(self, replica: PlacedReplica) -> None:
        self._replica = replica
        self._node = replica.node
        self._links = replica.links
        self._election_ms = replica.settings.node.election_ms
        self._held_ms = 0
        """When writes were last held up."""
        self._since_ms = 0
        self._measurements: list[_Measurement] = []
        """One for each voter's link, all begun at `_since_ms`."""
        self._timed_index = self._timed_ms = 0
        """An uncommitted entry, and since when it has been waiting."""
        self._has_waited_long = False
        self._trials = 0
        self._asked: tuple[int, int] | None = None
        """The receiver and the send time of the last TrialRequest."""
        self._bytes_per_ms = 0

    def led_by(self) -> None:
        """Forget the last leadership."""
        self._measurements = []
        self._asked = None
        self._trials = self._timed_index = 0

    def tick(self, now_ms: int) -> None:
        """Measure while writes are held up, and ask for a trial when it is due. Only as leader."""
        if not self._are_links_full(now_ms):
            if self._measurements and now_ms - self._held_ms > self._election_ms:
                self._measurements = []
            return
        if now_ms - self._held_ms > WAIT_TIMEOUTS_MAX * self._election_ms:
            self._trials = 0
        self._held_ms = now_ms
        wait_ms = _wait_ms(WAIT_TIMEOUTS, self._trials, self._election_ms)
        self._time_commits(now_ms)
        if self._measurements and now_ms - self._since_ms >= wait_ms:
            arrives_slowly = any(each.is_one_message for each in self._measurements)
            if self._replica.serves and (self._has_waited_long or arrives_slowly):  # else rule 6
                self._ask(now_ms)
            self._measurements = []
        if not self._measurements:
            self._since_ms = now_ms
            self._has_waited_long = False
            self._measurements = [_Measurement(link) for link in self._voters()]

    def _time_commits(self, now_ms: int) -> None:
        if self._node.commit_index >= self._timed_index:
            self._timed_index = self._node.last_index
            self._timed_ms = now_ms
        elif now_ms - self._timed_ms > COMMIT_TIMEOUTS * self._election_ms:
            self._has_waited_long = True

    def _voters(self) -> list[Link]:
        """Return the links of the other voters, except silent ones."""
        return [
            link
            for link in self._links.ready.values()
            if not link.is_silent and self._node.counts(link.peer, link.disk_id)
        ]

    def _is_full(self, link: Link, now_ms: int) -> bool:
        # The sender may have discarded the rest of an unfinished message.
        is_receiving = link.reassembly.size > 0 and now_ms - link.arriving_ms < self._election_ms
        return is_receiving or link.backlog.size > 0

    def _are_links_full(self, now_ms: int) -> bool:
        """Whether the links that are not full reach no replication quorum (rule 1)."""
        full = [link for link in self._links.ready.values() if self._is_full(link, now_ms)]
        if not full:
            return False
        free = {(link.peer, link.disk_id) for link in self._voters() if link not in full}
        return not checks.keeps_leading(self._node.membership, {self._node.disk, *free})

    def _ask(self, now_ms: int) -> None:
        """Ask the next voter for a trial, if the links trickle (rules 2 and 5)."""
        full = [each for each in self._measurements if self._is_full(each.link, now_ms)]
        carried = max(each.carried_bytes for each in full or self._measurements)
        passed_ms = now_ms - self._since_ms
        settings = self._replica.machine.settings
        voters = sorted(
            (site_rank(settings, link.peer), link.peer)
            for link in self._voters()
            if link.peer not in self._node.stopping
        )
        if carried >= TRICKLE_BYTES_PER_MS * passed_ms or _is_ordinary_loss(full) or not voters:
            return
        voter = voters[self._trials % len(voters)][1]
        self._trials += 1
        self._asked = voter, now_ms
        self._bytes_per_ms = carried // passed_ms + 1
        request = _trial_for(now_ms, self._bytes_per_ms, passed_ms, self._election_ms)
        self._links.send(voter, encode(request))

    def passed(self, peer: int, reply: TrialReply) -> Successor | None:
        """Return a voter that has passed its trial, if writes are still held up (rule 4)."""
        is_awaited = self._asked == (peer, reply.sent_ms)
        if not is_awaited or not self._measurements or self._node.is_resigning:
            return None
        self._asked = None
        reason = (
            f"writes wait for this leader's links, which carry less than {self._bytes_per_ms} kB/s,"
            f" and those of replica {peer} are at least {FASTER} times as fast. Check the network"
            " of this host"
        )
        return Successor(peer, reason, Advantage.FASTER_LINKS, may_be_load=False)


class Trial:
    """The other voters' side: one sends padding, and the rest confirm it (rules 3 and 6).

    A follower's own trial has a negative `sent_ms`.
    """

    def __init__(self, replica: PlacedReplica, tell: Callable[[str], None]) -> None:
        self._replica = replica
        self._node = replica.node
        self._links = replica.links
        self._tell = tell
        self._election_ms = replica.settings.node.election_ms
        self._measurement: _Measurement | None = None
        """Of the leader's link, since `_since_ms`, while this replica has no lease."""
        self._since_ms = self._trials = 0
        self._request: TrialRequest | None = None
        self._ends_ms = 0
        self._reached: set[tuple[int, int]] = set()
        self.receivers: dict[type, Callable[[int, Any], None]] = {
            TrialRequest: self._requested,
            Padding: self._padding_arrived,
            PaddingReply: self._confirmed,
        }

    def tick(self, now_ms: int) -> None:
        """End a trial whose time is over, and begin one if rule 6 asks for it."""
        if self._request is not None and now_ms > self._ends_ms:
            self.end()
        if self._replica.serves:
            self._measurement = None
        else:
            self._watch_leader(now_ms)

    def _watch_leader(self, now_ms: int) -> None:
        link = self._links.ready.get(self._node.leader or 0)
        if link is None or not self._is_full(link, now_ms):
            self._measurement = None
            return
        passed_ms = now_ms - self._since_ms
        # A new leader gives no leases while it sends its history, however prompt its heartbeats.
        first = 1 if self._node.established else WAIT_TIMEOUTS
        if self._measurement is None or self._measurement.link is not link:
            if passed_ms > WAIT_TIMEOUTS_MAX * self._election_ms:
                self._trials = 0
            self._measurement = _Measurement(link)
            self._since_ms = now_ms
        elif passed_ms >= _wait_ms(first, self._trials, self._election_ms):
            bytes_per_ms = self._measurement.carried_bytes // passed_ms + 1
            if bytes_per_ms <= TRICKLE_BYTES_PER_MS:
                self._trials += 1
                self._measurement = None
                self._since_ms = now_ms
                request = _trial_for(-now_ms, bytes_per_ms, passed_ms, self._election_ms)
                self._requested(link.peer, request)

    def _is_full(self, link: Link, now_ms: int) -> bool:
        return link.backlog.size > 0 or now_ms - link.arriving_ms < self._election_ms

    def end(self) -> None:
        """Stop sending padding."""
        if self._request is not None:
            self._request = None
            self._reached.clear()
            self._links.discard(_PADDING)

    def _requested(self, peer: int, request: TrialRequest) -> None:
        node = self._node
        if peer != node.leader or not node.may_stand or self._replica.is_disk_stalled:
            return
        self.end()
        self._request = request
        self._ends_ms = self._replica.now_ms + request.limit_ms
        self._reached.add(node.disk)
        # A tunnel that compresses would pass zeros too fast.
        content = shake_128().digest(max(0, min(request.size, TRIAL_BYTES_MAX)))
        frame = encode(Padding(request.sent_ms, content))
        for link in list(self._links.ready.values()):
            if link.peer != peer and node.counts(link.peer, link.disk_id):
                self._links.send(link.peer, frame)

    def _padding_arrived(self, peer: int, padding: Padding) -> None:
        if self._replica.is_disk_stalled:
            return  # rule 7
        if padding.sent_ms >= 0 or not self._replica.serves:
            self._links.send(peer, encode(PaddingReply(padding.sent_ms)))

    def _confirmed(self, peer: int, reply: PaddingReply) -> None:
        request, leader = self._request, self._node.leader
        if request is None or reply.sent_ms != request.sent_ms or leader is None:
            return
        if self._replica.now_ms > self._ends_ms:
            return
        self._reached.add((peer, self._links.ready[peer].disk_id))
        membership = self._node.membership
        can_elect = checks.promise_suffices(membership, self._reached)
        if not (can_elect and checks.keeps_leading(membership, self._reached)):
            return
        self.end()
        if request.sent_ms >= 0:
            self._links.send(leader, encode(TrialReply(request.sent_ms)))
        elif not self._replica.serves:
            self._tell(
                f"this replica stands for election: the links of replica {leader} are too slow to"
                f" renew leases, and this replica's are at least {FASTER} times as fast. Check the"
                f" network of replica {leader}"
            )
            self._node.receive(leader, TimeoutNow(self._node.epoch))
