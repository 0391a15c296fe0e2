"""Reading a history may skip only those writes that cannot affect the queried znodes."""

import pytest

from coord.base.wire.numbers import OpCode
from coord.server.history.scope import ReplayScope
from tests.history.folders import FollowedNight


@pytest.fixture
def night(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    made = FollowedNight(tmp_path)
    yield made
    made.close()


def test_a_subtree_excludes_siblings_with_a_longer_name(night):
    night.run("create /app/a; create /apple; create /app/a/b")
    paths = [each.path for each in night.changes("/app", is_recursive=True)]
    assert paths == ["/app", "/app/a", "/app/a/b"]


def test_writes_beside_and_below_a_znode_are_skipped():
    scope = ReplayScope(b"/app/config", is_recursive=False)
    assert all(map(scope.skips, (b"/load/1", b"/app/jobs", b"/app/config/x", b"/app/config2")))
    scope.cover([(OpCode.SET_DATA, [b"/app/config", b"", -1])])
    assert (scope.is_stale, scope.is_whole) == (False, False)


def test_a_write_to_a_config_readers_report_makes_the_replay_cover_the_whole_tree():
    scope = ReplayScope(b"/app", is_recursive=True)
    scope.cover([(OpCode.SET_DATA, [b"/app/db.coord-readers/web", b"", -1])])
    assert scope.is_whole


def test_a_subtree_is_stale_after_a_skipped_write_at_any_depth():
    scope = ReplayScope(b"/app", is_recursive=False)
    scope.skips(b"/app/a/b")
    scope.cover([(OpCode.DELETE, [b"/app", -1])])
    assert scope.is_stale


@pytest.mark.parametrize(
    ("path", "is_recursive", "is_whole"),
    [
        (b"/", True, True),
        (b"/", False, False),
        (b"/zookeeper", True, True),
        (b"/zookeeper", False, False),
        (b"/zookeeper/quota/app/zookeeper_stats", False, True),
        (b"/n-0000000001", False, True),  # its number depends on all that is below the root
    ],
)
def test_no_write_is_skipped_if_any_write_may_affect_the_query(path, is_recursive, is_whole):
    assert ReplayScope(path, is_recursive=is_recursive).is_whole == is_whole


def test_each_pass_over_the_log_begins_without_a_skipped_write():
    scope = ReplayScope(b"/a", is_recursive=False)
    assert all(map(scope.skips, (b"/b/c", b"/d/e")))
    scope.cover([(OpCode.DELETE, (b"/b", -1))])
    assert scope.is_stale
    scope.rewind()
    scope.cover([(OpCode.DELETE, (b"/d", -1))])
    assert not scope.is_stale
