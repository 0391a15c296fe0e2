"""A quota, session, watch or multi that has ended leaves no stale state in the state machine.

Each test is an episode: steps that end where they began. `tests.support.episodes` runs the steps
twice. Both runs must return the same result, and leave the machine's fields as they were before.
The fields in `MAY_DIFFER` and `MAY_GROW`, such as counters, may change.
"""

import pytest

from coord.base.wire.errors import SessionExpired
from coord.core.operations.sessions import AttachRequest, Internal, UpgradeRequest
from coord.core.state.sessions import BARRED, LOCAL_IDS, password_of
from coord.core.state.store import Table
from coord.core.state.tree import DataTree
from tests.operations.server import SETTINGS
from tests.operations.slicing import LIMITS, QUOTA, STATS, SlicingShell
from tests.state.trees import check
from tests.support.episodes import twice

MAY_DIFFER = {
    **dict.fromkeys(("zxid", "last_session", "<running>", "WatchTable.<number>"), "a counter"),
    **dict.fromkeys(
        ("digest", "sum", "DictStore.<dict>"), "the Stat of a parent counts its children"
    ),
    "DictStore.<list>": "META and ORIGINS hold counters; `run_twice` compares the other tables",
    "DataTree.<bytes>*3": "the last parent: unused if nothing is deferred",
    **dict.fromkeys(
        ("Context.session_id", "identities", "opcode", "deleted", "counted"), "set before each use"
    ),
    "has_uncounted": "a hint that `counting` corrects",
    "time_ms": "a clock",
}
MAY_GROW = dict.fromkeys(("audience", "calls"), "the test's own records")
MAY_GROW["recent"] = "the newest changes, bounded in bytes"
BEGIN = f"create {QUOTA}; create {LIMITS} countHardLimit=9,byteHardLimit=99; create {STATS}"
END = f"delete {STATS}; delete {LIMITS}; delete {QUOTA}"


def run_twice(episode):
    shell = SlicingShell()
    shell.run("create /kept; create /kept/child")

    def checked(_machine):
        result = episode(shell)
        check(DataTree(shell.store))
        tables = set(Table) - {Table.META, Table.ORIGINS, Table.SESSIONS}
        assert [row for table in tables for row in shell.store.rows(table)] == []
        return result

    return twice(shell.machine, checked, may_differ=MAY_DIFFER, may_grow=MAY_GROW)


def lines(shell, *scripts):
    answers = [shell.run(script) for script in scripts]
    shell.connections.pop(2, None)
    return answers


def test_a_lowered_quota_refuses_growth_until_deletes_make_room():
    def episode(shell):
        return lines(
            shell,
            f"create /a; create /a/b; create /a/c; {BEGIN}; set {LIMITS} countHardLimit=2",
            "create /a/d",
            "set /a/b longer",
            "delete /a/b; create /a/d",
            "delete /a/c; create /a/d",
            f"set {LIMITS} byteHardLimit=1; set /a/d y",
            "set /a/d longer",
            f"set /a/d null; get {STATS}",
            f"{END}; delete /a/d; delete /a",
        )[1:-1]

    assert run_twice(episode) == ["-125", "1", "-125", "/a/d", "1", "-125", "count=2,bytes=1"]


def test_a_large_quota_is_counted_each_time_that_it_begins():
    def episode(shell):
        shell.entry(["create /a", *(f"create /a/{n}" for n in range(25))])
        shell.run(BEGIN)
        shell.count()
        assert shell.machine.counting() is None
        used = shell.run(f"get {STATS}")
        shell.run(END)
        shell.entry([*(f"delete /a/{n}" for n in range(25)), "delete /a"])
        return used

    assert run_twice(episode) == "count=26,bytes=26"


@pytest.mark.parametrize(
    "parts",
    [
        "create /kept/child/a + create /kept/child/a/b + create:2 /kept/child/a/b/",
        "create /kept/a + delete /kept/a + delete /kept/child",
        "create:1 /kept/e + container /kept/c + ttl:5 /kept/t 9 + create /kept/c/d",
        f"create /a + {BEGIN.replace(';', ' +')} + create /a/b",
    ],
)
def test_a_failed_multi_leaves_nothing(parts):
    def episode(shell):
        return lines(shell, f"multi {parts} + delete /none", "stat /kept cversion,num_children")

    failure, stat = run_twice(episode)
    assert (failure.endswith("0 | -101"), stat) == (True, "1 1")


@pytest.mark.parametrize("ending", ["2: close", "2: takeover; 2: expire 2"])
@pytest.mark.parametrize("owned", [3, 25])
def test_a_session_that_ends_leaves_nothing(ending, owned):
    def episode(shell):
        shell.entry(f"2: create:1 /kept/child/{n}" for n in range(owned))
        lines(shell, ending)
        while shell.machine.ending:
            shell.sweep(min(shell.machine.ending))
        return shell.run("ls /kept/child"), shell.machine.session_count

    assert run_twice(episode) == ("", 1)


def test_a_barred_session_is_not_live_even_after_a_restart_and_leaves_nothing():
    local = LOCAL_IDS[0]

    def episode(shell):
        with pytest.raises(SessionExpired):
            shell.server.attach(AttachRequest(local, password_of(SETTINGS.password_key, local), 9))
        with pytest.raises(SessionExpired):
            shell.server.internal(Internal.UPGRADE, UpgradeRequest(local, 9))
        machines = shell.machine, type(shell.machine)(shell.store)
        live = [list(each.session_table.living()) for each in machines]
        shell.server.expire(local, BARRED)
        return live

    assert run_twice(episode) == [[1], [1]]


def test_watches_that_fire_or_are_removed_leave_nothing():
    def episode(shell):
        return lines(
            shell,
            "existsw /a; lsw /kept; addwatch /kept 1; addwatch /a 0",
            "create /a; create /kept/b; unwatch /kept 3; unwatch /a 3",
            "delete /a; delete /kept/b; events",
        )[-1]

    assert run_twice(episode) == "created /a created /kept/b children /kept"


def test_reaped_znodes_leave_nothing():
    def episode(shell):
        script = "container /c; create /c/a; delete /c/a; ttl:5 /t 9; set /t y; wait 10; reap"
        return shell.run(script)

    assert run_twice(episode) == "/c /t"
