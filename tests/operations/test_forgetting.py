"""The permissions and limits of `coord history forget`."""

import attrs
import pytest

from coord.base.wire.errors import BadArguments, NoAuth, Unimplemented
from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import ForgetRequest
from coord.core.operations.forgetting import KEPT_MS
from coord.core.state.forget_marks import MARKS_MAX, ForgetMarks
from coord.core.state.genesis import FORGET_LEVEL
from coord.core.state.tree import DataTree, recompute_digest
from tests.operations.server import SETTINGS
from tests.operations.shell import MachineShell


def forget(shell, path, connection=1):
    return shell.connection(connection).ask(OpCode.FORGET, ForgetRequest(path, False))


@pytest.mark.parametrize("path", ["/a", "/a/gone/too"])
def test_forget_needs_admin_permission_on_the_znode_or_its_nearest_existing_ancestor(path):
    shell = MachineShell()
    shell.run("login ann; create /a x sasl:ann:16,:15; 3: auth digest super:test")
    with pytest.raises(NoAuth):
        forget(shell, path, 2)
    assert [forget(shell, path, each).refusal for each in (1, 3)] == ["", ""]


def test_forget_is_rejected_with_only_a_read_grant():
    shell = MachineShell()
    shell.run("create /a; user add shop pw r:/a w:/b; auth digest shop:pw; access closed")
    with pytest.raises(NoAuth):
        forget(shell, "/a")
    assert forget(shell, "/b").zxid == shell.server.machine.zxid


@pytest.mark.parametrize("path", ["", "a", "/a/", "/a" * 3000])
def test_forget_rejects_a_malformed_or_overlong_path(path):
    with pytest.raises(BadArguments):
        forget(MachineShell(), path)


def test_forget_is_unimplemented_below_its_format_level():
    shell = MachineShell(attrs.evolve(SETTINGS, format_level=FORGET_LEVEL - 1))
    with pytest.raises(Unimplemented):
        forget(shell, "/a")


def test_only_a_super_user_may_evict_a_forget_mark_younger_than_a_day_from_a_full_table():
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
