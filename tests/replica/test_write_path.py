"""Which path a replica's writes take, and when they leave."""

from types import SimpleNamespace

from coord.operations.sessions import ExpireRequest, Internal
from coord.replica.origin import Origin
from coord.replica.write_path import WritePath


class WritingFollower:
    """Replica 2, which follows replica 1 and has an uncommitted entry."""

    def __init__(self, window=0):
        self.node = SimpleNamespace(window=window, can_offer=False, commit_index=0, last_index=1)
        self.origin, self.forwards = Origin(2, 1), []
        links = SimpleNamespace(
            is_busy=lambda _: False, send=lambda to, _: self.forwards.append(to)
        )
        sessions = SimpleNamespace(has_lease=lambda _now_ms: True)
        driver = SimpleNamespace(now_ms=lambda: 0)
        self.path = WritePath(self.node, self.origin, links, sessions, driver)
        self.path.led_by(1)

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
