"""Which promises a candidate counts, and which log (*history*) it starts its epoch with."""

import random

import attrs
import pytest

from coord.core.consensus.candidate import CandidateRole
from coord.core.consensus.configuration import Configuration, EnsembleMember, MemberRole
from coord.core.consensus.entry_log import ENTRY_OVERHEAD
from coord.core.consensus.epochs import make_epoch
from coord.core.consensus.journal import Journal
from coord.core.consensus.log import EntryKind, HardState, LogPosition, make_entry
from coord.core.consensus.messages import (
    Fetch,
    History,
    LogPrefix,
    Prepare,
    Promise,
    TimeoutNow,
    VotersPromise,
)
from coord.core.consensus.node import Node
from coord.core.consensus.role import Follow, Lead, NodeState, RoleName
from coord.core.consensus.settings import Limits, NodeSettings, Recovered
from tests.consensus.scripted import FIRST, ScriptedNode, entries_after, prefix
from tests.simulation.disk import SimulatedDisk

MEMBERS = tuple(EnsembleMember(n, 100 + n, MemberRole.VOTER, "p:1", "c:1") for n in range(1, 6))
OWN = make_epoch(9, 1)
HELD = make_epoch(3, 2)


def standing(*, is_founded=True):
    """Return a candidate in epoch OWN, and its state.

    Its promise is durable. If `is_founded`, its log has ten entries of the epoch HELD.
    """
    disk = SimulatedDisk(101)
    recovered = Recovered()
    if is_founded:
        configuration = Configuration(7, b"", "majority", MEMBERS)
        disk.base = LogPosition(10, HELD, 77)
        disk.hard = HardState(HELD, HELD, 10, 0)
        recovered = Recovered(disk.hard, 10, configuration)
    settings = NodeSettings(id=1, disk_id=101, members=MEMBERS, quorums="majority")
    journal = Journal(recovered, disk, 1000)
    core = NodeState(settings, journal, random.Random(1).randint, 0)
    journal.promise(OWN)
    candidate = CandidateRole(core)
    assert journal.collect() is not None
    journal.stored(1)
    assert candidate.stored() is None
    return candidate, core


def promise(replica, current_epoch, last_index, disk_id=0, owed=0):
    disk_id = disk_id or 100 + replica
    prefixes = (LogPrefix(last_index, 1),)
    return Promise(OWN, 0, disk_id, current_epoch, last_index, prefixes, owed)


NEWER = make_epoch(4, 2)
OLDER = make_epoch(2, 5)


@pytest.mark.rule("C3")
@pytest.mark.parametrize(
    ("promises", "fetched_from"),
    [
        ([(2, HELD, 9), (3, OLDER, 50)], []),  # no voter has a better history
        ([(2, HELD, 50), (3, NEWER, 8)], [3]),  # the newer epoch wins
        ([(2, HELD, 12), (3, HELD, 11)], [2]),  # within one epoch, the longer history wins
        # A promise does not count if it is a duplicate, from a lost disk, or from a non-member.
        ([(2, HELD, 9), (2, HELD, 9), (3, HELD, 9, 999), (9, HELD, 9), (4, HELD, 9)], []),
        # Voter 3 has lost entries that may be committed, so its promise does not count: they may be
        # on the two silent voters too. Three other promises show that no quorum had them.
        ([(2, HELD, 10), (3, HELD, 8, 103, 12), (4, HELD, 10)], []),
        ([(2, HELD, 10), (3, HELD, 8, 103, 10)], []),  # other voters have all that 3 has lost
    ],
)
def test_a_candidate_leads_with_the_best_history_of_a_quorum(promises, fetched_from):
    candidate, core = standing()
    *before, last = [candidate.receive(each[0], promise(*each)) for each in promises]
    assert before == [None] * len(before)
    assert [peer for peer, sent in core.effects.send if isinstance(sent, Fetch)] == fetched_from
    assert last is None if fetched_from else isinstance(last, Lead)


@pytest.mark.rule("C5")
@pytest.mark.parametrize(
    ("last", "outcome"),
    [
        (promise(5, 0, 0), Lead),
        (promise(5, HELD, 1), Follow),  # the ensemble exists already
        (promise(5, 0, 0, owed=3), Follow),  # voter 5 has lost its whole log
    ],
)
def test_a_candidate_founds_only_if_all_voters_promise_and_are_empty(last, outcome):
    candidate, _ = standing(is_founded=False)
    for replica in (2, 3, 4):
        assert candidate.receive(replica, promise(replica, 0, 0)) is None
    assert isinstance(candidate.receive(5, last), outcome)


@pytest.mark.parametrize("base", [40, 50])
def test_a_candidate_yields_to_the_best_voter_if_that_has_trimmed_the_missing_entries(base):
    candidate, core = standing()
    candidate.receive(2, promise(2, make_epoch(4, 2), 50))
    candidate.receive(3, promise(3, HELD, 9))
    assert isinstance(candidate.receive(2, History(OWN, LogPrefix(base, 5), 50, ())), Follow)
    assert (2, TimeoutNow(OWN)) in core.effects.send


def test_a_candidate_skips_a_voter_that_did_not_run_for_election_when_asked():
    """A candidate that twice fails to fetch a longer log asks two different voters to run instead.

    The first one asked may be unable to run, for example because its tree is damaged.
    """
    candidate, core = standing()
    trimmed = History(OWN, LogPrefix(40, 5), 50, ())
    for _ in range(2):
        candidate.receive(2, promise(2, HELD, 50))
        candidate.receive(3, promise(3, HELD, 20))
        assert isinstance(candidate.receive(2, trimmed), Follow)
        candidate = CandidateRole(core)
        candidate.stored()
    assert [to for to, m in core.effects.send if m == TimeoutNow(OWN)] == [2, 3]


def test_a_candidate_fetches_entries_that_a_voter_repairs_during_the_election():
    candidate, core = standing()
    assert candidate.receive(2, promise(2, HELD, 10)) is None
    assert candidate.receive(3, promise(3, HELD, 8, owed=12)) is None
    core.now_ms += core.settings.heartbeat_ms
    candidate.tick()
    assert (3, Prepare(7, OWN, 101)) in core.effects.send
    assert candidate.receive(3, promise(3, HELD, 12)) is None
    assert [peer for peer, m in core.effects.send if isinstance(m, Fetch)] == [3]


@pytest.mark.rule("C3")
def test_a_better_history_is_fetched_from_the_candidates_own_log_on():
    candidate, core = standing()
    for each in (2, HELD, 11), (3, HELD, 9), (4, NEWER, 11):
        candidate.receive(each[0], promise(*each))
    entry = make_entry(core.journal.log.last, HELD, EntryKind.EMPTY, b"")
    own = core.journal.log.end
    assert candidate.receive(2, History(OWN, own, 11, (entry,))) is None
    assert core.effects.send == [(2, Fetch(OWN, (own,))), (4, Fetch(OWN, (own,)))]


def test_a_candidate_gives_up_when_the_voter_with_the_best_history_is_gone():
    candidate, _ = standing()
    candidate.receive(2, promise(2, HELD, 11))
    candidate.receive(3, promise(3, HELD, 9))
    assert candidate.disconnected(3) is None
    assert isinstance(candidate.disconnected(2), Follow)


@pytest.mark.rule("C5")
def test_a_single_voter_founds_nothing_once_it_has_met_an_ensemble():
    settings = NodeSettings(id=1, disk_id=101, members=MEMBERS[:1], quorums="majority")
    core = NodeState(settings, Journal(Recovered(), SimulatedDisk(101), 1000), min, 0)
    assert core.may_stand
    core.has_met_ensemble = True
    assert not core.may_stand


def lone_founder(**settings):
    own = NodeSettings(id=1, disk_id=101, members=MEMBERS[:1], quorums="majority", **settings)
    return Node(own, Recovered(), SimulatedDisk(101), min, 0)


@pytest.mark.parametrize("election_ms", [300, 1000])
def test_a_lone_voter_whose_ensemble_may_have_grown_listens_before_it_founds_one(election_ms):
    node = lone_founder(may_have_grown=True, election_ms=election_ms)
    for now_ms in range(0, 5000, 100):
        node.tick(now_ms)
        assert now_ms >= 2000 or node.role is RoleName.FOLLOWER
    assert node.role is not RoleName.FOLLOWER


@pytest.mark.parametrize("settings", [{"may_found": False}, {"has_met_ensemble": True}])
def test_a_lone_voter_founds_nothing_if_its_file_or_an_earlier_start_forbids_it(settings):
    node = lone_founder(**settings)
    for now_ms in range(0, 5000, 100):
        node.tick(now_ms)
    assert node.role is RoleName.FOLLOWER


def test_a_candidate_asks_the_best_voter_again_once_all_have_failed_to_stand():
    _, core = standing()
    for _ in range(3):
        candidate = CandidateRole(core)
        candidate.stored()
        candidate.receive(2, promise(2, HELD, 50))
        candidate.receive(3, promise(3, HELD, 9))
        candidate.receive(2, History(OWN, LogPrefix(40, 5), 50, ()))
    assert [to for to, m in core.effects.send if m == TimeoutNow(OWN)] == [2, 2]


def fetching(last_index):
    """Return a candidate that has asked replica 2 for its longer history, and the node's state."""
    candidate, core = standing()
    candidate.receive(2, promise(2, HELD, last_index))
    candidate.receive(3, promise(3, HELD, 9))
    core.effects.send.clear()
    return candidate, core


@pytest.mark.rule("C2")
def test_a_candidate_also_needs_the_voters_that_only_the_best_history_names():
    candidate, core = fetching(11)
    before = core.journal.configurations.newest
    log = core.journal.log
    joined = (attrs.evolve(MEMBERS[0], id=n, disk_id=100 + n) for n in (6, 7, 8))
    changed = attrs.evolve(before, members=(*MEMBERS[:2], *joined)).after(before, 11)
    entry = make_entry(log.last, HELD, EntryKind.CONFIGURATION, changed.encode())
    assert candidate.receive(2, History(OWN, log.end, 11, (entry,))) is None
    assert core.effects.send == [(n, Prepare(7, OWN, 101)) for n in (6, 7, 8)]
    candidate.connected(7, 107)
    assert core.effects.send[3:] == [(7, Prepare(7, OWN, 101))]
    assert candidate.receive(6, promise(6, 0, 0)).entries == [entry]


@pytest.mark.parametrize(("sender", "chain"), [(2, 78), (3, 77)])
def test_a_history_counts_only_from_the_asked_voter_and_behind_the_own_log(sender, chain):
    candidate, core = fetching(11)
    entry = make_entry(LogPosition(10, HELD, chain), HELD, EntryKind.EMPTY, b"")
    assert candidate.receive(sender, History(OWN, LogPrefix(10, chain), 11, (entry,))) is None
    entry = make_entry(core.journal.log.last, HELD, EntryKind.OPERATIONS, b"right")
    assert candidate.receive(2, History(OWN, core.journal.log.end, 11, (entry,))).entries == [entry]


@pytest.mark.parametrize(("excess", "sent"), [(0, Fetch), (1, TimeoutNow)])
def test_a_candidate_fetches_a_history_only_up_to_its_limit(excess, sent):
    candidate, core = fetching(12)
    core.settings = attrs.evolve(core.settings, limits=Limits(history=1000))
    payload = bytes(1000 - ENTRY_OVERHEAD + excess)
    entry = make_entry(core.journal.log.last, HELD, EntryKind.OPERATIONS, payload)
    candidate.receive(2, History(OWN, core.journal.log.end, 12, (entry,)))
    assert [(to, type(m)) for to, m in core.effects.send] == [(2, sent)]


def test_after_its_own_pause_a_candidate_gives_the_voters_two_heartbeats():
    one = ScriptedNode()
    one.stand()
    one.now_ms += 10_000
    one.wait(200)
    assert one.node.role is RoleName.CANDIDATE
    one.wait(10)
    assert one.node.role is RoleName.FOLLOWER


@pytest.mark.rule("C1")
def test_a_candidate_neither_asks_nor_leads_before_its_own_promise_is_durable():
    one = ScriptedNode()
    one.disk_works = False
    one.stand()
    one.node.connected(2, 2)
    one.wait(300)
    for peer in one.peers:
        one.hear(peer, Promise(one.node.epoch, 0, peer, FIRST, 1, (prefix(one.first),), 0))
    assert (one.take(Prepare), one.node.role) == ([], RoleName.CANDIDATE)
    one.disk_works = True
    one.run()
    assert one.node.role is RoleName.LEADER


def test_a_fetch_that_gets_no_answer_is_sent_again():
    candidate, core = standing()
    candidate.receive(2, promise(2, HELD, 12))
    candidate.receive(3, promise(3, HELD, 9))
    core.now_ms = candidate.deadline_ms
    assert candidate.tick() is None
    assert [peer for peer, sent in core.effects.send if isinstance(sent, Fetch)] == [2, 2]


@pytest.mark.rule("C4")
def test_the_longest_loss_among_the_damaged_logs_decides_whether_it_may_lead():
    candidate, _ = standing()
    assert candidate.receive(2, promise(2, HELD, 8, owed=12)) is None
    assert candidate.receive(3, promise(3, HELD, 8, owed=9)) is None


def test_a_candidate_asks_a_voter_with_a_whole_log_to_stand_despite_an_earlier_failure():
    candidate, core = fetching(50)
    core.asked_to_stand[2] = OLDER
    candidate.receive(4, promise(4, HELD, 60, owed=70))
    candidate.receive(2, History(OWN, LogPrefix(40, 5), 50, ()))
    assert core.effects.send == [(2, TimeoutNow(OWN))]


def test_an_empty_peer_does_not_make_a_single_voter_forget_the_ensemble_that_it_has_met():
    observers = (attrs.evolve(each, role=MemberRole.OBSERVER) for each in MEMBERS[1:3])
    settings = NodeSettings(id=1, disk_id=101, members=(MEMBERS[0], *observers), quorums="majority")
    node = Node(settings, Recovered(), SimulatedDisk(101), min, 0)
    node.connected(2, 102, belongs=True)
    node.connected(3, 103, belongs=False)
    for now_ms in range(0, 5000, 100):
        node.tick(now_ms)
    assert node.role is RoleName.FOLLOWER


def tick_until_change(candidate, core):
    while (change := candidate.tick()) is None:
        core.now_ms = candidate.deadline_ms
    return change


@pytest.mark.rule("C7")
def test_a_candidate_does_without_a_history_that_is_slow_if_the_other_promises_suffice():
    candidate, core = fetching(11)
    candidate.receive(4, promise(4, HELD, 10))
    lead = tick_until_change(candidate, core)
    assert (lead.end, set(lead.promises), core.now_ms) == (10, {3, 4}, 500)


@pytest.mark.rule("C7")
def test_a_candidate_that_spares_one_voter_still_fetches_what_the_others_have():
    candidate, core = fetching(12)
    candidate.receive(4, promise(4, HELD, 11))
    core.now_ms = 500
    assert candidate.tick() is None
    assert candidate.receive(2, promise(2, HELD, 12)) is None
    entry = make_entry(core.journal.log.last, HELD, EntryKind.OPERATIONS, b"committed")
    assert candidate.receive(4, History(OWN, core.journal.log.end, 11, (entry,))).entries == [entry]


@pytest.mark.rule("C7")
def test_a_candidate_that_needs_a_slow_history_asks_its_owner_to_stand():
    candidate, core = fetching(11)
    assert isinstance(tick_until_change(candidate, core), Follow)
    assert core.effects.send[-1] == (2, TimeoutNow(OWN))


@pytest.mark.rule("C6")
def test_a_candidate_waits_for_more_promises_while_lost_votes_may_have_decided_an_entry():
    one = ScriptedNode(5, "simple L=3 R=3 F=4")
    one.stand()

    def promise_with(peer, votes, *, are_all):
        log = (FIRST, 1, (prefix(one.first),), 0)
        one.hear(peer, VotersPromise(one.node.epoch, 0, peer, *log, votes, are_all))

    for peer in (2, 3):
        promise_with(peer, (), are_all=False)
    assert one.node.role is RoleName.CANDIDATE
    promise_with(4, entries_after(one.first, FIRST, b"decided"), are_all=True)
    assert one.node.role is RoleName.LEADER
    assert one.disk.entries[1].payload == b"decided"


def test_a_history_is_fetched_in_pieces_and_a_repeated_piece_changes_nothing():
    one = ScriptedNode()
    one.stand()
    epoch = one.node.epoch
    second, third = entries_after(one.first, FIRST, b"2", b"3")
    one.hear(2, Promise(epoch, 0, 2, FIRST, 3, (prefix(third), prefix(one.first)), 0))
    one.take(Fetch)
    for _ in range(2):
        one.hear(2, History(epoch, prefix(one.first), 3, (second,)))
    assert one.take(Fetch) == [(2, Fetch(epoch, (prefix(second),)))]
    one.hear(2, History(epoch, prefix(second), 3, (third,)))
    assert one.disk.entries[:3] == [one.first, second, third]
