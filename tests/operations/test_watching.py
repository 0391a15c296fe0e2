"""Which watch events a client receives, how often, and in which order."""

import pytest

from coord.base import jute
from coord.base.wire.errors import MarshallingError
from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import SetWatches2Request, SetWatchesRequest
from coord.core.operations.slices import SLICE_PATHS
from tests.operations.shell import MachineShell, answers

PERSISTENT, RECURSIVE = 0, 1
HIDDEN = "ip:9.9.9.9:31"

EVENTS = [
    ("the same data again is a change", "create /a; getw /a; 2: set /a x", "changed /a"),
    ("data changed, once only", "create /a; getw /a; 2: set /a y; 2: set /a z", "changed /a"),
    ("set twice, once only", "create /a; getw /a; getw /a; 2: set /a y", "changed /a"),
    ("getData on a missing node leaves none", "getw /a; 2: create /a", ""),
    ("getChildren on a missing node leaves none", "lsw /a; 2: create /a", ""),
    ("exists on a missing node leaves one", "existsw /a; 2: create /a", "created /a"),
    ("exists on a node that is there", "create /a; existsw /a; 2: set /a y", "changed /a"),
    ("a deleted node", "create /a; getw /a; 2: delete /a", "deleted /a"),
    ("an ACL is no change", "create /a; getw /a; 2: setacl /a :1", ""),
    ("a child comes", "create /a; lsw /a; 2: create /a/b", "children /a"),
    ("a child goes", "create /a; create /a/b; lsw /a; 2: delete /a/b", "children /a"),
    ("a child's data is its own", "create /a; create /a/b; lsw /a; 2: set /a/b y", ""),
    ("a parent's data is not its list", "create /a; lsw /a; 2: set /a y", ""),
    ("a watched list's node goes", "create /a; lsw /a; 2: delete /a", "deleted /a"),
    ("one event for all of them", "create /a; getw /a; lsw /a; 2: delete /a", "deleted /a"),
    ("birth before the parent's list", "lsw /; existsw /a; 2: create /a", "created /a children /"),
    ("death, too", "create /a; lsw /; getw /a; 2: delete /a", "deleted /a children /"),
    ("own changes are told too", "create /a; getw /a; set /a y", "changed /a"),
    ("a failed write tells nothing", "create /a; getw /a; 2: set /a y 7", ""),
    ("a session's end", "2: create:1 /e; getw /e; lsw /; 2: close", "deleted /e children /"),
    # Persistent watches.
    (
        "a persistent watch hears all of its node",
        f"addwatch /a {PERSISTENT}; 2: create /a; 2: set /a y; 2: create /a/b; 2: set /a/b y;"
        "2: delete /a/b; 2: delete /a",
        "created /a changed /a children /a children /a deleted /a",
    ),
    (
        "a recursive watch hears all below, and no lists",
        f"addwatch /a {RECURSIVE}; 2: create /a; 2: create /a/b; 2: set /a/b y; 2: create /a/b/c;"
        "2: delete /a/b/c; 2: delete /a/b; 2: set /a y; 2: create /ab",
        "created /a created /a/b changed /a/b created /a/b/c deleted /a/b/c deleted /a/b"
        " changed /a",
    ),
    ("the root may be watched so", f"addwatch / {RECURSIVE}; 2: create /a", "created /a"),
    # Watchers without permission to read the znode.
    ("nothing is told", f"existsw /a; 2: create /a x {HIDDEN}", ""),
    ("but it is spent", f"create /a; getw /a; setacl /a {HIDDEN}; 2: delete /a; 2: create /a", ""),
    ("a list goes by its own", f"create /a; lsw /a; 2: create /a/b x {HIDDEN}", "children /a"),
    (
        "also when a child goes",
        f"create /a; create /a/b x {HIDDEN}; lsw /a; 2: delete /a/b",
        "children /a",
    ),
    ("recursive watches, too", f"addwatch / {RECURSIVE}; 2: create /a x {HIDDEN}", ""),
    ("those set again, too", f"create /a x {HIDDEN}; setwatches 0 /a /a /a", ""),
    # Watches that setWatches restores after a reconnect.
    ("nothing was missed", "create /a; setwatches 2 /a /no /a", ""),
    ("an empty path is the root, as for reads", "setwatches 9 , - ,", ""),
    ("a change is heard then", "create /a; setwatches 2 /a /no /a; 2: set /a y", "changed /a"),
    ("what comes is", "setwatches 1 - /no -; 2: create /no", "created /no"),
    ("and a child", "create /a; setwatches 2 - - /a; 2: create /a/b", "children /a"),
    (
        "a child that went with its session was missed",
        "create /a; 2: create:1 /a/e; 2: close; setwatches 4 - - /a",
        "children /a",
    ),
]
"""Each case is (title, script, the events that connection 1 then receives)."""

CHECKING = [
    ("a mode nobody knows", "addwatch /a 2", "-5"),
    ("any path will do, and the reply is a number", f"addwatch nonsense {PERSISTENT}", "0"),
    ("exists without READ sets none", f"create /a x {HIDDEN}; existsw /a; checkwatch /a 3", "-121"),
    ("nor setwatches", f"create /a x {HIDDEN}; setwatches 0 /a /a /a; checkwatch /a 3", "-121"),
    ("a data watch is one", "create /a; getw /a; checkwatch /a 2", "yes"),
    ("and no child watch", "create /a; getw /a; checkwatch /a 1", "-121"),
    ("a child watch is one", "create /a; lsw /a; checkwatch /a 1", "yes"),
    ("none is none", "checkwatch /a 3", "-121"),
    ("another's is none", "create /a; 2: getw /a; checkwatch /a 3", "-121"),
    ("a type nobody knows", "checkwatch /a 6", "-5"),
    ("what is removed is gone", "create /a; getw /a; unwatch /a 2; checkwatch /a 3", "-121"),
    ("what is removed hears nothing", "create /a; getw /a; unwatch /a 3; 2: set /a y; events", ""),
    ("none cannot be removed", "unwatch /a 3", "-121"),
    ("another type stays", "create /a; getw /a; lsw /a; unwatch /a 1; checkwatch /a 2", "yes"),
    ("removing with a type nobody knows", "create /a; getw /a; unwatch /a 0", "-5"),
]

test_a_script_answers = answers(
    *((title, f"{script}; events", told) for title, script, told in EVENTS), *CHECKING
)


def test_events_carry_the_zxid_of_the_change_but_for_those_that_set_watches_catches_up_with():
    """An event that setWatches sends for a missed change has zxid -1, and leaves no watch set."""
    shell = MachineShell()
    shell.run("create /a; getw /a; 2: set /a y")
    assert shell.connection(1).event_zxids == [shell.server.machine.zxid]
    shell = MachineShell()
    shell.run("create /a; create /b; create /c; set /a y; delete /b; create /c/d")
    missed = shell.run("setwatches 4 /a,/b /c /c,/b; events")
    assert missed == "changed /a deleted /b created /c children /c deleted /b"
    assert shell.connection(1).event_zxids == [-1] * 5
    assert shell.server.machine.watches.count == 0


def test_set_watches2_sets_staying_watches_without_catching_up_and_null_lists_are_refused():
    shell = MachineShell()
    shell.run("create /a")
    shell.connection(1).ask(OpCode.SET_WATCHES2, SetWatches2Request(0, (), (), (), ("/a",), ("/",)))
    assert shell.run("events") == ""
    assert shell.run("2: set /a y; 2: create /b; events") == "changed /a created /b"
    with pytest.raises(MarshallingError):
        shell.connection(1).ask(OpCode.SET_WATCHES, SetWatchesRequest(0, None, (), ()))


def test_a_set_watches_that_is_cut_short_sets_nothing():
    shell = MachineShell()
    body = jute.encode(SetWatchesRequest(0, (), ("/a",), ()))
    for size in range(len(body)):
        with pytest.raises(MarshallingError):
            shell.connection(1).ask_bytes(OpCode.SET_WATCHES, body[:size])
    assert shell.server.machine.watches.count == 0


def test_a_short_set_watches_with_more_paths_than_a_slice_is_answered_whole():
    shell = MachineShell()
    paths = ("",) * SLICE_PATHS + ("/a",)
    shell.connection(1).ask(OpCode.SET_WATCHES, SetWatchesRequest(1, paths, (), ()))
    assert shell.run("events") == "deleted /a"
