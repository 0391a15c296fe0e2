"""The fast path at the leader, one input at a time: when it opens and closes a window.

A *window* is a period in which the voters commit by voting, without a proposal from the leader.
"""

import pytest

from coord.core.consensus import messages as m
from coord.core.consensus.epochs import make_epoch
from coord.core.consensus.fast_leader import STEADY
from coord.core.consensus.settings import Limits
from tests.consensus.scripted import ENSEMBLE, FIRST, ScriptedNode, entries_after, prefix
from tests.consensus.transcript import Ensemble

LATER = make_epoch(5, 3)


def leader() -> ScriptedNode:
    """Return a leader that has opened a window, in which voters commit without its proposals.

    To close the window, the leader may need both peers' reports of their votes (`FinalWord`).
    """
    one = ScriptedNode(3, "simple L=3 R=2 F=2").lead()
    one.node.allow_windows()
    one.run()
    assert one.node.window == 1
    return one


def give_words(one: ScriptedNode, window: int, *entries) -> None:
    for peer in one.peers:
        one.hear(peer, m.FinalWord(one.node.epoch, window, peer, entries, are_all=True))


def pause_ms(one: ScriptedNode) -> int:
    begun_ms = one.now_ms
    while not one.node.window:
        one.wait(10, one.peers)
        assert one.now_ms < begun_ms + 3000
    return one.now_ms - begun_ms


@pytest.mark.rule("W5")
def test_a_window_is_closed_only_by_its_own_final_words():
    one = leader()
    for window in 1, 2:
        one.node.want_log()
        one.run()
        give_words(one, window - 1)
        assert not one.node.can_propose
        give_words(one, window)
        assert one.node.can_propose
        assert pause_ms(one) == one.settings.election_ms
        one.wait(300, one.peers)
        assert one.node.window == window + 1


def test_each_collision_doubles_the_pause_before_the_next_window():
    one = leader()
    pauses = []
    for _ in range(3):
        before, window = one.last, one.node.window
        one.node.offer(b"own")
        one.run()
        for peer in one.peers:
            (vote,) = entries_after(before, one.node.epoch, b"by %d" % peer)
            one.hear(peer, m.Vote(one.node.epoch, window, peer, (prefix(before), prefix(vote))))
        one.acknowledge(2, one.last.index)
        pauses.append(pause_ms(one))
    assert pauses == [200, 400, 800]


@pytest.mark.rule("W5")
@pytest.mark.parametrize("asker", [None, (3, 3)])
def test_a_read_waits_until_the_forced_entries_are_committed(asker):
    one = leader()
    (forced,) = entries_after(one.last, one.node.epoch, b"decided elsewhere")
    one.node.barrier(1, asker, one.node.epoch)
    one.run()
    give_words(one, 1, forced)
    assert one.confirmed == []
    one.acknowledge(2, forced.index)
    assert one.confirmed == [(1, forced.index)]


@pytest.mark.rule("L10")
def test_a_request_that_has_waited_for_a_window_still_needs_no_heartbeat():
    one = leader()
    one.node.barrier(1, (3, 3), one.node.epoch)
    one.run()
    assert one.confirmed == []
    give_words(one, 1)
    assert (one.confirmed, one.take(m.Heartbeat)) == ([(1, one.last.index)], [])


@pytest.mark.parametrize("is_deposed", [True, False])
def test_a_read_that_waits_for_a_window_fails_with_the_leader(is_deposed):
    one = leader()
    one.node.barrier(1)
    if is_deposed:
        one.hear(3, m.Prepare(ENSEMBLE, LATER, 3))
    else:
        one.wait(1200)
    assert one.failed == [1]


@pytest.mark.rule("W7")
def test_a_leader_with_too_few_final_words_asks_again_and_resigns_after_an_election_timeout():
    one = leader()
    one.node.offer(b"own")
    one.node.want_log()
    one.run()
    one.hear(2, m.FinalWord(one.node.epoch, 1, 2, entries_after(one.last, FIRST, b"x"), True))
    one.sent.clear()
    one.wait(1000, one.peers)
    assert [peer for peer, _ in one.take(m.CloseWindow)] == [3] * 10
    assert not one.take(m.TimeoutNow)
    one.wait(10, one.peers)
    assert one.take(m.TimeoutNow)


def test_a_leader_whose_disk_is_far_behind_opens_no_window():
    one = ScriptedNode(3, "simple L=3 R=2 F=2", limits=Limits(in_flight=100)).lead()
    one.disk_works = False
    one.node.propose(bytes(1000))
    one.wait(200, one.peers)
    one.node.allow_windows()
    one.wait(200, one.peers)
    assert (one.node.commit_index, one.take(m.OpenWindow)) == (one.last.index, [])
    one.disk_works = True
    one.wait(200, one.peers)
    assert one.node.window == 1


def test_a_window_that_decides_many_entries_resets_the_pause():
    one = leader()

    def offer(*payloads: bytes) -> None:
        """Let the leader send the fast-path write b"own", then deliver each peer's vote.

        `payloads` has the write that each peer votes for.
        """
        before, window = one.last, one.node.window
        one.node.offer(b"own")
        one.run()
        for peer, payload in zip(one.peers, payloads, strict=True):
            (vote,) = entries_after(before, one.node.epoch, payload)
            one.hear(peer, m.Vote(one.node.epoch, window, peer, (prefix(before), prefix(vote))))

    for _ in range(2):
        for _ in range(STEADY):
            offer(b"own", b"own")
        offer(b"by 2", b"by 3")
        one.acknowledge(2, one.last.index)
        assert pause_ms(one) == 200


@pytest.mark.rule("L6", "F8")
def test_a_sync_just_after_a_collision_waits_for_what_a_follower_has_committed():
    """A read barrier covers an entry that a follower has committed before the leader.

    Three fast-path writes collide, so the leader proposes the next write itself. Nodes 2 and 3
    store it, but their acknowledgements to the leader are lost.
    """
    ensemble = Ensemble()
    ensemble.create(voters="1,2,3,4,5", quorums="simple L=3 R=3 F=4")
    for step in ensemble.timeout, ensemble.timeout, ensemble.allow_windows:
        step("1")
        ensemble.settle()
    for node in "234":
        ensemble.offer(node, f"by {node}")
    ensemble.deliver()
    leading, following = ensemble.replicas[1], ensemble.replicas[2]
    assert leading.node.window_counts.collisions == 1
    ensemble.propose("1", "later")
    later = leading.node.last_index

    def is_lost(sender: int, receiver: int, message: m.Message) -> bool:
        is_later = isinstance(message, m.Propose) and any(e.index == later for e in message.entries)
        return (is_later and receiver > 3) or (sender in (2, 3) and receiver == 1)

    def settle() -> None:
        while ensemble.in_flight:
            ensemble.in_flight = [each for each in ensemble.in_flight if not is_lost(*each)]
            ensemble.deliver()

    settle()
    assert (leading.node.commit_index, following.node.commit_index) == (later - 1, later)
    leading.node.barrier(7)
    leading.run()
    settle()
    assert leading.confirmed == [(7, later)]
