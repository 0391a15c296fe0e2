"""A replica that a full volume has stopped waits up to 30 s for free space."""

from math import inf
from pathlib import Path

import pytest
import trio

from coord.core.replica.disk_reserve import MIB
from coord.server.driver.disk.full_volume import await_room
from coord.server.storage import lmdb_environment


@pytest.mark.parametrize(("freed_s", "waited_s"), [(0, 0), (7, 7), (inf, 30)])
async def test_the_wait_ends_when_the_reserve_is_free_or_after_30_s(
    autojump_clock, monkeypatch, tmp_path, freed_s, waited_s
):
    def volume_bytes(_path):
        return 1024 * MIB, (128 if trio.current_time() >= freed_s else 127) * MIB

    monkeypatch.setattr(lmdb_environment, "volume_bytes", volume_bytes)
    lines = []
    has_room = await await_room(tmp_path / "never" / "created", "no room", lines.append)
    assert (has_room, trio.current_time(), len(lines)) == (freed_s < inf, waited_s, 1)
    assert not [*tmp_path.iterdir()]


async def test_free_space_that_cannot_be_written_is_no_room(autojump_clock):
    """A volume can show free space and still refuse writes, as under a quota or without inodes."""
    lines = []
    assert not await await_room(Path("/proc/self"), "no room", lines.append)
    assert lines[0].text.startswith("no room. The volume /proc has")
