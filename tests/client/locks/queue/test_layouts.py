"""The names and data of contenders' znodes, in coord's layout and in those of other libraries."""

from uuid import UUID

import pytest

from coord.base.wire.locks.names import Contender, contender_named, sort_names
from coord.client._base.znodes import new_marker
from coord.client._locks.queue.layouts import ELECTIONS, LOCKS, SHARED
from tests.client.locks.holds import CONTENDING


@pytest.mark.parametrize("table", [LOCKS, SHARED, ELECTIONS])
def test_each_contenders_name_is_parsed_by_its_layout(table):
    for layout in table.values():
        for kind in layout.prefixes:
            # ZooKeeper's servers with ids above 127 give sessions with negative ids.
            for session, number in ((1, 0), (-5, 12), (7, -2_147_483_648)):
                name = layout.paths("", kind, layout.marker(), session)[0][1:] + f"{number:010d}"
                assert layout.contenders([name]) == [Contender(number, name, kind)]
                assert sort_names([name])[0] == [contender_named(name, kind)]
        assert layout.contenders(["something-else"]) == []


def test_a_marker_is_a_uuid_of_version_4():
    for marker in (new_marker(dashes=True) for _ in range(50)):
        assert str(UUID(marker, version=4)) == marker


@pytest.mark.parametrize("hold", CONTENDING.values(), ids=CONTENDING)
async def test_a_contender_has_its_data_and_its_layout(fake, zk, hold):
    async with hold(zk, data=b"me", layout="curator"):
        found = {
            (path.rpartition("/")[2][:3], it.data) for path, it in fake.tree.items() if it.owner
        }
    assert found == {("_c_", b"me")}
