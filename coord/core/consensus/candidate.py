"""Elections: the pre-vote, and the candidate, which collects promises and picks the best history.

A *history* is a replica's log together with its current epoch: the epoch of the last leader whose
log it has adopted.

C1. The candidate takes an epoch above all that it has promised, and stores its own promise before
    it asks for others. So no epoch is used twice, not even across a restart.
C2. The candidate needs the promises of an election quorum of each configuration in force. The best
    history tells which configurations those are, and the candidate's own log does not. If that
    history names other voters, the candidate asks them too.
C3. The best history has the greatest (current epoch, last index) among the promises. The epoch of
    the last entry plays no part. The candidate fetches that history if another voter has it.
C4. A voter whose log was cut short by damage (`repair`) can promise, but may have lost committed
    entries. The candidate leads only if the best history ranks at least as high as that log did, or
    if the voters with whole logs meet every replication quorum (`checks.discard_suffices`).
C5. To found an ensemble, all voters must promise and all their logs must be empty. If there is only
    one voter, it first looks for the non-voting members, and founds nothing if one of them already
    has an ensemble's data.
C6. Fast path only: voters may have committed entries without a leader. Their promises report their
    votes, and the candidate appends every entry that may be committed (W6 in `fast_path`).
C7. A slow link must not hold up the election. If the best history is slow to arrive and the other
    promises suffice, the candidate goes on as if that voter's promise had been lost. If they do not
    suffice, it asks that voter to stand once the election timeout has passed.
"""

from typing import ClassVar, Final

from coord.core.consensus import checks
from coord.core.consensus.fast_forced import forced_entries, promised_words
from coord.core.consensus.history import PartialHistory
from coord.core.consensus.membership import Membership
from coord.core.consensus.messages import (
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
from coord.core.consensus.role import Change, Follow, Lead, NodeState, Role, RoleName, Stand

NONCE_MAX: Final = (1 << 62) - 1
"""Nonces are random up to this number, so a reply from before a restart matches no pre-vote."""


class PreVotePoll:
    """One pre-vote, which asks whether an election quorum would promise an epoch.

    A pre-vote changes no state, so a replica that cannot win never raises the epoch or deposes a
    leader. A voter says no while it hears a leader, unless that leader has asked for a successor.
    """

    def __init__(self, node: NodeState, succeeds: int) -> None:
        self._node = node
        self._granted = {node.disk}
        self.message = PreVote(
            ensemble=node.membership.ensemble,
            disk_id=node.settings.disk_id,
            nonce=node.draw(1, NONCE_MAX),
            empty=node.journal.log.last.index == 0,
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
            self._node.send(peer, self.message)

    def take(self, sender: int, reply: PreVoteReply) -> Stand | None:
        """Count a reply; return the change of role if the pre-vote is won."""
        self._node.see(reply.promised)
        if reply.nonce == self.message.nonce and reply.granted:
            self._granted.add((sender, reply.disk_id))
        return Stand() if self.is_won else None

    @property
    def is_won(self) -> bool:
        """Whether enough voters have granted for this replica to become a candidate."""
        return checks.promise_suffices(self._node.membership, self._granted)


class CandidateRole(Role):
    """A replica that asks for promises in an epoch of its own."""

    name: ClassVar[RoleName] = RoleName.CANDIDATE

    def __init__(self, node: NodeState) -> None:
        self._node = node
        self.epoch = node.journal.promised
        self._give_up_ms = node.now_ms + node.draw_patience_ms()
        self._promises: dict[int, Promise] = {}
        self._has_own_promise = False
        self._source = node.settings.id
        """The replica with the best history so far."""
        self._history: PartialHistory | None = None
        self._is_fetching = False
        self._slow_ms = 0
        """When the present fetch counts as slow (C7)."""
        self._too_slow: set[int] = set()
        self._voters = node.membership.other_voters
        self._schedule()
        self._prepare = Prepare(
            ensemble=node.membership.ensemble,
            epoch=self.epoch,
            disk_id=node.settings.disk_id,
            configuration=node.journal.configurations.committed_index,
        )
        for peer in self._voters:
            node.send_when_durable(peer, self._prepare)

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
        """Count the candidate's own promise once it is durable (C1)."""
        if self._has_own_promise or self._node.journal.durable.promised != self.epoch:
            return None
        self._has_own_promise = True
        return self._evaluate()

    def tick(self) -> Change | None:
        """Ask the silent voters again; give up after the election timeout."""
        if self._node.now_ms < self.deadline_ms:
            return None
        if self._node.now_ms >= self._give_up_ms:
            return self._make_way() if self._is_fetching else self._give_up()
        self._schedule()
        if self._is_fetching and self._node.now_ms >= self._slow_ms and self._can_spare_source():
            return self._spare_source()
        if self._is_fetching:
            self._fetch()
        elif self._has_own_promise:
            for peer in self._voters:
                self._ask_again(peer)
        return None

    def connected(self, peer: int, disk_id: int) -> None:  # noqa: ARG002
        """Repeat the Prepare to a voter that was out of reach. Its promise will name its disk."""
        self._ask_again(peer)

    def disconnected(self, peer: int) -> Change | None:
        """Give up if the connection to the voter with the best history is gone."""
        if self._is_fetching and peer == self._source:
            return self._give_up()
        return None

    def forgive_pause(self) -> None:
        """This process was stalled: allow two heartbeat intervals to read what has arrived."""
        grace_ms = 2 * self._node.settings.heartbeat_ms
        self._give_up_ms = max(self._give_up_ms, self._node.now_ms + grace_ms)

    def _schedule(self) -> None:
        resend_ms = self._node.now_ms + self._node.settings.heartbeat_ms
        self.deadline_ms = min(resend_ms, self._give_up_ms)

    def _ask_again(self, peer: int) -> None:
        is_voter = peer in self._voters
        promise = self._promises.get(peer)
        if self._has_own_promise and is_voter and (promise is None or not promise.is_whole):
            self._node.send(peer, self._prepare)

    def _give_up(self) -> Follow:
        heartbeat_ms = self._node.settings.heartbeat_ms
        return Follow(wait_ms=self._node.draw(heartbeat_ms // 2, 2 * heartbeat_ms))

    def _can_spare_source(self) -> bool:
        others = {peer: each for peer, each in self._promises.items() if peer != self._source}
        return self._is_elected(self._node.membership, others)

    def _spare_source(self) -> Change | None:
        """Forget the promise of the voter whose history is slow to arrive (C7)."""
        del self._promises[self._source]
        self._too_slow.add(self._source)
        self._source = self._node.settings.id
        self._history = None
        self._is_fetching = False
        return self._evaluate()

    def _take_promise(self, sender: int, promise: Promise) -> Change | None:
        if sender in self._too_slow:
            return None
        known = self._promises.get(sender)
        if known is None or not known.is_whole:
            self._promises[sender] = promise
        return self._evaluate()

    def _evaluate(self) -> Change | None:
        """Once the promises suffice, fetch the best history or lead with it (C2, C3, C4)."""
        if self._is_fetching or not self._has_own_promise:
            return None
        node, promises = self._node, dict(sorted(self._promises.items()))
        if node.membership.is_founding and any(not m.is_empty for m in promises.values()):
            return self._give_up()
        if not self._is_elected(node.membership, promises):
            return None
        ranks = {p: m.rank for p, m in promises.items() if m.is_whole}
        own = node.journal.rank
        highest = max([own, *ranks.values()])
        if highest > (own if self._source == node.settings.id else ranks[self._source]):
            self._source = max(ranks, key=lambda peer: ranks[peer])
            self._history = None
            self._is_fetching = True
            self._slow_ms = node.now_ms + node.settings.election_ms // 2
            self._fetch()
            return None
        committed = self._known_as_committed()
        best = self._history or PartialHistory(node.journal.log.end)
        known = node.journal.configurations
        in_force = known.in_force_after(best.start.index, best.entries, committed)
        membership = Membership(in_force, node.settings)
        if not self._is_elected(membership, promises):
            self._ask_also(membership)
            return None
        return self._lead(membership, best, highest[0], promises, committed)

    def _lead(
        self,
        membership: Membership,
        best: PartialHistory,
        epoch: int,
        promises: dict[int, Promise],
        committed: int,
    ) -> Lead | None:
        """Lead with the best history, whose current epoch is `epoch`; None: wait for promises."""
        if membership.system.replicates_fast is None:
            return Lead(best.entries, best.tip.index, promises, committed)
        words = promised_words(self._node.disk, self._node.journal, promises, epoch)  # C6
        forced = forced_entries(membership.electorates[-1], best.tip, words)
        if forced is None:
            return None
        return Lead(best.entries + forced, best.tip.index + len(forced), promises, committed)

    def _is_elected(self, membership: Membership, promises: dict[int, Promise]) -> bool:
        """Tell whether these promises would suffice under this membership (C2, C4)."""
        promisers = {self._node.disk}
        witnesses = {self._node.disk}
        lost, highest = (0, 0), self._node.journal.rank
        for peer, promise in promises.items():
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
        """Return the highest commit index known among the voters that have the best history."""
        journal = self._node.journal
        known = [journal.commit_index]
        if self._history is not None:
            known.append(self._promises[self._source].prefixes[-1].index)
        else:
            ends = [promise.prefixes[-1] for promise in self._promises.values()]
            known += [prefix.index for prefix in ends if journal.log.holds(prefix)]
        return max(known)

    def _ask_also(self, membership: Membership) -> None:
        for peer in membership.other_voters:
            if peer not in self._voters:
                self._node.send(peer, self._prepare)
        self._voters = tuple({*self._voters, *membership.other_voters})

    def _fetch(self) -> None:
        prefixes = self._node.journal.prefixes() if self._history is None else (self._history.tip,)
        self._node.send(self._source, Fetch(self.epoch, prefixes))

    def _take_history(self, sender: int, message: History) -> Change | None:
        if not self._is_fetching or sender != self._source:
            return None
        journal, before = self._node.journal, message.before
        has_all = before.index == message.last_index and journal.log.holds(before)
        if not message.entries and not has_all:  # the voter has trimmed the entries needed
            return self._make_way()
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
        if is_long and not self._was_asked(sender):
            return self._make_way()
        if self._history.tip.index > reached:
            self._fetch()
        return None

    def _make_way(self) -> Follow:
        """Ask the best voter to stand instead: its history takes too long to fetch, or was trimmed.

        A voter that was asked in vain is skipped. The next best may be able to fetch that history.
        """
        node = self._node
        better = {
            peer: promise.rank
            for peer, promise in sorted(self._promises.items())
            if promise.is_whole and promise.rank > node.journal.rank and not self._was_asked(peer)
        }
        if better:
            best = max(better, key=lambda peer: better[peer])
            node.asked_to_stand[best] = node.journal.rank[0]
            node.send(best, TimeoutNow(self.epoch))
        else:
            node.asked_to_stand.clear()
        return Follow(wait_ms=node.draw_patience_ms())

    def _was_asked(self, peer: int) -> bool:
        """Tell whether this replica has asked the peer to stand since it last adopted an epoch."""
        return self._node.asked_to_stand.get(peer) == self._node.journal.rank[0]
