"""The fast path, which commits by the voters' votes, under collisions, crashes and late messages.

tests/replica/writes/test_hops.py counts the message delays of a write.
"""

import sys
from collections.abc import Callable
from pathlib import Path

import attrs
import pytest

from coord.core.consensus import messages as m
from coord.core.consensus.configuration import EnsembleMember, MemberRole
from coord.core.consensus.epochs import epoch_above
from coord.core.consensus.fast_forced import Word, forced_entries
from coord.core.consensus.log import ORIGIN, EntryKind, make_entry, position_after
from coord.core.consensus.membership import Electorate
from coord.core.consensus.messages import LogPrefix, Message
from tests.consensus.clockwork import DELAY_MS, Clockwork
from tests.exploration.window_faults import with_fault


def test_without_fast_quorums_there_is_no_window() -> None:
    ensemble = Clockwork(3, "majority")
    assert all(replica.node.window == 0 for replica in ensemble.replicas)
    assert ensemble.leader.node.can_propose


@pytest.mark.rule("W3")
@pytest.mark.parametrize("writers", [2, 3])
def test_colliding_writes_wait_no_longer_than_through_the_leader(writers: int) -> None:
    """Here votes alone decide two concurrent fast-path writes, while three need the leader.

    The first writer has applied them all after two or three message delays, respectively.
    """
    ensemble = Clockwork(5, "simple L=3 R=3 F=4")
    meeting = ensemble.followers[:writers]
    applied = ensemble.leader.applied + writers
    for replica in meeting:
        replica.offer(b"from %d" % replica.id)
    assert ensemble.delays_until(meeting[0], applied) == writers
    ensemble.pass_time(DELAY_MS)
    assert {replica.applied for replica in ensemble.replicas} == {applied}
    assert ensemble.leader.node.window_counts.collisions == writers - 2


@pytest.mark.rule("W5")
def test_the_leader_goes_on_without_a_voter_that_the_fast_quorum_needs() -> None:
    ensemble = Clockwork(3, "simple L=2 R=2 F=3")
    gone, other = ensemble.followers
    ensemble.deaf = gone
    other.offer(b"all must agree")
    ensemble.pass_time(DELAY_MS)
    ensemble.leader.node.disconnected(gone.id)
    assert ensemble.delays_until(other, other.applied + 1) <= 5


@pytest.mark.rule("C6", "W6")
def test_an_entry_decided_by_votes_survives_the_loss_of_the_leader() -> None:
    ensemble = Clockwork(3, "simple L=2 R=2 F=3")
    leader = ensemble.leader
    (one, other) = ensemble.followers
    one.offer(b"one")
    ensemble.pass_time(DELAY_MS)
    ensemble.settle()
    assert ensemble.delays_until(one, one.applied + 1) == 1, "two, with the one that has passed"
    applied = one.applied
    leader.crash(0)
    ensemble.pass_time(4000)
    assert other.applied >= applied


@pytest.mark.rule("W5")
def test_more_final_words_are_needed_while_two_entries_may_be_decided() -> None:
    voters = tuple(EnsembleMember(n, n, MemberRole.VOTER, "", "") for n in range(1, 5))
    electorate = Electorate(voters, "simple L=3 R=2 F=3", is_founding=False)
    one, other = (make_entry(ORIGIN, 1, EntryKind.OPERATIONS, payload) for payload in (b"1", b"2"))
    words = {(1, 1): Word([one]), (2, 2): Word([other])}
    start = LogPrefix(0, 0)
    assert forced_entries(electorate, start, words) is None
    assert forced_entries(electorate, start, {**words, (3, 3): Word([one])}) == [one]
    assert forced_entries(electorate, start, {**words, (3, 3): Word(), (4, 4): Word([one])}) == []


class OpenedWindow(Clockwork):
    """Three replicas with an open fast-path window, to which a test delivers untimely messages."""

    def __init__(self) -> None:
        super().__init__(3, "simple L=3 R=1 F=2")
        node = self.leader.node
        self.end = node._journal.log.last
        after = LogPrefix(self.end.index, self.end.chain)
        self.opened = m.OpenWindow(node.epoch, node.window, after)
        self.voter, self.other = self.followers

    def tell(self, message: Message, sender: int = 0) -> None:
        """Deliver a message from `sender`, by default the leader, to `voter`. Flush its writes."""
        self.voter.hear(sender or self.leader.id, message)
        self.voter.drain()


def a_final_word_outlives_a_crash(scene: OpenedWindow) -> None:
    scene.tell(m.CloseWindow(scene.opened.epoch, scene.opened.window, scene.opened.after))
    scene.voter.crash(0)
    scene.tell(scene.opened)
    assert not scene.voter.node.window


def nobody_joins_a_window_behind_its_end(scene: OpenedWindow) -> None:
    entry = make_entry(scene.end, scene.opened.epoch, EntryKind.EMPTY, b"")
    scene.tell(m.Propose(scene.opened.epoch, 1, scene.opened.after, scene.end.index, (entry,)))
    assert not scene.voter.node.window
    scene.tell(scene.opened)
    assert not scene.voter.node.window


def an_earlier_window_takes_no_vote_back(scene: OpenedWindow) -> None:
    """A voter keeps its votes when the `OpenWindow` of an earlier voting period arrives late."""
    later = attrs.evolve(scene.opened, window=scene.opened.window + 1)
    scene.referee.hear(scene.leader, later)
    scene.tell(later)
    scene.tell(m.Offer(later.epoch, later.window, b"told to all"))
    votes = scene.voter.node.newest_votes(2)
    assert votes
    scene.tell(scene.opened)
    assert scene.voter.node.newest_votes(2) == votes
    assert scene.voter.node.window == later.window


def test_a_vote_that_becomes_durable_late_counts_in_its_own_window_only() -> None:
    scene = OpenedWindow()
    voter = scene.voter
    opened = scene.opened
    voter.hear(scene.leader.id, m.Offer(opened.epoch, opened.window, b"slow disk"))
    voter.hear(scene.other.id, m.Vote(opened.epoch, opened.window + 1, scene.other.id, ()))
    voter.drain()
    assert voter.node.disk not in voter.node._fast.voting.heard


@pytest.mark.rule("W4")
def test_a_voter_that_joins_again_votes_for_the_offers_that_it_missed() -> None:
    """A voter that rejoins the fast path votes for the undecided writes that were offered to it.

    A payload that was offered twice also gets two votes, and may be decided twice.
    """
    scene = OpenedWindow()
    opened = scene.opened
    journal = scene.voter.node._journal
    decided = make_entry(scene.end, opened.epoch, EntryKind.OPERATIONS, b"decided")
    for payload in (b"void", b"decided"):
        scene.tell(m.Offer(opened.epoch, opened.window, payload))
    scene.tell(m.Propose(opened.epoch, 1, opened.after, scene.end.index, (decided,)))
    for _ in range(2):
        scene.tell(m.Offer(opened.epoch, opened.window, b"late"))
    scene.tell(attrs.evolve(opened, after=LogPrefix(decided.index, decided.chain)))
    assert [vote.payload for vote in journal.voted] == [b"void", b"late", b"late"]
    for before in (
        decided,
        make_entry(journal.log.last, opened.epoch, EntryKind.OPERATIONS, b"late"),
    ):
        vote = make_entry(position_after(before), opened.epoch, EntryKind.OPERATIONS, b"late")
        prefixes = tuple(LogPrefix(each.index, each.chain) for each in (before, vote))
        for voter in scene.leader, scene.other:
            scene.tell(m.Vote(opened.epoch, opened.window, voter.id, prefixes), voter.id)
    assert journal.log.last.index == decided.index + 2
    assert len(journal.voted) == 1


def test_an_offer_that_arrives_before_its_window_gets_a_vote_when_the_window_opens() -> None:
    scene = OpenedWindow()
    later = attrs.evolve(scene.opened, window=scene.opened.window + 1)
    scene.referee.hear(scene.leader, later)
    scene.tell(m.Offer(later.epoch, later.window, b"early"))
    scene.tell(later)
    assert scene.voter.node.newest_votes(1)


def votes_of_two_windows_never_count_together(scene: OpenedWindow) -> None:
    opened = scene.opened
    voter = scene.voter
    vote = make_entry(scene.end, opened.epoch, EntryKind.OPERATIONS, b"twice")
    prefixes = (opened.after, LogPrefix(vote.index, vote.chain))
    scene.tell(m.Vote(opened.epoch, opened.window, scene.other.id, prefixes), scene.other.id)
    later = attrs.evolve(opened, window=opened.window + 1)
    scene.referee.hear(scene.leader, later)
    scene.tell(later)
    scene.tell(m.Offer(later.epoch, later.window, vote.payload))
    assert voter.node.newest_votes(1) == ((vote.index, vote.chain),)
    assert voter.node.commit_index == scene.end.index


def who_has_promised_votes_no_more(scene: OpenedWindow) -> None:
    opened = scene.opened
    other = scene.other
    ensemble = other.node.membership.ensemble
    scene.tell(m.Prepare(ensemble, epoch_above(opened.epoch, other.id), other.id), other.id)
    scene.tell(m.Offer(opened.epoch, opened.window, b"late"))
    assert not scene.voter.node.newest_votes(1)


def who_has_another_leader_gives_no_final_word(scene: OpenedWindow) -> None:
    opened = scene.opened
    before = scene.leader
    before.node.resign(scene.other.id)
    scene.pass_time(1000)
    assert scene.leader is scene.other
    scene.tell(m.CloseWindow(opened.epoch, opened.window, opened.after), before.id)
    assert not [message for *_, message in scene.letters if isinstance(message, m.FinalWord)]


def a_vote_behind_another_log_may_be_followed_by_another_one(scene: OpenedWindow) -> None:
    keeper = scene.leader.node._fast._keeper
    end = scene.end
    assert keeper is not None
    keeper._voting.heard = {
        replica.node.disk: {
            end.chain if replica is scene.leader else 1: LogPrefix(end.index + 1, replica.id)
        }
        for replica in scene.replicas
    }
    assert not keeper._is_dead()


@pytest.mark.parametrize(
    ("late", "fault"),
    [
        (a_final_word_outlives_a_crash, "closes_in_memory"),
        (nobody_joins_a_window_behind_its_end, "joins_anywhere"),
        (an_earlier_window_takes_no_vote_back, "joins_earlier"),
        (votes_of_two_windows_never_count_together, "across_windows"),
        (who_has_promised_votes_no_more, "votes_after_a_promise"),
        (who_has_another_leader_gives_no_final_word, "answers_later"),
        (a_vote_behind_another_log_may_be_followed_by_another_one, "one_vote_is_all"),
    ],
)
def test_a_late_message_of_a_closed_window_changes_nothing(
    late: Callable[[OpenedWindow], None], fault: str
) -> None:
    late(OpenedWindow())
    with with_fault(fault), pytest.raises(AssertionError):
        late(OpenedWindow())


def is_committed_by_an_ack(epochs_earlier: int) -> bool:
    """Whether a follower commits an entry that all three replicas have stored.

    The other follower's `Ack` is from `epochs_earlier` epochs ago.
    """
    ensemble = Clockwork(3, "simple L=1 R=3 F=3")
    leader = ensemble.leader
    (voter, other) = ensemble.followers
    epoch = leader.node.epoch
    end = leader.node._journal.log.last
    entry = make_entry(end, epoch, EntryKind.OPERATIONS, b"after a collision")
    voter.hear(leader.id, m.Propose(epoch, 1, LogPrefix(end.index, end.chain), end.index, (entry,)))
    voter.drain()
    for replica, since in (leader, epoch), (other, epoch - (epochs_earlier << 16)):
        voter.hear(replica.id, m.Ack(since, replica.node.disk[1], entry.index, entry.index))
    return voter.node.commit_index == entry.index


@pytest.mark.rule("F8")
def test_a_follower_counts_only_acknowledgements_of_its_own_epoch() -> None:
    assert is_committed_by_an_ack(0)
    assert not is_committed_by_an_ack(1)
    with with_fault("stored_in_another_epoch"):
        assert is_committed_by_an_ack(1)


def test_a_damaged_entry_is_repaired_from_a_vote() -> None:
    """A replica repairs a damaged log entry from a peer's fast-path vote for that entry.

    The entry was committed, and the leader is gone. The peer never learned of the commit, so it
    has only its vote.
    """
    ensemble = Clockwork(3, "simple L=2 R=2 F=3")
    gone = ensemble.leader
    (writer, other) = ensemble.followers
    ensemble.pass_time(200)
    applied = writer.applied
    writer.offer(b"done")
    while writer.applied == applied:
        if other.node._journal.voted:
            ensemble.deaf = other
        ensemble.pass_time(1)
    ensemble.settle()
    assert other.applied == applied
    ensemble.deaf = gone
    ensemble.under_way.clear()
    del writer.disk.entries[-1:]
    writer.disk.is_damaged = True
    for replica in (gone, other, writer):
        replica.crash(0)
    assert writer.node.owes
    ensemble.pass_time(60_000)
    assert not writer.node.owes
    assert writer.node.established or other.node.established


def test_a_voter_that_has_lost_a_vote_tells_the_others() -> None:
    """The ensemble recovers from a crash of all replicas, although one has lost a fast-path vote.

    Two writes compete for one log index before the crash. The old leader loses the second of its
    two votes, but can still read its vote for the contested index.
    """
    ensemble = Clockwork(3, "simple L=3 R=1 F=2")
    ensemble.pass_time(200)
    broken = ensemble.leader
    for writer in ensemble.followers:
        writer.offer(b"by %d" % writer.id)
    for sender, receiver, message in [*ensemble.letters]:
        ensemble.replicas[receiver - 1].hear(sender, message)
    for replica in ensemble.replicas:
        replica.drain()
    del broken.disk.entries[-1:]
    broken.disk.is_damaged = True
    for replica in ensemble.replicas:
        replica.crash(0)
    ensemble.letters.clear()
    assert not broken.node._journal.votes.are_all
    ensemble.pass_time(12_000)
    assert ensemble.leader.applied > 2


def test_a_leader_that_heard_no_votes_asks_for_them() -> None:
    """The leader still applies a fast-path write that the followers have decided without it.

    Every offer and vote to the leader is lost, as if its links broke each time.
    """
    ensemble = Clockwork(3, "simple L=3 R=1 F=2")
    ensemble.pass_time(130)
    leader = ensemble.leader
    (voter, other) = ensemble.followers
    before = other.applied
    other.offer(b"done")
    while other.applied == before:
        ensemble.pass_time(1)
        for sent in [*ensemble.under_way]:
            if isinstance(sent[-1], m.Offer | m.Vote) and sent[-2] == leader.id:
                ensemble.under_way.remove(sent)
    assert leader.applied == before
    ensemble.pass_time(3000)
    assert leader.applied == other.applied == voter.applied


def fast_path_calls(quorums: str) -> set[str]:
    """Return the `fast_*` modules that run in writes, reads, hand-overs and restarts."""
    called: set[str] = set()
    tracer = sys.getprofile()
    sys.setprofile(lambda frame, _event, _argument: called.add(frame.f_code.co_filename))
    try:
        ensemble = Clockwork(3, quorums)
        for _ in range(2):
            leader = ensemble.leader
            applied = ensemble.leader.applied
            if leader.node.can_offer:
                leader.offer(b"write")
            else:
                leader.propose(b"write")
            ensemble.pass_time(200)
            leader.read(applied + 1)
            ensemble.pass_time(200)
            assert not leader.asked
            leader.node.resign()
            ensemble.pass_time(600)
            assert ensemble.leader is not leader
            leader.crash(0)
            ensemble.leader.node.disconnected(leader.id)
            ensemble.pass_time(600)
            assert leader.applied > applied
    finally:
        sys.setprofile(tracer)
    return {name for name in called if Path(name).match("coord/core/consensus/fast_*.py")}


def test_without_fast_quorums_no_code_of_the_fast_path_runs() -> None:
    assert fast_path_calls("majority") == set()
    assert len(fast_path_calls("simple L=2 R=2 F=3")) == 5
