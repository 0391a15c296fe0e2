"""The fast path: any replica commits in two message delays, without the leader.

A write from a follower's client normally waits for four messages: to the leader, to the voters,
back, and back again. During a *window* the follower offers the write to all voters instead, and the
voters tell each other what they have stored. This is Fast Flexible Paxos within the one log.
`docs/design/protocol.md` says why it is safe, and `tests/models/fast.pml` is a model of it.

Only quorum systems with `F=` run the modules `fast_*`. `Node` calls `FastPath`, `Journal` and the
follower call `fast_votes`, and the candidate calls `fast_forced`.

W1. Only an established leader opens a window. While the window is open, the leader proposes
    nothing. A voter joins the window if its log ends where the leader's log does.
W2. A vote is an entry beyond the end of the log, and is durable before it is sent. Its chain covers
    all earlier entries, so two votes are equal only if the whole logs are. Within one window, a
    voter never sends two different votes to follow the same prefix.
W3. Equal votes of a fast quorum in one window decide an entry. A voter that was offered the same
    payload appends the entry, and votes again for the other payloads that it was offered.
W4. If the leader sends a voter an entry other than its first vote, all its votes are void. If an
    entry from the leader leaves a voter with no vote, the voter must join the window again. It then
    treats the payloads of its void votes, and the offers that it missed, as new offers.
W5. The leader closes a window when the votes show that nothing more can be decided. Or it asks each
    voter to stop and report its votes, the *final word*, and appends every entry that may have been
    decided: these are *forced* (`fast_forced`). Either way its log then holds every decided entry,
    and it proposes again. Reads wait until those entries are committed.
W6. A promise reports the voter's votes. A new leader extends the best history by the entries that
    these votes force, unchanged: the entries keep the epoch of the votes.
W7. A voter whose disk has lost votes says so. Beyond the votes that it can read, it may have voted
    for anything. It votes again only beyond the lost ones or in a later window. A voter gives no
    final word if damage has cut its log short, or it has trimmed the entries asked for. A leader
    with too few words resigns, but not while its own disk stalls: an election needs disks too.

Votes add up in any order. Offers and votes name their window, and a message of an earlier window
undoes nothing. A replica's disk holds its votes, and which windows it has closed. After a restart,
the replica joins the window again once its log equals the leader's.

The leader closes the window before an up-to-date read, a change of configuration or a hand-over. It
opens the next one only after the change is committed.

A leader that stops hearing a replica may expire that replica's sessions, so the replica must not go
on answering their writes. It offers writes only while it holds a lease, and otherwise sends them to
the leader.
"""

from coord.core.consensus import checks
from coord.core.consensus.fast_leader import WindowKeeper
from coord.core.consensus.fast_voter import Voting
from coord.core.consensus.leader import LeaderRole
from coord.core.consensus.membership import Disk
from coord.core.consensus.messages import (
    CloseWindow,
    FinalWord,
    Offer,
    OpenWindow,
    Vote,
    WindowMessage,
)
from coord.core.consensus.role import NodeState


class FastPath:
    """One replica's part in the fast path: it votes, and while it leads it opens windows."""

    def __init__(self, node: NodeState) -> None:
        self._node = node
        self.voting = Voting(node)
        self._keeper: WindowKeeper | None = None

    @property
    def holds_log(self) -> bool:
        """Whether this replica leads and must not propose, because a window is open (W1)."""
        return self._keeper is not None and self._keeper.is_open

    def lead(self, role: LeaderRole) -> None:
        """Open windows for as long as this role lasts."""
        if self._keeper is None:
            self._keeper = WindowKeeper(self._node, self.voting, role)

    def yield_log(self) -> bool:
        """Begin to close the window, if one is open; tell whether the leader may propose now."""
        return self._keeper is None or self._keeper.yield_log()

    def delays_barrier(self, token: int, asker: Disk | None) -> bool:
        """Tell whether a read must wait for the end of a window; if so, keep it until then."""
        return self._keeper is not None and self._keeper.delays_barrier(token, asker)

    def receive(self, sender: int, message: WindowMessage) -> None:
        """Handle a message, if this replica has promised its epoch and has that leader's log."""
        node = self._node
        voting = self.voting
        if message.epoch != node.journal.promised or not voting.has_epoch:
            return
        is_leaders = checks.owns_epoch(sender, message.epoch)
        match message:
            case OpenWindow() if is_leaders and node.membership.is_voter:
                voting.join(message)
            case Offer():
                voting.take(message)
            case Vote():
                voting.hear(sender, message)
            case CloseWindow() if is_leaders:
                word = voting.close(message)
                if word is not None:
                    node.send_when_durable(sender, word)
            case FinalWord() if self._keeper is not None:
                self._keeper.take_word(sender, message)
            case _:
                pass

    def disconnected(self) -> None:
        """Note that the connection to some peer is gone."""
        if self._keeper is not None:
            self._keeper.check_contact_soon()

    def role_changed(self) -> None:
        """Fail the reads that wait, and forget the epoch if it is over."""
        if self._keeper is not None:
            self._keeper.fail_barriers()
        self._keeper = None
        self.voting.begin_epoch()

    def flush(self) -> None:
        """Open or close a window if it is time to, and send new votes."""
        if self._keeper is not None:
            self._keeper.flush()
        self.voting.flush()
