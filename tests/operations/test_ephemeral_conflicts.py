"""Writes that touch the ephemeral znodes of an ended session before all of them are deleted."""

import attrs
import pytest

from coord.core.state.tree import DataTree
from coord.core.state.undeleted_ephemerals import PARENTS_MAX
from tests.operations.server import SETTINGS, TIME_MS, configuration
from tests.operations.slicing import LIMITS, QUOTA, SMALL, STATS, SlicingShell
from tests.state.trees import check


def partly_swept(parents: int, settings=SETTINGS) -> SlicingShell:
    """Return a shell in which session 1 has ended, but its ephemeral znodes are only partly gone.

    The session still owns /a/9, and /a has a quota. The session has also created one ephemeral
    znode below each of `parents` further znodes.
    """
    shell = SlicingShell(SMALL, settings)
    shell.entry(["create /wide", *(f"create /wide/{n}" for n in range(parents))])
    shell.entry(f"create:1 /wide/{n}/e" for n in range(parents))
    shell.entry(["create /a", *(f"create:1 /a/{n}" for n in range(25)), "create /a/sub"])
    shell.run("create /b; 2: create:1 /b/e")
    shell.run(f"create {QUOTA}; create {LIMITS} countHardLimit=27; create {STATS}")
    shell.run("create /other; create /other/child; create /zookeeper/quota/other")
    shell.run("create /zookeeper/quota/other/zookeeper_limits countHardLimit=9")
    shell.count()
    shell.machine.configure(configuration(), TIME_MS)
    shell.entry(["create /s", *(f"create:1 /s/{n:010}" for n in range(1, 9)), "close"])
    shell.sweep(1)
    shell.restart()
    assert shell.machine.partly_deleted
    return shell


SHAPES = pytest.mark.parametrize(
    "shape",
    [(0,), (2 * PARENTS_MAX,), (2 * PARENTS_MAX, attrs.evolve(SETTINGS, format_level=8))],
    ids=["few parents", "many parents", "many parents, listed by level 8"],
)


@SHAPES
@pytest.mark.parametrize(
    "write",
    [
        "create /a/9",
        "create /a/9/child",
        "create /a/sub/within-the-quota",
        "create:2 /s/",
        "set /a/9 x",
        "set /a x",
        "setacl /a/9 :31",
        "setacl /a :31",
        "delete /a/9",
        "delete /s",
        "multi check /a/9 0",
        "multi create /new + create:1 /a/9 + delete /s",
    ],
)
def test_a_write_in_the_middle_of_a_sweep_ends_as_one_behind_it(write, shape):
    early, late = partly_swept(*shape), partly_swept(*shape)
    while late.machine.ending:
        late.sweep(1)
    look = "2: stat /a num_children,cversion"
    assert early.run(f"2: {write}") == late.run(f"2: {write}")
    early.sweep(1)
    assert early.run(look) == late.run(look)
    assert early.machine.ephemeral_count == late.machine.ephemeral_count
    check(DataTree(early.store))


@SHAPES
def test_a_write_that_touches_nothing_of_an_ended_session_deletes_none_of_its_znodes(shape):
    shell = partly_swept(*shape)
    left = shell.machine.ephemeral_count
    shell.run("2: set /other x; 2: create:2 /other/n; 2: delete /other/child; 2: create /s/name")
    assert shell.run("2: multi check /a 0 + set /b/e x") == "yes | 1"
    assert shell.machine.ephemeral_count == left
