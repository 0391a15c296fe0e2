"""The newest changes that a replica keeps for `zk.changes`."""

import tracemalloc

from coord.base.wire.numbers import EventType
from coord.core.state.recent_changes import RecentChanges


def test_memory_is_bounded_with_the_largest_values():
    recent = RecentChanges(0, 8 << 20)
    tracemalloc.start()
    for zxid in range(1, 100):
        recent.add(EventType.NODE_DATA_CHANGED, b"/a", zxid, bytes(1_000_000))
    kept, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert 7 << 20 < kept < 8 << 20
    assert peak < 11 << 20
    assert recent.lost_zxid == 99 - 8


def test_a_deleted_znodes_final_acl_is_evicted_together_with_its_delete_event():
    recent = RecentChanges(0, 1 << 20)
    for zxid in range(2, 20_000, 2):
        recent.note_last_acl(b"/a", zxid - 1, zxid, b"%d" % zxid)
        recent.add(EventType.NODE_DELETED, b"/a", zxid, b"")
    assert (recent.last_acls(b"/a", 19_001), recent.last_acls(b"/a", 1)) == ([b"19002"], [])
