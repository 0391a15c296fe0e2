"""Carries writes from their *origin*, the client's replica, into entries of the log, in batches.

A follower forwards its writes to the leader, and the leader makes one entry of all that wait there
(`proposals`). During a *window* of the fast path, each replica *offers* its writes straight to all
voters instead.

Group commit decides when the waiting writes are enough, since every entry costs all replicas CPU
time. Clients usually write again within 2 ms of a reply. A replica that sent each write on at once
would split its clients into two groups that take turns, and double the number of entries. So:

1. The replica first applies and answers what is committed.
2. It then waits, for PATIENCE_MS at most, until about as many writes wait as it has just answered,
   plus those that were waiting already. A single client therefore never waits. A leader waits
   longer for many clients at several replicas, because their writes have waited at their origins.
3. A wait that times out shows that the clients do not write back to back. The replica then skips
   the wait for one entry, and for twice as many after each further timeout, up to PAUSE_MAX. A
   follower that has waited in vain for a HANDFUL skips PAUSE_MAX at once: its wait could save only
   a message, and it also makes the leader's wait time out. The contenders of a lock cause this.
4. While an entry is uncommitted, new writes wait for its commit. If the other replicas are FAR_MS
   away or more, they wait for PATIENCE_MS only.
5. On a disk so slow that the log has several flushes in flight, a few writes do not wait at all:
   each would wait for another client's flush, and then for its own.
6. A write that was waiting already may be a lock's release, which the answered client awaits. Rule
   2 would hold it back at every handover. Suppose that a leader, or any replica in a window,
   expects at most a HANDFUL, some already waiting, and times out. It is then *cautious* for the
   next PAUSE_MAX entries that do not skip the wait. Of a HANDFUL, it counts only as many waiting
   writes as were also waiting at the entry before. Clients that take turns leave a write waiting at
   every entry, so rule 2 still joins them. A lock's queue leaves one at every second entry.
   A further such timeout shows that caution does not help, and ends it. For example:

       A holds a lock. B's request to join the queue is answered, and A's release is waiting.
       By rule 2 the release waits for B's next write. But B awaits the release: a timeout.
       At the next handover the leader is cautious, and proposes the release at once.
"""

from typing import Final

from coord.core.consensus.node import Node
from coord.core.replica.clients.origin import Origin
from coord.core.replica.driver_interface import Driver
from coord.core.replica.peers.links import Links
from coord.core.replica.session_reports import SessionTracker
from coord.core.replica.writes.forwarding import encode_forward
from coord.core.replica.writes.proposals import ProposalQueue

SLOWEST_BYTES_PER_MS: Final = 16
"""The slowest network allowed for."""
PATIENCE_MS: Final = 3
"""Several times what a client on the same network needs to write again."""
LEADER_PATIENCE_MS: Final = 8
"""A leader's wait after an entry of CROWD writes: twice PATIENCE_MS, plus two message delays."""
CROWD: Final = 16
"""A leader waits longer only after an entry of this many writes: with fewer, one late write would
hold up all others. Up to this many are "a few" in rule 5."""
SHARE: Final = 0.9
"""This share of the expected writes is enough."""
PAUSE_MAX: Final = 64
HANDFUL: Final = 3
PLENTY: Final = 200
"""This many writes are always enough: one more entry then costs next to nothing."""
FAR_MS: Final = 5
"""With nearer replicas, entries do not overlap (rule 4): that would split the clients into two
groups that take turns at the disks, and every write would take longer."""
FARTHER_MS: Final = 0.1
"""The most that one slow answer adds to `PeerLatency`'s estimate, which follows the fastest
answers. A busy machine answers late too, and overlapping entries would make it busier."""
SMALL_BYTES: Final = 16 << 10
"""Larger entries are slow by themselves, and say nothing about the distance."""
FAST_BYTES_MAX: Final = 64 << 10
"""More bytes of writes than this go through the leader. On a slow link their offer would outlast
the window, every voter would send them to the leader again, and all reads would wait for that."""


class WritePath:
    """Forwards, proposes or offers the origin's writes when `group_commit` finds them enough."""

    def __init__(
        self, node: Node, origin: Origin, links: Links, sessions: SessionTracker, driver: Driver
    ) -> None:
        self._node = node
        self._origin = origin
        self._links = links
        self._sessions = sessions
        self._driver = driver
        self.proposals = ProposalQueue()
        self.group_commit = GroupCommit()
        self.peer_latency = PeerLatency()
        self._leader = 0
        self._window = 0
        """The window in which this replica offers its writes; 0: they go to the leader."""
        self.awaits_more = False
        self.awaits_link = False
        """Writes wait until the link to the leader has sent most of its backlog."""
        self._forward_now = False
        """The unsent writes are to be forwarded without waiting for others."""
        self._waited_before = 0
        """How many forwarded writes waited here at the last flush."""
        self._oldest_pending = self._resent_ms = 0
        """The number of the oldest pending write, and when it was first seen or last sent again."""
        self._excused_ms = 0
        """Until when entries on their way explain that the oldest write is pending."""

    def led_by(self, leader: int) -> None:
        """Take a new leader, or 0. The origins of the writes that wait here send them again."""
        self._leader = leader
        self.proposals.clear(leads=leader == self._origin.replica)

    def go_on(self, now_ms: int, applied_index: int) -> None:
        """Send on the waiting writes if they are enough."""
        self.awaits_more = self.awaits_link = False
        leader, node, origin = self._leader, self._node, self._origin
        if not leader or now_ms < self._links.paused_until_ms:
            return
        if node.window or self._window:
            self._offer(leader, now_ms, applied_index)
        if leader != origin.replica:
            if origin.unsent and not self._window:
                self._forward(leader, now_ms, applied_index)
            return
        while (waiting := self.proposals.operations + origin.unsent) and node.can_propose:
            if not self._are_enough(waiting, now_ms, applied_index):
                return
            flushed = max(node.commit_index, node.durable_index)
            if node.last_index - flushed >= self.group_commit.writes_at_once:
                return  # the disk cannot start another flush yet, so let more writes join the entry
            node.propose(self._take_entry(self._driver.wall_ms()))

    def _take_entry(self, time_ms: int) -> bytes:
        if (bundle := self._origin.take_bundle()) is not None:
            self.proposals.add(bundle)
        self.group_commit.sent()
        return self.proposals.take_entry(time_ms)

    def _forward(self, leader: int, now_ms: int, applied_index: int) -> None:
        origin = self._origin
        if not self._forward_now and not self._are_enough(origin.unsent, now_ms, applied_index):
            return
        self.group_commit.sent()
        while origin.unsent and not self._links.is_busy(leader):
            self._links.send(leader, encode_forward(origin.take_bundle() or b""))
        self._forward_now = self.awaits_link = origin.unsent > 0

    def _are_enough(self, waiting: int, now_ms: int, applied_index: int) -> bool:
        """Whether to send on this many writes; sets `awaits_more` if only time is lacking."""
        node, origin = self._node, self._origin
        if waiting < PLENTY and node.commit_index > applied_index:
            return False  # rule 1
        is_uncommitted = node.last_index > node.commit_index
        under_way = len(origin.pending) - origin.unsent
        if is_uncommitted and self._leader == origin.replica:
            under_way = max(under_way, self.proposals.newest_size)
        if self.group_commit.need_no_others(waiting, under_way):
            return True
        if not is_uncommitted:
            self.awaits_more = not self.group_commit.suffices(waiting, now_ms)
        elif self.peer_latency.is_far:
            self.awaits_more = not self.group_commit.has_waited(now_ms)
        else:
            return False  # rule 4
        return not self.awaits_more

    def stored(self, now_ms: int) -> None:
        """Note a flush. An Ack now goes to the leader, so forward the waiting writes with it."""
        self._forward_now = True
        # Writes that arrive from now on may come from clients that this entry has answered, since a
        # follower can learn of a commit before the leader. `answered` must not count them twice.
        self._waited_before = self.proposals.operations
        node = self._node
        if self._leader == self._origin.replica and node.durable_index > node.commit_index:
            self.peer_latency.stored(node.durable_index, now_ms)

    def answered(self, total: int, own: int, now_ms: int) -> None:
        """Note that an entry of `total` writes was applied, `own` of them from this replica."""
        waiting = self._origin.unsent + min(self._waited_before, self.proposals.operations)
        leads = self._leader == self._origin.replica
        count, forwards = total if leads else own, not (leads or self._window)
        self.group_commit.answered(count, waiting, now_ms, count - own, forwards=forwards)

    def are_lost(self, now_ms: int, after_ms: int) -> bool:
        """Whether the oldest write has been pending for `after_ms`, though the link is not busy.

        A large write takes seconds on a slow link, and a second copy would double that. So the time
        does not count while entries are on their way, for as long as the pending writes may need.
        """
        origin = self._origin
        is_known = bool(origin.pending) and origin.first_pending == self._oldest_pending
        if not is_known or self._links.is_busy(self._leader):
            self._oldest_pending = origin.first_pending
            self._resent_ms = now_ms
        elif self._are_entries_under_way(now_ms, after_ms // 2):
            travel_ms = origin.pending_bytes // SLOWEST_BYTES_PER_MS
            self._excused_ms = min(now_ms, self._resent_ms + travel_ms)
        return now_ms - max(self._resent_ms, self._excused_ms) > after_ms

    def _are_entries_under_way(self, now_ms: int, lately_ms: int) -> bool:
        link = self._links.ready.get(self._leader)
        if link is not None and (link.unsent_bytes or now_ms - link.arriving_ms < lately_ms):
            return True
        return self._node.last_index > self._node.commit_index

    def send_again(self, now_ms: int) -> None:
        """Send all pending writes to the present leader."""
        self._origin.send_again()
        self._forward_now = True
        self._resent_ms = now_ms

    # The fast path: see `coord.core.consensus.fast_path`

    def _offer(self, leader: int, now_ms: int, applied_index: int) -> None:
        """Offer the waiting writes to all voters, as long as there is a window and a lease.

        The reply to a write tells a client that its session lives, as the reply to a ping does. An
        offer bypasses the leader, so only the lease, the leader's promise not to expire sessions
        yet, makes that true. The clock is read afresh, because the process may have stalled.
        """
        node, origin = self._node, self._origin
        has_lease = leader == origin.replica or self._sessions.has_lease(self._driver.now_ms())
        are_large = origin.pending_bytes + self.proposals.waiting_bytes > FAST_BYTES_MAX
        if are_large and leader == origin.replica:
            node.want_log()
        window = node.window if has_lease and not are_large else 0
        if window != self._window:
            # The path changes. Send all pending writes again, or later ones could overtake them.
            origin.send_again()
            self._forward_now = True
            self._window = window
        while window and node.can_offer and (waiting := self.proposals.operations + origin.unsent):
            if not self._are_enough(waiting, now_ms, applied_index):
                return
            node.offer(self._take_entry(self._sessions.leaders_time_ms(now_ms)))


class GroupCommit:
    """How many writes one replica expects, and how long it waits for them."""

    def __init__(self) -> None:
        self.writes_at_once = 1
        """How many flushes the log can have in flight; the driver keeps it up to date."""
        self._expected = 0.0
        """How many writes to wait for until `_patience_ends_ms`."""
        self._patience_ends_ms = 0
        self._pause, self._next_pause = 0, 1
        """How many more entries skip the wait; how many will after the next timeout (rule 3)."""
        self._gains_little = False
        """Whether a follower waits for no more than a HANDFUL (rule 3)."""
        self._may_hold_release = False
        """Whether a leader waits for a HANDFUL, of which some were waiting already (rule 6)."""
        self._cautious_entries = 0
        """For how many more entries the leader is cautious (rule 6)."""
        self._last_waiting = 0
        """How many writes were waiting when the previous entry was answered."""
        self._waiting_since_ms = -1
        """Since when writes have waited behind an uncommitted entry; -1: none do."""

    def answered(
        self, count: int, waiting: int, now_ms: int, foreign: int = 0, *, forwards: bool = False
    ) -> None:
        """Note that `count` writes were answered, `foreign` of them by other replicas.

        `forwards` says that this replica sends its writes to the leader, and makes no entries.
        """
        last_waiting, self._last_waiting = self._last_waiting, waiting
        if self._pause:
            self._pause -= 1
            return
        is_handful = count + waiting <= HANDFUL
        if self._cautious_entries:
            self._cautious_entries -= 1
            if is_handful:
                waiting = min(waiting, last_waiting)
        self._expected = SHARE * (count + waiting)
        self._gains_little = forwards and is_handful
        self._may_hold_release = not forwards and is_handful and waiting > 0
        is_crowd = foreign > 0 and count >= CROWD
        self._patience_ends_ms = now_ms + (LEADER_PATIENCE_MS if is_crowd else PATIENCE_MS)

    def suffices(self, waiting: int, now_ms: int) -> bool:
        """Whether to send on the waiting writes, while all entries are committed (rules 2, 3)."""
        if waiting >= min(self._expected, PLENTY):
            if self._expected:
                self._next_pause = 1
                self._expected = 0.0
            return True
        if now_ms <= self._patience_ends_ms:
            return False
        self._expected = 0.0
        if self._may_hold_release:
            self._cautious_entries = 0 if self._cautious_entries else PAUSE_MAX
        self._pause = PAUSE_MAX if self._gains_little else self._next_pause
        self._next_pause = min(2 * self._next_pause, PAUSE_MAX)
        return True

    def has_waited(self, now_ms: int) -> bool:
        """Whether the writes have waited long enough behind an uncommitted entry (rule 4)."""
        if self._waiting_since_ms < 0:
            self._waiting_since_ms = now_ms
        return now_ms >= self._waiting_since_ms + PATIENCE_MS

    def need_no_others(self, waiting: int, under_way: int) -> bool:
        """Whether the disk is slow and the writes are few (rule 5)."""
        return self.writes_at_once > 1 and waiting + under_way + self._expected <= CROWD

    def sent(self) -> None:
        """Note that the waiting writes were sent on."""
        self._waiting_since_ms = -1


class PeerLatency:
    """Estimates the distance of the other replicas.

    A leader measures from its own flush to the commit; a follower, a round trip to the leader.
    """

    def __init__(self) -> None:
        self._ms = 0.0
        self._stored = self._stored_ms = 0

    def stored(self, index: int, now_ms: int) -> None:
        """Begin to time an entry that is flushed here, and not committed."""
        if not self._stored:
            self._stored, self._stored_ms = index, now_ms

    def committed(self, index: int, now_ms: int, size: int) -> None:
        """Note the commit of an entry of `size` bytes."""
        if not self._stored or index < self._stored:
            return
        self._stored = 0
        if size <= SMALL_BYTES:
            self.answered(now_ms - self._stored_ms)

    def answered(self, after_ms: int) -> None:
        """Take one measurement."""
        self._ms = min(float(after_ms), self._ms + FARTHER_MS)

    @property
    def is_far(self) -> bool:
        """Whether entries should overlap (rule 4)."""
        return self._ms >= FAR_MS
