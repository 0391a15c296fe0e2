"""When replicas' digests differ: which replica counts as wrong, and how it gets a new state."""

from types import SimpleNamespace

import attrs
import pytest

from coord.core.consensus.log import LogPosition
from coord.core.replica.messages import TreeRequest, decode
from coord.core.replica.peers.divergence import (
    ASK_EVERY_MS,
    WAIT_MS,
    DivergenceCheck,
    Reload,
    StateDiffersError,
)
from coord.core.state.record import HEAD_AT, sealed
from coord.core.state.store import SumCheck
from coord.core.status.diagnosis import diagnose
from coord.core.status.event_log import EventLog
from coord.core.status.four_letter_words import NOT_SERVING, answer
from coord.core.status.status import NO_TREE, RELOADED, Status
from tests.replica.served import ServedClient
from tests.status.rows import reports, row_of


def compared(agree: dict[int, int], differ: dict[int, int]) -> DivergenceCheck:
    """Return the `DivergenceCheck` of a leader that has compared its digests with its peers'.

    `agree` and `differ` map a replica's id to the entry at which its digest matched, or did not.
    """
    check = DivergenceCheck()
    for replica, index in (agree | differ).items():
        check.compared(replica, index, agrees=replica in agree)
    return check


@pytest.mark.parametrize(
    ("agree", "differ", "in_contact", "leader_at", "wrong"),
    [
        ({3: 7}, {2: 7}, {2, 3}, 0, {2: 7}),  # replica 2 differs from the leader and replica 3
        ({}, {2: 7, 3: 8}, {2, 3}, 7, {}),  # the leader is outvoted, and calls no follower wrong
        ({}, {2: 7}, {2}, 0, {2: 7}),  # one follower alone cannot outvote the leader
        ({}, {2: 7, 3: 7}, {3}, 0, {3: 7}),  # a replica that is out of contact has no vote
    ],
)
def test_the_majority_of_the_replicas_in_contact_decides_which_state_is_right(
    agree, differ, in_contact, leader_at, wrong
):
    check = compared(agree, differ)
    assert check.judge(in_contact, 0) == leader_at
    assert check.wrong == wrong
    for replica in wrong:
        check.forget(replica)  # the replica has replaced its state
    assert check.judge(in_contact, 100) == leader_at
    assert check.wrong == {}


@pytest.mark.parametrize("agree", [{}, {3: 6}], ids=["unheard", "compared before"])
def test_no_replica_is_judged_before_all_are_compared_or_a_timeout_has_passed(agree):
    patient, impatient = compared(agree, {2: 7}), compared(agree, {2: 7})
    for check in (patient, impatient):
        for now_ms in (1000, 1000 + WAIT_MS - 1):
            assert check.judge({2, 3}, now_ms) == 0
            assert check.wrong == {}
    patient.compared(3, 9, agrees=False)
    assert patient.judge({2, 3}, 1000 + WAIT_MS - 1) == 7
    assert impatient.judge({2, 3}, 1000 + WAIT_MS) == 0
    assert impatient.wrong == {2: 7}


# ---------------------------------------------------------------------------- in an ensemble
@pytest.mark.parametrize("place", [0, 1, 2])
def test_a_replica_whose_state_is_wrong_finds_out(ensemble, place):
    """Only the replica with the corrupt znode may raise an error, even if it is the leader."""
    wrong = [ensemble.leader, *ensemble.followers][place]
    writer = ensemble.client(ensemble.leader)
    writer.create("/a", b"value")
    ensemble.run(500)
    # Change one replica's copy of /a, with a valid checksum. Then all replicas apply a write to /a.
    store = ensemble[wrong].clients.machine.store
    store.put(b"/a", sealed(b"/a", store.get(b"/a")[HEAD_AT:].replace(b"value", b"wrong")))
    writer.set("/a", b"after")
    # Otherwise the simulation's own check would fail first.
    ensemble.invariants.applied = lambda _point, _digest: None
    who = f"{wrong} differs from the leader's" if place else f"{wrong}, the leader, differs"
    with pytest.raises(StateDiffersError, match=f"replica {who}"):
        ensemble.run(1000)


@pytest.fixture
def reloading(ensemble):
    """The id of a follower that has restarted without its tree, and waits for a snapshot.

    No replica of the ensemble has a snapshot to offer.
    """
    number = ensemble.followers[0]
    ensemble.stop(number)
    ensemble.hosts[number].disk.distrust_tree()
    ensemble.start(number)
    for other in ensemble.living:
        ensemble[other].stock.export = lambda _least_index: None
    ensemble.run(1000)
    return number


def test_clients_are_turned_away_while_a_state_is_fetched(ensemble, reloading):
    client = ServedClient(ensemble[reloading])
    client.connect()
    ensemble.run(100)
    assert client.is_cut
    status = Status(ensemble[reloading].replica)
    assert (status.mode, status.serving) == ("looking", False)
    assert {answer(word, status) for word in ("cons", "srvr", "stat")} == {NOT_SERVING.encode()}
    assert status.warnings == (
        "this replica serves no clients until it has fetched its state from the leader again:"
        " wait, or use another replica",
    )


def test_a_replica_that_fetches_its_state_votes_and_acknowledges_but_never_stands(
    ensemble, reloading
):
    (other,) = {*ensemble.followers} - {reloading}
    leader = ensemble.leader
    ensemble.stop(other)
    client = ensemble.client(leader)
    client.create("/two-of-three")
    ensemble.run(200)
    assert [error for _xid, error, _body in client.replies()] == [0]
    ensemble.stop(leader)
    promised = ensemble.node(reloading).epoch
    ensemble.run(5000)
    assert ensemble.node(reloading).epoch == promised
    ensemble.start(other)
    ensemble.run(5000)
    assert ensemble.leader == other


def test_a_second_difference_is_judged_with_the_same_patience_as_the_first():
    check = compared({3: 7}, {2: 7})
    check.judge({2, 3}, 0)
    assert check.wrong == {2: 7}
    check.compared(2, 8, agrees=True)
    assert (check.judge({2, 3}, 100), check.wrong) == (0, {})
    check.compared(2, 9, agrees=False)
    assert (check.judge({2, 3}, 10 * WAIT_MS), check.wrong) == (0, {})
    check.compared(3, 9, agrees=True)
    assert (check.judge({2, 3}, 10 * WAIT_MS), check.wrong) == (0, {2: 9})


class Reloading:
    """A fake of the node, links and snapshot store that `Reload` uses to fetch a new state.

    The replica's log holds the entries 5 to `last`.
    """

    base_index, last, flushed = 4, 9, 0

    def __init__(self):
        self.asked, self.discarded, self.passed_on = [], [], []
        self.discard, self.snapshot_received = self.discarded.append, self.passed_on.append
        self.reload = Reload(self, self, self, is_needed=True)

    def abstain(self, *, abstains):
        self.abstains = abstains

    def holds(self, snapshot):
        return snapshot.index <= self.last

    def has_stored(self, snapshot):
        return snapshot.index <= self.flushed

    def send(self, peer, frame):
        self.asked.append((peer, decode(frame)))


def snapshot_at(index):
    return SimpleNamespace(index=index, name=f"tree-{index}")


def test_a_snapshot_is_asked_of_a_leader_twice_a_second_unless_one_is_arriving():
    replica = Reloading()
    for now_ms, leader in ((0, 0), (1, 2), (ASK_EVERY_MS, 1), (ASK_EVERY_MS + 1, 3)):
        replica.reload.tick(now_ms, leader, is_receiving=False)
    replica.reload.tick(10 * ASK_EVERY_MS, 1, is_receiving=True)
    assert replica.asked == [(2, TreeRequest(4)), (3, TreeRequest(4))]


def test_a_reload_keeps_the_newest_snapshot_of_its_log_until_that_is_flushed():
    replica = Reloading()
    reload = replica.reload
    for index in (7, 8, 10):
        reload.snapshot_received(snapshot_at(index))
    assert (replica.discarded, replica.passed_on) == (["tree-7"], [snapshot_at(10)])
    assert reload.tick(0, 2, is_receiving=False) is None
    replica.last = 7  # a new leader has truncated the log
    assert reload.tick(0, 2, is_receiving=False) is None
    assert replica.discarded == ["tree-7", "tree-8"]
    reload.snapshot_received(snapshot_at(6))
    replica.flushed = 6
    assert (reload.tick(0, 2, is_receiving=False), replica.abstains) == (snapshot_at(6), True)
    reload.end()
    reload.snapshot_received(snapshot_at(7))
    assert (replica.passed_on[-1], replica.abstains) == (snapshot_at(7), False)


def test_a_replica_is_wrong_from_the_entry_where_it_first_differed_until_it_is_forgotten():
    check = compared({3: 5}, {2: 5})
    check.compared(2, 9, agrees=False)
    assert (check.judge({2, 3}, 0), check.wrong) == (0, {2: 5})
    check.forget(2)
    assert check.wrong == {}
    assert (check.judge({2, 3}, 0), check.wrong) == (0, {})


@pytest.mark.parametrize("is_trusted", [False, True])
def test_a_reload_forgets_a_snapshot_that_was_discarded_or_installed(is_trusted):
    replica = Reloading()
    reload = replica.reload
    reload.snapshot_received(snapshot_at(8))
    if is_trusted:
        reload.end()
    else:
        replica.last = 7
        reload.tick(0, 2, is_receiving=False)
    replica.last = replica.flushed = 9
    assert reload.tick(0, 2, is_receiving=False) is None
    assert replica.discarded == ([] if is_trusted else ["tree-8"])


@pytest.mark.parametrize("has_restarted", [False, True])
def test_a_replica_with_another_state_is_not_blamed_for_its_last_one(ensemble, has_restarted):
    """The leader forgets that a replica's digest was wrong once that replica has a new state.

    The replica's next report cannot always clear it: the report may be of an entry whose digest the
    leader no longer has.
    """
    leader, (wrong, right) = ensemble[ensemble.leader].replica, ensemble.followers
    sessions, now_ms = leader.sessions, leader.now_ms
    own = sessions.take_report(leader.machine, now_ms, 0)
    sessions.reported(right, own, now_ms)
    assert sessions.reported(wrong, attrs.evolve(own, digest=1), now_ms).differs_at == own.index
    if has_restarted:
        sessions.link_renewed(wrong, 0)
    else:
        sessions.reported(wrong, attrs.evolve(own, index=0), now_ms)
    sessions.installed(own.index)  # the leader has no digests now
    assert sessions.reported(wrong, own, now_ms).differs_at == 0


def test_a_replica_that_has_fallen_silent_does_not_help_to_outvote_the_leader(ensemble):
    leader, (silent, wrong) = ensemble[ensemble.leader].replica, ensemble.followers
    sessions, now_ms = leader.sessions, leader.now_ms
    differing = attrs.evolve(sessions.take_report(leader.machine, now_ms, 0), digest=1)
    sessions.reported(silent, differing, now_ms - leader.lease.duration_ms - 1)
    assert sessions.reported(wrong, differing, now_ms).differs_at == differing.index


# ------------------------------------------------------------------------------- stale trees
@pytest.mark.parametrize(
    ("own", "differ", "leader_at", "wrong"),
    [
        (SumCheck.PENDING, {2: SumCheck.RIGHT}, 0, set()),
        (SumCheck.PENDING, {2: SumCheck.PENDING}, 0, set()),
        (SumCheck.PENDING, {2: SumCheck.RIGHT, 3: SumCheck.RIGHT}, 7, set()),
        (SumCheck.RIGHT, {2: SumCheck.PENDING, 3: SumCheck.PENDING}, 0, set()),
        (SumCheck.RIGHT, {2: SumCheck.PENDING}, 0, {2}),
        (SumCheck.RIGHT, {2: SumCheck.WRONG, 3: SumCheck.WRONG}, 0, {2, 3}),
        (SumCheck.WRONG, {2: SumCheck.RIGHT}, 7, set()),
        (SumCheck.WRONG, {2: SumCheck.PENDING}, 0, set()),
        (SumCheck.WRONG, {2: SumCheck.UNKNOWN}, 0, set()),
        (SumCheck.WRONG, {4: SumCheck.RIGHT}, 0, set()),  # an observer could not lead
        (SumCheck.WRONG, {2: SumCheck.WRONG, 3: SumCheck.WRONG}, 0, {2, 3}),
    ],
)
def test_a_stale_tree_outvotes_no_sound_one(own, differ, leader_at, wrong):
    check = compared({}, dict.fromkeys(differ, 7))
    check.sums.update(differ)
    assert check.judge(set(differ), 0, own=own, voters=(1, 2, 3)) == leader_at
    assert set(check.wrong) == wrong


@pytest.mark.parametrize("of_third", SumCheck)
def test_a_stale_leader_sends_its_tree_only_if_no_voter_may_have_a_better_one(ensemble, of_third):
    receiver, third = ensemble.followers
    ensemble[ensemble.leader].replica.machine.store.sum_check = lambda: SumCheck.WRONG
    ensemble[third].replica.machine.store.sum_check = lambda: of_third
    ensemble.stop(receiver)
    ensemble.hosts[receiver].disk.distrust_tree()
    ensemble.start(receiver)
    ensemble.run(10 * WAIT_MS)
    is_withheld = of_third in (SumCheck.RIGHT, SumCheck.PENDING)
    assert ensemble[receiver].replica.reload.is_needed == is_withheld


def test_a_voter_that_needs_a_snapshot_itself_withholds_none_from_another(ensemble):
    leader, (receiver, third) = ensemble[ensemble.leader].replica, ensemble.followers
    sessions, machine, now_ms = leader.sessions, leader.machine, leader.now_ms + WAIT_MS
    machine.store.sum_check = lambda: SumCheck.WRONG
    sessions.may_send_tree(receiver, machine, leader.now_ms)
    sound = attrs.evolve(sessions.take_report(machine, now_ms, 0), sum_check=SumCheck.RIGHT)
    sessions.reported(third, sound, now_ms)
    assert not sessions.may_send_tree(receiver, machine, now_ms)
    leader.node._log._new_base = LogPosition(sound.index + 1, 1, 1)
    assert sessions.may_send_tree(receiver, machine, now_ms)


def told_to_reload(leader, replica, sum_check, **changed):
    """Report to the leader in a replica's name, and return whether the echo says to reload."""
    own = leader.sessions.take_report(leader.machine, leader.now_ms, 0)
    report = attrs.evolve(own, sum_check=sum_check, **changed)
    return bool(leader.sessions.reported(replica, report, leader.now_ms).differs_at)


@pytest.mark.parametrize("own", SumCheck)
def test_only_a_leader_with_a_right_sum_tells_a_stale_follower_to_reload(ensemble, own):
    leader = ensemble[ensemble.leader].replica
    leader.machine.store.sum_check = lambda: own
    assert told_to_reload(leader, ensemble.followers[0], SumCheck.WRONG) == (own is SumCheck.RIGHT)


def test_a_stale_voter_waits_until_the_one_before_it_has_a_tree_with_a_right_sum(ensemble):
    leader, (first, second) = ensemble[ensemble.leader].replica, ensemble.followers
    leader.machine.store.sum_check = lambda: SumCheck.RIGHT
    assert told_to_reload(leader, first, SumCheck.WRONG)
    for sum_check, changed in (
        (SumCheck.WRONG, {}),
        (SumCheck.RIGHT, {"index": 0}),
        (SumCheck.PENDING, {}),
    ):
        told_to_reload(leader, first, sum_check, **changed)
        assert not told_to_reload(leader, second, SumCheck.WRONG)
    told_to_reload(leader, first, SumCheck.RIGHT)
    assert told_to_reload(leader, second, SumCheck.WRONG)


def test_a_new_leader_waits_for_the_first_reports_but_not_for_ever():
    assert [DivergenceCheck().take_turn(2, {3: None}, ms) for ms in (0, WAIT_MS)] == [False, True]


def test_a_replica_that_has_reloaded_keeps_warning_of_its_disk(ensemble):
    number = ensemble.followers[0]
    ensemble.stop(number)
    ensemble.hosts[number].disk.distrust_tree()
    ensemble.start(number)
    ensemble.run(5000)
    status = Status(ensemble[number].replica)
    assert (status.serving, status.warnings) == (True, (RELOADED,))


def test_replicas_without_any_tree_name_the_way_out(ensemble):
    for number in (1, 2, 3):
        ensemble.stop(number)
        ensemble.hosts[number].disk.distrust_tree()
    for number in (1, 2, 3):
        ensemble.start(number)
    log = EventLog(ensemble[1].replica)
    for _ in range(15):
        ensemble.run(1000)
        log.due_lines()
    statuses = [Status(ensemble[number].replica) for number in (1, 2, 3)]
    assert (statuses[0].warnings, log.summary) == ((NO_TREE,), NO_TREE)
    assert "restore a backup" in diagnose(reports(map(row_of, statuses))).findings[0]
