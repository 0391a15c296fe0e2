"""Recognising a lock's contenders, and their client library, from their znode names."""

import pytest

from coord.base.wire.locks.names import sort_names
from coord.base.wire.locks.stored_names import contender
from coord.client._locks.queue.layouts import ELECTIONS, LOCKS, SHARED

HEX = "0" * 32
UUID = "00000000-0000-0000-0000-000000000000"


@pytest.mark.parametrize(
    ("name", "library"),
    [
        (f"{HEX}-{1:016x}-0000000007", "coord"),
        (f"{HEX}-{1:016x}-read-0000000007", "coord"),
        (f"{HEX}__lock__0000000007", "kazoo"),
        (f"_c_{UUID}-lock-0000000007", "Curator"),
        (f"_c_{UUID}-latch-0000000007", "Curator"),
        (f"_c_{HEX}-lock-0000000007", "go-zookeeper"),
        (f"{HEX}-{1:016x}__lock__0000000007", None),  # a twin: a contender's extra znode
        (f"{HEX}-{1:016x}-latch-0000000007", None),
        ("lock-0000000007", ""),  # as in ZooKeeper's manual
        (f"{HEX}-0000000007", None),  # a claim in a work queue
        ("host-1", None),
    ],
)
def test_a_contender_is_recognised_by_its_name_and_no_other_znode_is(name, library):
    found = contender(name.encode())
    assert (found and (found.number, found.library)) == (None if library is None else (7, library))


@pytest.mark.parametrize("layout", [*LOCKS.values(), *SHARED.values(), *ELECTIONS.values()])
def test_a_replica_and_a_client_parse_the_same_contender_from_the_znodes_of_each_layout(layout):
    for kind in layout.prefixes:
        names = [f"{path[1:]}0000000007" for path in layout.paths("", kind, layout.marker(), 1)]
        [stored] = filter(None, (contender(name.encode()) for name in names))
        assert sort_names(names)[0] == [(7, names[0], kind)]
        assert (stored.number, stored.name.decode(), stored.kind) == (7, names[0], kind)
        assert stored.library
