"""Elections: the pre-vote, and the candidate that asks for promises and fetches the best history.

Rules:

C1. The candidate's own promise is durable before it asks, and the epoch is above all it has
    promised; so no epoch is used twice, not even across a restart.
C2. It leads only with promises of an election quorum of each configuration in force, counted by
    `checks.promise_suffices`. Which are in force is told by the history that it leads with, not by
    the one that it had: if that names others, they are asked, too.
C3. Its initial history is the one with the greatest (current epoch, last index) of those who
    promised: never compared by the epoch of the last entry. If another's is greater it is fetched,
    and stored in one transaction with the new current epoch.
C4. The promise of one that owes entries (`repair`) shuts out older leaders like any other, but it
    is no witness. So either the best history of the others is not less than the lost one was, or
    they are so many that nothing was committed without one of them: `checks.discard_suffices`.
C5. To found an ensemble, all voters promise, and all of them are empty. A single voter asks nobody:
    so it looks for the other members first, and does not where one of them belongs to an ensemble.
C6. Where replicas have voted without a leader, what these promises force follows the best history:
    see `windows`, W6.
"""

from typing import ClassVar, Final

from coord.consensus import checks
from coord.consensus.configuration import Configuration
from coord.consensus.fast_forced import forced_entries, promised_words
from coord.consensus.history import PartialHistory
from coord.consensus.log import ORIGIN
from coord.consensus.membership import Membership
from coord.consensus.messages import (
    Fetch,
    History,
    Message,
    Prepare,
    PreVote,
    PreVoteReply,
    Promise,
    Refusal,
    TimeoutNow,
)
from coord.consensus.role import Change, Follow, Lead, NodeState, Role, RoleName

NONCE_MAX: Final = (1 << 62) - 1
"""Nonces are drawn below this, so that a reply to an earlier life's poll does not fit."""


class PreVoteRound:
    """One pre-vote, which asks whether an election quorum would promise an epoch.

    It changes nothing anywhere, so a replica that cannot win does no harm by asking: the epoch
    rises, and a leader falls, only after an election quorum has said yes. A replica says no while
    it hears a leader, except when that very leader asked for the succession.
    """

    def __init__(self, node: NodeState, succeeds: int) -> None:
        self._node = node
        self._granted = {node.disk}
        self.message = PreVote(
            ensemble=node.membership.ensemble,
            disk_id=node.settings.disk_id,
            nonce=node.draw(1, NONCE_MAX),
            empty=node.journal.log.last.index == ORIGIN.index,
            succeeds=succeeds,
            configuration=node.journal.configurations.committed_index,
        )

    def send(self) -> None:
        """Ask all voters that have not granted."""
        for peer in self._node.membership.other_voters:
            self.send_to(peer)

    def send_to(self, peer: int) -> None:
        """Ask one peer, if it is a voter that has not granted."""
        is_voter = peer in self._node.membership.other_voters
        if is_voter and all(peer != granter for granter, _ in self._granted):
            self._node.outbox.send(peer, self.message)

    def take(self, sender: int, reply: PreVoteReply) -> None:
        """Count a reply."""
        self._node.see(reply.promised)
        if reply.nonce == self.message.nonce and reply.granted:
            self._granted.add((sender, reply.disk_id))

    @property
    def is_won(self) -> bool:
        """Enough have granted to stand."""
        return checks.pre_vote_suffices(self._node.membership, self._granted)


class CandidateRole(Role):
    """A replica that stands in an epoch of its own."""

    name: ClassVar[RoleName] = RoleName.CANDIDATE

    def __init__(self, node: NodeState) -> None:
        self._node = node
        self.epoch = node.journal.promised
        self._give_up_ms = node.now_ms + node.draw_patience_ms()
        self._promises: dict[int, Promise] = {}
        self._has_own_promise = False
        self._source = node.settings.id
        """Whose history is the best so far, and is here or being fetched."""
        self._history: PartialHistory | None = None
        self._is_fetching = False
        self._voters = node.membership.other_voters
        """Who is asked."""
        self._schedule()
        self._prepare = Prepare(
            ensemble=node.membership.ensemble,
            epoch=self.epoch,
            disk_id=node.settings.disk_id,
            configuration=node.journal.configurations.committed_index,
        )
        for peer in self._voters:
            node.outbox.send_when_durable(peer, self._prepare)

    def receive(self, sender: int, message: Message) -> Change | None:
        """Handle a message of the candidate's epoch."""
        match message:
            case Promise():
                return self._take_promise(sender, message)
            case History():
                return self._take_history(sender, message)
            case Refusal():
                self._node.see(message.promised)
                return self._give_up()
            case _:
                return None

    def stored(self) -> Change | None:
        """Count our own promise once it is durable (C1)."""
        if self._has_own_promise or self._node.journal.durable.promised != self.epoch:
            return None
        self._has_own_promise = True
        return self._evaluate()

    def tick(self) -> Change | None:
        """Ask again those who are silent; give up after the time of an election."""
        if self._node.now_ms < self.deadline_ms:
            return None
        if self._node.now_ms >= self._give_up_ms:
            return self._give_up()
        self._schedule()
        if self._is_fetching:
            self._fetch()
        elif self._has_own_promise:
            for peer in self._voters:
                self._ask_again(peer)
        return None

    def connected(self, peer: int, disk_id: int) -> None:  # noqa: ARG002 - its promise tells
        """Ask a voter that was out of reach."""
        self._ask_again(peer)

    def disconnected(self, peer: int) -> Change | None:
        """Give up when the one whose history we need is gone."""
        if self._is_fetching and peer == self._source:
            return self._give_up()
        return None

    def forgive_pause(self) -> None:
        """Read the inbox before giving up."""
        self._give_up_ms = max(
            self._give_up_ms, self._node.now_ms + 2 * self._node.settings.heartbeat_ms
        )

    def _schedule(self) -> None:
        resend_ms = self._node.now_ms + self._node.settings.heartbeat_ms
        self.deadline_ms = min(resend_ms, self._give_up_ms)

    def _ask_again(self, peer: int) -> None:
        is_voter = peer in self._voters
        promise = self._promises.get(peer)
        if self._has_own_promise and is_voter and (promise is None or not promise.is_whole):
            self._node.outbox.send(peer, self._prepare)

    def _give_up(self) -> Follow:
        heartbeat_ms = self._node.settings.heartbeat_ms
        return Follow(wait_ms=self._node.draw(heartbeat_ms // 2, 2 * heartbeat_ms))

    def _take_promise(self, sender: int, promise: Promise) -> Change | None:
        known = self._promises.get(sender)
        if known is None or not known.is_whole:
            self._promises[sender] = promise
        return self._evaluate()

    def _evaluate(self) -> Change | None:
        """Lead, or fetch first, once the promises suffice (C2, C3, C4)."""
        if self._is_fetching or not self._has_own_promise:
            return None
        node, promises = self._node, dict(sorted(self._promises.items()))
        if node.membership.is_founding and any(not m.is_empty for m in promises.values()):
            return self._give_up()
        if not self._is_elected(node.membership):
            return None
        ranks = {p: m.rank for p, m in promises.items() if m.is_whole}
        own = node.journal.rank
        highest = max([own, *ranks.values()])
        if highest > (own if self._source == node.settings.id else ranks[self._source]):
            self._source = max(ranks, key=lambda peer: ranks[peer])
            self._history = None
            self._is_fetching = True
            self._fetch()
            return None
        committed = self._known_as_committed()
        membership = Membership(self._in_force(committed), node.settings)
        if not self._is_elected(membership):
            self._ask_also(membership)
            return None
        return self._lead(membership, highest[0], promises, committed)

    def _lead(
        self, membership: Membership, epoch: int, promises: dict[int, Promise], committed: int
    ) -> Lead | None:
        """Lead with the best history, which is of this epoch; None: more promises are needed."""
        journal = self._node.journal
        best = self._history or PartialHistory(journal.log.end)
        if membership.system.replicates_fast is None:
            return Lead(best.entries, best.tip.index, promises, committed)
        words = promised_words(self._node.disk, journal, promises, epoch)  # C6
        forced = forced_entries(membership.electorates[-1], best.tip, words)
        if forced is None:
            return None
        return Lead(best.entries + forced, best.tip.index + len(forced), promises, committed)

    def _is_elected(self, membership: Membership) -> bool:
        """Whether these promises would do, if this membership were in force (C2, C4)."""
        promisers = {self._node.disk}
        witnesses = {self._node.disk}
        lost, highest = (0, 0), self._node.journal.rank
        for peer, promise in self._promises.items():
            promisers.add((peer, promise.disk_id))
            if promise.is_whole:
                witnesses.add((peer, promise.disk_id))
                highest = max(highest, promise.rank)
            else:
                lost = max(lost, (promise.current_epoch, promise.owed))
        if not checks.promise_suffices(membership, promisers):
            return False
        return lost <= highest or checks.discard_suffices(membership, witnesses)

    def _known_as_committed(self) -> int:
        """Up to where the best history is committed, by those who have promised and share it."""
        journal = self._node.journal
        known = [journal.commit_index]
        if self._history is not None:
            known.append(self._promises[self._source].marks[-1].index)
        else:
            ends = [promise.marks[-1] for promise in self._promises.values()]
            known += [mark.index for mark in ends if journal.log.holds(mark)]
        return max(known)

    def _in_force(self, committed: int) -> tuple[Configuration, ...]:
        """What is in force in the best history."""
        journal = self._node.journal
        best = self._history or PartialHistory(journal.log.end)
        return journal.configurations.in_force_after(best.start.index, best.entries, committed)

    def _ask_also(self, membership: Membership) -> None:
        """Ask those whom only the best history names (C2)."""
        for peer in membership.other_voters:
            if peer not in self._voters:
                self._node.outbox.send(peer, self._prepare)
        self._voters = tuple({*self._voters, *membership.other_voters})

    def _fetch(self) -> None:
        marks = self._node.journal.marks()
        if self._history is not None:
            marks = (self._history.tip,)
        self._node.outbox.send(self._source, Fetch(self.epoch, marks))

    def _take_history(self, sender: int, message: History) -> Change | None:
        if not self._is_fetching or sender != self._source:
            return None
        journal, before = self._node.journal, message.before
        has_all = before.index == message.last_index and journal.log.holds(before)
        if not message.entries and not has_all:  # its log begins behind ours
            return self._yield()
        if self._history is None:
            if not journal.log.holds(before):
                return None
            self._history = PartialHistory(before)
        reached = self._history.tip.index
        self._history.offer(before, message.entries)
        if self._history.tip.index == self._promises[sender].last_index:
            self._is_fetching = False
            return self._evaluate()
        is_long = self._history.size > self._node.settings.limits.history
        if is_long and not self._was_called(sender):
            return self._yield()
        if self._history.tip.index > reached:
            self._fetch()
        return None

    def _yield(self) -> Follow:
        """Let another stand whose history is too far from ours to be fetched.

        Who was asked before in vain is passed over: the next best can fetch what we could not.
        """
        node = self._node
        better = {
            peer: promise.rank
            for peer, promise in sorted(self._promises.items())
            if promise.is_whole and promise.rank > node.journal.rank and not self._was_called(peer)
        }
        if better:
            best = max(better, key=lambda peer: better[peer])
            node.called[best] = node.journal.rank[0]
            node.outbox.send(best, TimeoutNow(self.epoch))
        else:
            node.called.clear()
        return Follow(wait_ms=node.draw_patience_ms())

    def _was_called(self, peer: int) -> bool:
        """Tell whether we asked it to stand, and nobody has led us since."""
        return self._node.called.get(peer) == self._node.journal.rank[0]
