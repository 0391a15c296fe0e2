"""Whether a replica forwards its writes or uses the fast path, and when it sends them again."""

from types import SimpleNamespace

import pytest

from coord.core.operations.batch import encode_bundle
from coord.core.operations.sessions import ExpireRequest, Internal
from coord.core.replica.clients.origin import Origin
from coord.core.replica.messages import BarrierRequest, Forward
from coord.core.replica.writes.write_path import WritePath


class WritingFollower:
    """The `WritePath` of a fake replica 2, which follows replica 1 and has an uncommitted entry."""

    def __init__(self, window=0):
        self.node = SimpleNamespace(window=window, can_offer=False, commit_index=0, last_index=1)
        self.origin, self.forwards = Origin(2, 1), []
        links = SimpleNamespace(
            is_busy=lambda _: False,
            send=lambda to, _: self.forwards.append(to),
            ready={},
            paused_until_ms=0,
        )
        sessions = SimpleNamespace(has_lease=lambda _now_ms: True)
        driver = SimpleNamespace(now_ms=lambda: 0)
        self.path = WritePath(self.node, self.origin, links, sessions, driver)
        self.path.led_by(1)

    def write_large(self):
        self.origin.add(bytes(900_000), None)

    def write(self):
        self.origin.submit(Internal.EXPIRE, ExpireRequest(7, 1))

    def forwarded_to(self):
        self.forwards.clear()
        self.path.go_on(0, 0)
        return self.forwards


def test_a_follower_forwards_its_writes_at_once_when_the_window_closes():
    follower = WritingFollower(window=1)
    follower.write()
    assert follower.forwarded_to() == []
    follower.node.window = 0
    assert follower.forwarded_to() == [1]


def test_writes_behind_an_uncommitted_entry_leave_with_each_acknowledgement():
    follower = WritingFollower()
    for _ in range(2):
        follower.write()
        assert follower.forwarded_to() == []
        follower.path.stored(0)
        assert follower.forwarded_to() == [1]


def test_writes_that_are_sent_again_wait_for_no_others():
    follower = WritingFollower()
    follower.write()
    follower.path.send_again(0)
    assert follower.forwarded_to() == [1]


def test_a_replica_without_a_leader_waits_neither_for_more_writes_nor_for_a_link():
    follower = WritingFollower()
    path = follower.path
    follower.node.last_index = 0
    path.group_commit.answered(10, 0, 0)
    follower.write()
    assert (follower.forwarded_to(), path.awaits_more) == ([], True)
    path.led_by(0)
    assert (follower.forwarded_to(), path.awaits_more, path.awaits_link) == ([], False, False)


def test_writes_count_as_lost_only_while_the_same_one_is_the_oldest():
    follower = WritingFollower()
    follower.node.commit_index = follower.node.last_index
    for _ in range(2):
        follower.write()
    assert [follower.path.are_lost(now_ms, 100) for now_ms in (0, 100)] == [False, False]
    follower.origin.resolve(1, 1)
    lost = [follower.path.are_lost(now_ms, 100) for now_ms in (150, 250, 251)]
    assert lost == [False, False, True]


def test_a_large_write_is_not_sent_again_while_entries_are_on_their_way():
    follower = WritingFollower()
    follower.write_large()
    assert not any(follower.path.are_lost(now_ms, 2000) for now_ms in range(0, 10_001, 100))
    follower.node.commit_index = follower.node.last_index
    assert [follower.path.are_lost(now_ms, 2000) for now_ms in (12_000, 12_001)] == [False, True]


def test_a_lost_large_write_is_sent_again_even_if_other_entries_never_stop():
    follower = WritingFollower()
    follower.write_large()
    assert any(follower.path.are_lost(now_ms, 2000) for now_ms in range(0, 60_000, 100))


def test_a_write_that_the_old_leader_never_got_goes_to_the_new_one_at_once(ensemble):
    leader, (home, heir) = ensemble.leader, ensemble.followers
    client = ensemble.client(home)
    ensemble[leader].replica._receivers[Forward] = lambda _peer, _message: None
    xid = client.create("/a")
    ensemble.run(10)
    ensemble.node(leader).resign(heir)
    ensemble.until(lambda: ensemble.leader == heir)
    ensemble.run(200)
    assert client.xids() == [xid]


def test_each_entry_of_a_leader_gathers_for_its_own_time(ensemble):
    group_commit = ensemble[ensemble.leader].replica.writes.group_commit
    client = ensemble.client(ensemble.leader)
    assert not group_commit.has_waited(ensemble.now_ms)
    client.create("/a")
    ensemble.run(100)
    assert not group_commit.has_waited(ensemble.now_ms)


@pytest.mark.rule("effects 5")
def test_a_write_is_applied_in_the_round_that_commits_it(ensemble):
    client, replica = ensemble.client(ensemble.leader), ensemble[ensemble.leader].replica
    before = replica.node.commit_index
    xid = client.create("/a")
    ensemble.until(lambda: replica.node.commit_index > before)
    assert (replica.is_behind, client.xids()) == (False, [xid])


@pytest.mark.parametrize("lost", [Forward, BarrierRequest])
def test_a_message_that_is_lost_without_a_sign_is_sent_again_after_two_elections(ensemble, lost):
    client = ensemble.client(ensemble.followers[0])
    receivers = ensemble[ensemble.leader].replica._receivers
    for path in ("/a", "/b"):
        receiver, receivers[lost] = receivers[lost], lambda _peer, _message: None
        xid = client.create(path) if lost is Forward else client.sync()
        ensemble.run(1900)
        receivers[lost] = receiver
        assert client.xids() == []
        ensemble.run(600)
        assert client.xids() == [xid]


def test_a_deposed_leader_drops_the_writes_that_waited_for_an_entry(ensemble):
    leader, peer = ensemble[ensemble.leader].replica, ensemble.followers[0]
    leader.writes.proposals.forwarded(peer, Forward(encode_bundle(peer, 1, 1, [b"a write"])))
    leader.writes.led_by(peer)
    leader.writes.proposals.forwarded(peer, Forward(encode_bundle(peer, 1, 2, [b"a late write"])))
    leader.writes.led_by(leader.id)
    last_index = leader.node.last_index
    leader.writes.go_on(leader.now_ms + 100, leader.applied.index)
    assert leader.node.last_index == last_index


def test_a_write_that_waits_on_a_busy_link_is_not_lost(ensemble):
    follower = ensemble[ensemble.followers[0]].replica
    follower.origin.add(b"a write", None)
    for is_busy in (True, False):
        follower.writes.send_again(0)
        follower.links.is_busy = lambda _peer, is_busy=is_busy: is_busy
        lost = [follower.writes.are_lost(now_ms, 2000) for now_ms in (0, 2000, 2001)]
        assert lost == [False, False, not is_busy]
