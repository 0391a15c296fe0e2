"""Who may set a mark of `coord history forget`, and how many there can be."""

import attrs
import pytest

from coord.operations.forgetting import KEPT_MS
from coord.state.forget_marks import MARKS_MAX, ForgetMarks
from coord.state.genesis import FORGET_LEVEL
from coord.state.tree import DataTree, recompute_digest
from coord.wire.errors import BadArguments, NoAuth, Unimplemented
from coord.wire.numbers import OpCode
from coord.wire.requests import ForgetRequest
from tests.operations.server import SETTINGS
from tests.operations.shell import MachineShell


def forget(shell, path, connection=1):
    return shell.connection(connection).ask(OpCode.FORGET, ForgetRequest(path, False))


@pytest.mark.parametrize("path", ["/a", "/a/gone/too"])
def test_it_needs_admin_on_the_znode_or_on_its_nearest_ancestor(path):
    shell = MachineShell()
    shell.run("login ann; create /a x sasl:ann:16,:15; 3: auth digest super:test")
    with pytest.raises(NoAuth):
        forget(shell, path, 2)
    assert [forget(shell, path, each).refusal for each in (1, 3)] == ["", ""]


def test_a_grant_to_read_is_not_enough():
    shell = MachineShell()
    shell.run("create /a; user add shop pw r:/a w:/b; auth digest shop:pw; access closed")
    with pytest.raises(NoAuth):
        forget(shell, "/a")
    assert forget(shell, "/b").zxid == shell.server.machine.zxid


@pytest.mark.parametrize("path", ["", "a", "/a/", "/a" * 3000])
def test_a_bad_path_is_refused(path):
    with pytest.raises(BadArguments):
        forget(MachineShell(), path)


def test_it_waits_until_all_members_know_it():
    shell = MachineShell(attrs.evolve(SETTINGS, format_level=FORGET_LEVEL - 1))
    with pytest.raises(Unimplemented):
        forget(shell, "/a")


def test_the_oldest_marks_become_one_on_everything_but_not_within_a_day():
    shell = MachineShell()
    machine = shell.server.machine
    zxids = [forget(shell, f"/a{number}").zxid for number in range(MARKS_MAX)]
    assert "within a day" in forget(shell, "/b").refusal
    shell.run("3: auth digest super:test")
    assert not forget(shell, "/b", 3).refusal
    shell.run(f"wait {KEPT_MS}")
    assert not forget(shell, "/b").refusal
    marks = ForgetMarks(DataTree(machine.store)).all
    assert (marks, len(marks)) == (machine.forget_marks.all, MARKS_MAX)
    assert marks[0].covers(zxids[2], b"/zookeeper", machine.store.get(b"/zookeeper"))
    assert machine.digest == recompute_digest(machine.store)
