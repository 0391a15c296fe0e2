"""Long jobs are split into slices, to limit the work of applying one log entry.

Examples are ending a session with many ephemeral znodes, and counting a quota. Some tests measure
work as the number of calls to the store. Others cover the rules of old format levels: before level
8, such a job takes one step.
"""

import tracemalloc
from collections import Counter

import attrs
import pytest

from coord.base import jute
from coord.base.wire.errors import SessionExpired
from coord.core.operations import batch
from coord.core.operations.multi import CHANGED_BYTES_MAX
from coord.core.operations.sessions import (
    AttachRequest,
    Internal,
    UpgradeRequest,
)
from coord.core.operations.slices import BUDGET, FEW_NAMES, SLICE_NAMES, SLICE_PATHS, Budget
from coord.core.state.genesis import (
    ATOMIC_SESSION_END_LEVEL,
    BOUNDED_ENTRIES_LEVEL,
    ROWS_BY_NAME_LEVEL,
)
from coord.core.state.store import Listing, Table
from coord.core.state.tree import COUNTED_DEPTH, DataTree, recompute_digest
from coord.core.state.ttl_and_containers import ROWS_MAX, reapable
from tests.operations.server import SETTINGS, TIME_MS, RecordingAudience, StrictStore, configuration
from tests.operations.shell import read
from tests.operations.slicing import LIMITS, QUOTA, SMALL, STATS, SlicingShell, owning
from tests.state.trees import check

OLDER = attrs.evolve(SETTINGS, format_level=BOUNDED_ENTRIES_LEVEL - 1)


# The end of a session.


def test_a_session_with_few_ephemeral_nodes_ends_in_one_step():
    shell = owning(BUDGET.session, BUDGET)
    shell.run("close")
    assert len(shell.deleted()) == BUDGET.session
    assert not shell.machine.ending


@pytest.mark.parametrize("ending", ["close", "expire 1"])
def test_a_large_session_ends_at_once_and_its_znodes_go_in_slices_across_restarts(ending):
    shell = owning(25)
    owner = shell.connection(1)
    shell.run(ending)
    slices = [shell.deleted()]
    assert shell.run("create:1 /a/late") == "-112"
    with pytest.raises(SessionExpired):
        shell.server.attach(AttachRequest(owner.session_id, owner.password, 4000))
    while shell.machine.ending:
        assert ("swept", 1) not in shell.server.audience.heard
        shell.restart()
        slices.append(shell.sweep(1))
    assert shell.server.audience.heard[-2] == ("swept", 1)
    assert [len(each) for each in slices] == [0, 4, 4, 4, 4, 4, 4, 1]
    assert {path for each in slices for path in each} == {f"/a/{n}" for n in range(25)}
    assert shell.sweep(1) == []
    assert not list(shell.store.rows(Table.ENDING))
    check(DataTree(shell.store))


def test_the_work_of_a_slice_does_not_grow_with_the_session():
    def most(count: int) -> int:
        shell = owning(count)
        works = [shell.entry(["close"])]
        while shell.machine.ending:
            shell.store.calls.clear()
            shell.sweep(1)
            works.append(shell.store.calls.total())
        return max(works)

    assert most(500) == most(50)


def test_a_sweep_spares_znodes_that_others_have_created_in_its_place():
    shell = owning(25)
    shell.run("close")
    for name in shell.run("2: ls /a").split():
        shell.run(f"2: delete /a/{name}; 2: create:1 /a/{name}")
    assert shell.sweep(1) == []
    assert not shell.machine.ending
    assert shell.machine.ephemeral_count == 25


def test_large_ephemeral_nodes_count_as_several():
    shell = SlicingShell()
    shell.entry(f"create:1 /{n} {'x' * 70_000}" for n in range(5))
    shell.run("close")
    assert shell.deleted() == []
    assert len(shell.sweep(1)) == 1


def test_of_many_sessions_that_end_in_one_entry_each_loses_all_its_nodes_in_one_step():
    shell = SlicingShell()
    shell.entry(f"{who}: create:1 /{who}-{n}" for who in (1, 2, 3) for n in range(8))
    shell.entry(f"{who}: close" for who in (1, 2, 3, 4))
    assert len(shell.deleted()) == 8
    assert list(shell.machine.ending) == [2, 3]
    assert [len(shell.sweep(who)) for who in (2, 3)] == [8, 8]


def test_before_level_10_a_large_session_loses_znodes_at_once_and_writes_meet_the_rest():
    shell = owning(25, SMALL, attrs.evolve(SETTINGS, format_level=ATOMIC_SESSION_END_LEVEL - 1))
    shell.run("close")
    assert len(shell.deleted()) == 10
    assert shell.run("2: create /a/9") == "-110"
    shell.machine.configure(configuration(), TIME_MS)
    assert shell.run("2: create /a/9") == "/a/9"


def test_at_an_older_format_level_a_session_ends_in_one_step():
    shell = owning(25, SMALL, OLDER)
    shell.run(f"create {QUOTA}; create {LIMITS}; create {STATS}")
    assert shell.run(f"get {STATS}") == "count=26,bytes=26"
    shell.run("close")
    assert len(shell.deleted()) == 25


def test_siblings_are_swept_in_the_order_of_their_names_as_the_trees_file_has_them():
    shell = owning(25)
    shell.run("close")
    swept = shell.deleted() + [path for _ in range(7) for path in shell.sweep(1)]
    assert swept == sorted(f"/a/{n}" for n in range(25))


@pytest.mark.parametrize("level", [BOUNDED_ENTRIES_LEVEL - 1, ROWS_BY_NAME_LEVEL - 1])
def test_znodes_that_were_listed_by_older_rules_leave_their_lists_beside_newer_ones(level):
    shell = owning(12, SMALL, attrs.evolve(SETTINGS, format_level=level))
    shell.run("container /old; container /kept")
    shell.machine.configure(configuration(), TIME_MS)
    for name in "xy":
        shell.run(f"create:1 /a/{name}; container /{name}")
        shell.restart()
    key_sizes = [len(key) for key, _ in shell.store.rows(Table.EPHEMERALS)]
    assert Counter(key_sizes) == {24: 12, 26: 2}
    shell.run("delete /a/0; delete /a/x; delete /old; delete /x; create /kept/child")
    check(DataTree(shell.store))
    shell.run("close")
    for _ in range(3):
        shell.sweep(1)
    assert shell.machine.ephemeral_count == 0
    check(DataTree(shell.store))


def test_a_container_with_data_from_before_level_10_is_kept_and_not_proposed_again():
    shell = SlicingShell(SMALL, attrs.evolve(SETTINGS, format_level=ATOMIC_SESSION_END_LEVEL - 1))
    script = "container {0}; create {0}/a; set {0} x; delete {0}/a"
    assert shell.run(script.format("/gone") + "; reap; exists /gone") == "-101"
    shell.run(script.format("/c"))
    shell.machine.configure(configuration(), TIME_MS)
    shell.restart()
    assert [shell.run(each) for each in ("reap", "reap", "get /c")] == ["/c", "", "x"]
    check(DataTree(shell.store))


# Quotas.


def test_a_quota_over_many_znodes_limits_their_number_at_once_and_their_bytes_when_counted():
    shell = owning(3000)
    limits = "countHardLimit=3002,byteHardLimit=3005"
    assert shell.entry([f"create {QUOTA}", f"create {LIMITS} {limits}", f"create {STATS}"]) < 100
    assert shell.run("create /a/last") == "/a/last"
    assert shell.run("create /a/more") == "-125"
    shell.restart()
    counting = shell.machine.counting()
    assert next(counting) is None
    shell.run("delete /a/0; delete /a/2999; set /a/1 xyz; set /a/2998 xyz; create /a/new x")
    shell.count(counting)
    assert shell.run(f"get {STATS}") == "count=3001,bytes=3005"
    assert shell.run("set /a/2 xy") == "-125"
    assert shell.machine.counting() is None
    assert shell.machine.digest == recompute_digest(shell.store)


@pytest.mark.parametrize("again", ["", f"; delete {STATS}; create {STATS}"])
def test_the_counts_of_two_leaders_are_added_once_and_only_to_their_quota(again):
    shell = owning(30)
    shell.run(f"create {QUOTA}; create {LIMITS}; create {STATS}")
    late = list(shell.machine.counting())
    shell.run("set /a/0 xyz" + again)
    shell.count(late if again else None)
    shell.count(None if again else late)
    assert shell.run(f"get {STATS}") == "count=31,bytes=33"


def test_counting_is_given_up_when_the_quota_goes():
    shell = owning(3000)
    shell.run(f"create {QUOTA}; create {LIMITS}; create {STATS}")
    counting = shell.machine.counting()
    next(counting)
    shell.run(f"delete {LIMITS}; delete {STATS}")
    shell.count([next(counting)])
    assert shell.machine.counting() is None


def test_quotas_that_are_set_and_removed_in_one_entry_share_its_budget():
    def work(count: int) -> int:
        shell = owning(count, BUDGET)
        shell.run(f"create {QUOTA}; create {LIMITS}")
        return shell.entry([f"create {STATS}", f"delete {STATS}"] * 100)

    assert work(1500) < work(0) + 2 * BUDGET.counted


def test_limits_of_a_megabyte_are_read_in_linear_time():
    for settings in (SETTINGS, OLDER):
        shell = owning(0, SMALL, settings)
        shell.run(f"create {QUOTA}; create {LIMITS} countHardLimit=1,{'x' * 10**6}; create {STATS}")
        assert shell.run("create /a/b") == "-125"


# Deep trees.


def nested(depth: int, settings=SETTINGS) -> tuple[SlicingShell, str]:
    shell = SlicingShell(SMALL, settings)
    shell.entry(f"create {'/a' * level}" for level in range(1, depth + 1))
    return shell, "/a" * depth


def test_writes_below_a_thousand_levels_do_as_much_as_below_twenty():
    def works(depth: int) -> list[int]:
        shell, bottom = nested(depth)
        shell.run(f"create {QUOTA}; create {LIMITS}; create {STATS}")
        return [shell.entry([f"{verb} {bottom}/b"]) for verb in ("create", "delete")]

    assert works(1000) == works(20)


class LookedAt(set):
    looks = 0

    def __contains__(self, path) -> bool:
        self.looks += 1
        return super().__contains__(path)


def test_the_nearest_quota_is_found_without_reading_each_ancestor():
    tree, deep = DataTree(StrictStore()), b"/a" * 1000
    limited = (b"/a", b"/b", b"/a/a/a", b"/a/a/ab", b"/a" * 500, b"/c" * 2000)
    for path in limited:
        tree.limit(path, is_limited=True)
    for path in (deep, b"/b" + deep, b"/", b"/a", b"/ab", b"/a/a", b"/a/a/ab/c", b"/a/a/abc"):
        above = [each for each in limited if (path + b"/").startswith(each + b"/")]
        assert tree.nearest_quota(path) == max(above, key=len, default=None)
    tree.quotas = LookedAt(tree.quotas)
    assert tree.nearest_quota(b"/d" + deep) is None
    assert tree.quotas.looks <= len(limited)


@pytest.mark.parametrize("children", [3, 3 * SLICE_PATHS])
def test_descendants_are_right_at_each_depth_also_in_a_tree_of_older_rules(children):
    depth = COUNTED_DEPTH + 5
    shell, bottom = nested(depth, OLDER)
    shell.machine.configure(configuration(), TIME_MS)
    shell.restart()
    shell.entry(f"create {bottom}/{n}" for n in range(children))
    found = [shell.descendants("/a" * level) for level in range(1, depth + 1)]
    assert found == [children + below for below in reversed(range(depth))]
    shell.entry(f"delete {bottom}/{n}" for n in range(children))
    shell.entry(f"delete {'/a' * level}" for level in range(depth, 0, -1))
    assert not list(shell.store.rows(Table.DESCENDANTS))


def test_a_quota_far_down_is_counted_too():
    shell, bottom = nested(COUNTED_DEPTH + 1)
    shell.entry(f"create {bottom}/{n}" for n in range(30))
    shell.entry(f"create /zookeeper/quota{bottom[:end]}" for end in range(2, len(bottom) + 1, 2))
    shell.run(f"create /zookeeper/quota{bottom}/zookeeper_stats")
    shell.count()
    assert shell.run(f"get /zookeeper/quota{bottom}/zookeeper_stats") == "count=31,bytes=31"


@pytest.mark.parametrize("asked", ["quota", "descendants"])
def test_a_walk_in_one_step_reads_few_long_names(asked):
    shell, bottom = nested(COUNTED_DEPTH + 1)
    shell.entry(f"create /zookeeper/quota{bottom[:end]}" for end in range(2, len(bottom) + 1, 2))
    shell.budget = Budget(counted=SLICE_PATHS)
    shell.restart()
    shell.entry(f"create {bottom}/{n:0500000}" for n in range(100))
    tracemalloc.start()
    if asked == "quota":
        shell.run(f"create /zookeeper/quota{bottom}/zookeeper_stats")
    else:
        opcode, request, _ = read("count", [bottom])
        shell.connection(1).ask_bytes(opcode, jute.encode(request))
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert peak < 10 << 20
    assert shell.descendants(bottom) == 100


# Other limits on work and memory.


@pytest.mark.parametrize("is_multi", [False, True])
def test_a_parent_is_written_once_for_all_creates_and_deletes_in_a_row(is_multi):
    """Rewriting the parent for each child would be slow, since it may hold a megabyte of data."""
    shell = owning(100)
    commands = [each for n in range(100) for each in (f"delete /a/{n}", "create:2 /a/s")]
    shell.entry([" + ".join(commands)] if is_multi else commands)
    assert shell.store.calls["put"] == 100 + 1
    assert shell.run("stat /a cversion,num_children") == "300 100"
    assert shell.run("ls /a").split()[-1] == "s0000000199"


@pytest.mark.parametrize("fails", [True, False])
def test_a_multi_that_would_keep_too_much_in_memory_fails_as_a_whole(fails):
    """The memory limit for a multi applies from format level 8 on, as older releases lack it."""
    shell = owning(0, SMALL, SETTINGS if fails else OLDER)
    count = CHANGED_BYTES_MAX // 10**6 + 2
    shell.entry([f"create /a/0 {'x' * 10**6}"])
    tree, record = DataTree(shell.store), shell.store.get(b"/a/0")
    for n in range(1, count):  # all share one record
        shell.run(f"create /a/{n}")
        tree.store.put(b"/a/%d" % n, record)
    answer = shell.run("multi " + " + ".join(f"delete /a/{n}" for n in range(count)))
    assert answer.endswith("0 | 0 | -5") == fails
    assert shell.run("stat /a num_children") == str(count if fails else 0)


def test_the_search_for_expired_ttl_znodes_skips_emptied_containers():
    shell = SlicingShell()
    for n in range(0, ROWS_MAX + 100, 100):
        shell.entry(
            each
            for path in (f"/{m}" for m in range(n, n + 100))
            for each in (f"container {path}", f"create {path}/a", f"delete {path}/a")
        )
    shell.run("ttl:5 /t 1000")
    shell.store.calls.clear()
    found = reapable(shell.machine.store, TIME_MS + 5000, 9, emptied=False)
    assert [each[0] for each in found] == [b"/t"]
    assert shell.store.calls.total() < 5


def test_each_entry_has_a_new_budget_for_quotas():
    shell = owning(7)
    for _ in range(3):
        shell.entry([f"create {QUOTA}", f"create {LIMITS}", f"create {STATS}"])
        assert shell.run(f"get {STATS}") == "count=8,bytes=8"
        shell.entry([f"delete {STATS}", f"delete {LIMITS}", f"delete {QUOTA}"])


def test_the_pieces_of_a_split_entry_share_its_budget():
    whole, split = SlicingShell(), SlicingShell()
    for shell in (whole, split):
        shell.entry(f"{who}: create:1 /{who}-{n}" for who in (1, 2) for n in range(8))
    whole.entry(["1: close", "2: close"])
    split.entry(["1: close"])
    bundle = batch.encode_bundle(1, 1, split.server.n + 1, [split.operation("2: close")])
    split.machine.apply(batch.encode_entry(TIME_MS, [bundle]), RecordingAudience(), goes_on=True)
    assert split.machine.digest == whole.machine.digest


def test_no_upgrade_revives_a_session_that_is_still_ending():
    shell = owning(25)
    shell.run("close")
    with pytest.raises(SessionExpired):
        shell.server.internal(Internal.UPGRADE, UpgradeRequest(1, 4000))


def test_a_restart_does_not_count_deep_descendants_again():
    kept, restarted = SlicingShell(), SlicingShell()
    restarted.restart()
    for shell in (kept, restarted):
        shell.entry(f"create {'/a' * depth}" for depth in range(1, COUNTED_DEPTH + 5))
    assert restarted.machine.digest == kept.machine.digest


# Listings.


class TrackedListing(Listing):
    is_open = True

    def close(self) -> None:
        self.is_open = False


@pytest.mark.parametrize("children", [FEW_NAMES + 1, SLICE_NAMES + 1])
def test_a_listing_sets_its_watch_and_is_closed_even_if_its_client_leaves(children):
    shell, listings = SlicingShell(), []
    shell.entry(["create /a", *(f"create /a/{n}" for n in range(children))])

    def listing(path):
        listings.append(TrackedListing(shell.store.children(path)))
        return listings[-1]

    shell.store.listing = listing
    opcode, request, _ = read("lsw", ["/a"])
    body = shell.connection(1).ask_bytes(opcode, jute.encode(request))
    if children > SLICE_NAMES:
        next(body)
        body.close()
    assert [each.is_open for each in listings] == [False]
    assert shell.run("delete /a/0; events") == "children /a"


def test_a_quota_that_is_too_large_takes_the_whole_budget_whatever_the_stores_order():
    shell, small = owning(30), "/zookeeper/quota/b"
    shell.run(f"create {QUOTA}; create {LIMITS}; create /b data; create {small}")
    shell.run(f"create {small}/zookeeper_limits")
    shell.entry([f"create {STATS}", f"create {small}/zookeeper_stats"])
    assert shell.run(f"get {small}/zookeeper_stats") == "count=1,bytes=0"


def test_counting_is_given_up_when_the_quota_is_made_anew():
    shell = owning(3000)
    shell.run(f"create {QUOTA}; create {LIMITS}; create {STATS}")
    counting = shell.machine.counting()
    assert next(counting) is None
    shell.run(f"delete {STATS}; create {STATS}")
    assert next(counting) is not None
