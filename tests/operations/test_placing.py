"""The PLACE request, which copies a znode from another ensemble with its zxids and versions."""

import attrs
import pytest

from coord.base import jute
from coord.base.wire.numbers import OpCode
from coord.base.wire.records import Acl, Id, StatRecord
from coord.base.wire.requests import PlaceRequest
from coord.core.state.tree import recompute_digest
from tests.operations.server import SETTINGS, error_of
from tests.operations.shell import OPEN, MachineShell

THERE = StatRecord(0x101, 0x105, 1000, 2000, 4, 9, 1, 0, 4, 1, 0x106)
"""The Stat of the znode at the source. It has had 5 children, of which 4 were deleted."""


@pytest.fixture
def shell():
    made = MachineShell()
    made.run("auth digest super:test")
    return made


def place(shell, path, data=b"here", stat=THERE, acl=OPEN):
    placed = PlaceRequest(path, data, acl, jute.encode(stat), creates=5, zxid=0x200)
    shell.connection(1).ask(OpCode.PLACE, placed)


def stat(shell, path):
    fields = ",".join(each.name for each in attrs.fields(StatRecord))
    return StatRecord(*map(int, shell.run(f"stat {path} {fields}").split()))


def test_a_placed_znode_has_the_sources_data_and_stat(shell):
    hers = (Acl(31, Id("digest", "ann:hash")),)
    place(shell, "/a", acl=hers)
    place(shell, "/a/b", None)
    place(shell, "/a", acl=hers)
    assert stat(shell, "/a") == THERE
    assert shell.run("get /a") == "here"
    assert shell.run("get /a/b") == "null"
    assert shell.run("acl /a") == "digest:ann:hash:31"
    place(shell, "/zookeeper-like")  # only /zookeeper is reserved, not names that start so
    assert shell.run("get /zookeeper-like") == "here"


def test_a_place_request_that_changes_an_acl_changes_the_permissions_version(shell):
    place(shell, "/a")
    before = shell.run("get /zookeeper/abilities/")
    place(shell, "/a", acl=(Acl(31, Id("digest", "ann:hash")),))
    assert shell.run("get /zookeeper/abilities/") != before


def test_sequence_numbers_and_zxids_go_on(shell):
    place(shell, "/a")
    assert shell.run("create2:2 /a/n-") == f"/a/n-0000000005 {0x201}"


def test_placing_a_znode_again_updates_it(shell):
    shell.run("getw /a; existsw /a")
    place(shell, "/a")
    later = attrs.evolve(THERE, mzxid=0x300, version=5, num_children=0)
    place(shell, "/a", b"new data", later)
    assert stat(shell, "/a") == attrs.evolve(later, data_length=8)
    assert shell.run("events") == "created /a"


def test_a_placed_ephemeral_znode_ends_with_its_session(shell):
    place(shell, "/a")
    owner = shell.connection(2).session_id
    place(shell, "/a/mine", b"", attrs.evolve(THERE, ephemeral_owner=owner, num_children=0))
    shell.run("2: close")
    assert shell.run("ls /a") == ""


def test_quotas_count_a_placed_znode_and_do_not_refuse_it(shell):
    shell.run("create /a top; create /zookeeper/quota/a")
    shell.run("create /zookeeper/quota/a/zookeeper_limits countHardLimit=1")
    shell.run("create /zookeeper/quota/a/zookeeper_stats")
    place(shell, "/a/b", b"old")
    place(shell, "/a/b", b"newer")
    assert shell.run("get /zookeeper/quota/a/zookeeper_stats") == "count=2,bytes=8"


@pytest.mark.parametrize(
    ("path", "stat", "code"),
    [
        ("/missing/a", THERE, -101),
        ("/zookeeper", THERE, -8),
        ("/zookeeper/quota/a", THERE, -8),
        ("/a//b", THERE, -8),
        ("/a", attrs.evolve(THERE, ephemeral_owner=99), -112),
    ],
)
def test_an_impossible_znode_is_not_placed(shell, path, stat, code):
    assert error_of(place, shell, path, b"", stat) == code


def test_a_znode_keeps_its_kind_and_an_ephemeral_one_gets_no_children(shell):
    shell.run("create /plain; create:1 /mine; container /box")
    owned = attrs.evolve(THERE, ephemeral_owner=shell.connection(1).session_id)
    assert error_of(place, shell, "/plain", b"", owned) == -8
    assert error_of(place, shell, "/mine") == -8
    assert error_of(place, shell, "/box") == -8
    assert error_of(place, shell, "/mine/child") == -108
    place(shell, "/mine", b"changed", owned)
    assert shell.run("get /mine") == "changed"


@pytest.mark.parametrize(("stat", "creates"), [(bytes(67), 0), (bytes(69), 0), (bytes(68), -1)])
def test_a_malformed_stat_or_count_is_refused(shell, stat, creates):
    placed = PlaceRequest("/a", b"", OPEN, stat, creates, zxid=0x200)
    assert error_of(shell.connection(1).ask, OpCode.PLACE, placed) == -8


def test_placing_needs_the_super_user_and_a_format_level_that_knows_it():
    assert error_of(place, MachineShell(), "/a") == -102
    older = MachineShell(attrs.evolve(SETTINGS, format_level=1))
    older.run("auth digest super:test")
    assert error_of(place, older, "/a") == -6


def test_the_counts_and_the_digest_are_right(shell):
    for path in ("/a", "/a/b", "/a/b/c", "/a"):
        place(shell, path)
    machine = shell.server.machine
    assert machine.digest == recompute_digest(machine.store)
    assert shell.run("count /") == "6"
    assert shell.run("count /a") == "2"
    placed = machine.data_bytes
    shell.run("delete /a/b/c; delete /a/b; delete /a")
    assert placed - machine.data_bytes == len("/a/a/b/a/b/c") + 3 * len("here")


@pytest.mark.parametrize("field", ["mzxid", "pzxid"])
def test_the_next_zxid_is_above_all_that_a_placed_stat_shows(shell, field):
    place(shell, "/a", stat=attrs.evolve(THERE, **{field: 0x900}))
    assert shell.run("create2 /b") == f"/b {0x901}"


def test_the_data_of_a_placed_znode_count_in_the_size_of_the_tree(shell):
    machine = shell.server.machine
    place(shell, "/a", b"")
    before = machine.data_bytes
    for data in (b"four", b"1"):
        place(shell, "/a", data)
        assert machine.data_bytes == before + len(data)
