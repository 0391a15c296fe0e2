"""The way of a write from the replica that took it into an entry of the log.

Its origin keeps it, and it waits for others until `group_commit` says that they are enough. Then a
follower forwards them to the leader, and that makes one entry of all that waits there. While there
is a window (`consensus.fast_path`), each replica offers entries of its own to all voters instead.
"""

from coord.consensus.node import Node
from coord.operations.batch import count_in, is_bundle
from coord.replica.driver import Driver
from coord.replica.group_commit import PLENTY, GroupCommit, PeerLatency
from coord.replica.links import Links
from coord.replica.messages import Forward, PeerMessageError, encode
from coord.replica.origin import Origin
from coord.replica.proposal_queue import ProposalQueue
from coord.replica.sessions import SessionTracker


class WritePath:
    """Takes this replica's writes to the leader, and proposes them if that is this one."""

    def __init__(
        self, node: Node, origin: Origin, links: Links, sessions: SessionTracker, driver: Driver
    ) -> None:
        self._node = node
        self._origin = origin
        self._links = links
        self._sessions = sessions
        self._driver = driver
        self._leader = 0
        """Who leads; 0: nobody."""
        self._proposals = ProposalQueue()
        self.group_commit = GroupCommit()
        self.peer_latency = PeerLatency()
        self.awaits_more = False
        """Writes wait for others to join them."""
        self.awaits_link = False
        """Writes wait until the link to the leader has sent most of what it has."""
        self._forward_now = False
        """What is not forwarded yet waits for no others."""
        self._waited_before = 0
        """Operations that waited here when the disk had an entry last."""
        self._oldest_pending = 0
        """The oldest write that was not applied at the last look."""
        self._resent_ms = 0
        """When that was sent again, or seen first."""

    def led_by(self, leader: int) -> None:
        """Another one leads; 0: nobody. What was forwarded to this one its origins send again."""
        self._leader = leader
        self._proposals.clear()

    # ------------------------------------------------------------------------------- sending on

    def go_on(self, now_ms: int, applied_index: int) -> None:
        """Send on what waits here, if it is enough."""
        self.awaits_more = self.awaits_link = False
        leader, node, origin = self._leader, self._node, self._origin
        if not leader:
            return
        if node.window or origin.window:
            self._offer(leader, now_ms, applied_index)
        if leader != origin.replica:
            self._forward(leader, now_ms, applied_index)
            return
        proposals = self._proposals
        while node.can_propose:
            waiting = proposals.operations + origin.unsent
            if not waiting or not self._are_enough(waiting, now_ms, applied_index):
                return
            flushed = max(node.commit_index, node.durable_index)
            if node.last_index - flushed >= self.group_commit.writes_at_once:
                return  # the disk could not begin with it: more may join meanwhile
            if (bundle := origin.take_bundle()) is not None:
                proposals.add(bundle, count_in(bundle))
            self.group_commit.sent()
            node.propose(proposals.take_entry(self._driver.wall_ms()))

    def _offer(self, leader: int, now_ms: int, applied_index: int) -> None:
        """Offer to all voters what waits here, as long as there is a window.

        A write that is answered shows its client that the session lives, as a ping does. The leader
        may be about to end it, and is not asked here: so this takes a lease, too, which must hold
        right now, as for a ping: the write may have come after a pause in this round.
        """
        node, origin, proposals = self._node, self._origin, self._proposals
        has_lease = leader == origin.replica or self._sessions.has_lease(self._driver.now_ms())
        window = node.window if has_lease else 0
        if window != origin.window:
            # Behind what is written now, what has gone another way could come too late.
            origin.send_again()
            self._forward_now = True
            origin.window = window
        if not window:
            return
        while node.can_offer and (waiting := proposals.operations + origin.unsent):
            if not self._are_enough(waiting, now_ms, applied_index):
                return
            if (bundle := origin.take_bundle()) is not None:
                proposals.add(bundle, count_in(bundle))
            self.group_commit.sent()
            node.offer(proposals.take_entry(self._sessions.leaders_time_ms))

    def _forward(self, leader: int, now_ms: int, applied_index: int) -> None:
        """Give the leader what it has not had, with the ack of an entry if there is one."""
        origin = self._origin
        if origin.window or not origin.unsent:
            return
        if not self._forward_now and not self._are_enough(origin.unsent, now_ms, applied_index):
            return
        self.group_commit.sent()
        while not self._links.is_busy(leader) and (bundle := origin.take_bundle()) is not None:
            self._links.send(leader, encode(Forward(bundle)))
        self._forward_now = self.awaits_link = origin.unsent > 0

    def _are_enough(self, waiting: int, now_ms: int, applied_index: int) -> bool:
        """Whether to send on so many writes; else `awaits_more` says if only time is missing."""
        node = self._node
        if waiting < PLENTY and node.commit_index > applied_index:
            return False  # what can be answered goes first
        if self.group_commit.need_no_others(waiting, self._under_way()):
            return True
        if node.last_index > node.commit_index:
            if not self.peer_latency.is_far:
                return False
            self.awaits_more = not self.group_commit.has_waited(now_ms)
        else:
            self.awaits_more = not self.group_commit.suffices(waiting, now_ms)
        return not self.awaits_more

    def _under_way(self) -> int:
        """About how many writes are sent on and not applied: own ones; a leader knows of more."""
        own, node = self._origin.under_way, self._node
        if self._leader != self._origin.replica or node.last_index == node.commit_index:
            return own
        return max(own, self._proposals.newest_size)

    def forwarded(self, peer: int, message: Forward) -> None:
        """Another replica has forwarded writes; raises PeerMessageError."""
        bundle = message.bundle or b""
        if not is_bundle(bundle, peer):
            raise PeerMessageError("a Forward without a bundle of its sender")
        if self._leader == self._origin.replica:
            self._proposals.add(bundle, count_in(bundle))

    # ------------------------------------------------------------------------ what became of them

    def stored(self, now_ms: int) -> None:
        """The disk has an entry: an ack goes to the leader, and takes along what waits."""
        self._forward_now = True
        # Who writes from now on may have had the answer to it already, for a follower may know of
        # a commit before the leader does.
        self._waited_before = self._proposals.operations
        node = self._node
        if self._leader == self._origin.replica and node.durable_index > node.commit_index:
            self.peer_latency.stored(node.durable_index, now_ms)

    def answered(self, everybodys: int, own: int, now_ms: int) -> None:
        """So many writes were applied, `own` of them for clients here; the leader counts all."""
        waiting = self._origin.unsent + min(self._waited_before, self._proposals.operations)
        count = everybodys if self._leader == self._origin.replica else own
        self.group_commit.answered(count, waiting, now_ms, foreign=count - own)

    def are_lost(self, now_ms: int, after_ms: int) -> bool:
        """Whether nothing has become of the oldest write for so long that it is to be sent again.

        A message may be lost without a sign.
        """
        origin = self._origin
        is_known = bool(origin.pending) and origin.first_pending == self._oldest_pending
        if not is_known or self._links.is_busy(self._leader):  # on its way is not lost
            self._oldest_pending = origin.first_pending
            self._resent_ms = now_ms
        return now_ms - self._resent_ms > after_ms

    def send_again(self, now_ms: int) -> None:
        """Send all that is not applied, to the leader of now."""
        self._origin.send_again()
        self._forward_now = True
        self._resent_ms = now_ms
