"""Bits flip in the files of real replicas; `python -m tests.ensemble.flips` flips a thousand."""

import shutil
from functools import partial
from pathlib import Path

from coord.server.storage.write_ahead import AHEAD, PAGE_BYTES
from tests.ensemble.flips import Flipping, play
from tests.support.probe import Probe
from tests.support.processes import wait_for
from tests.support.servers import PATIENT_MS, CoordEnsemble


def test_acknowledged_writes_survive_flipped_bits(tmp_path):
    """The two aimed rounds make three flips, so one random round follows them."""
    outcomes = play(tmp_path, 4, 2).outcomes
    assert outcomes.keys() >= {"tree fetched anew", "entries mended"}
    assert outcomes.total() == 3


def frame_starts(data):
    """Return the offsets of the current frames in the bytes of a write-ahead file.

    A frame is current, and not left from an earlier pass through the file, if its header has the
    same secret and transaction number as the first frame's.
    """
    pages = range(0, len(data), PAGE_BYTES)
    return [at for at in pages if data[at + 8 : at + 24] == data[8:24]]


def flip_in_frame(frame, folder):
    file = folder / "log" / AHEAD
    data = bytearray(file.read_bytes())
    starts = frame_starts(data)
    data[starts[frame] + 45] ^= 4
    file.write_bytes(data)
    return file, f"frame {frame} of {len(starts)}"


def test_only_a_flipped_bit_in_the_last_frame_ends_a_replica(tmp_path):
    with CoordEnsemble(tmp_path, tick_ms=PATIENT_MS) as ensemble:
        flipping = Flipping(ensemble, 1)
        flipping.prepare()
        for frame in (0, -2, -1):
            wait_for(partial(all_write_ahead, flipping), "frames at all replicas")
            flipping.round(partial(flip_in_frame, frame))
            assert flipping.outcomes["ended with one line"] == (frame == -1)
        assert "nothing read there (log)" not in flipping.outcomes


def all_write_ahead(flipping):
    """Make writes; return whether all three replicas appended to their write-ahead files.

    Each file must also have fewer than 200 current frames, so that there is room for more.
    """
    files = [*flipping.ensemble.folder.glob(f"?/data/log/{AHEAD}")]
    before = [file.read_bytes() for file in files]
    flipping.write()
    after = [data for data in map(Path.read_bytes, files) if data not in before]
    return sum(len(frame_starts(data)) < 200 for data in after) == 3


def test_a_replica_with_an_older_copy_of_its_disk_ends(tmp_path):
    with CoordEnsemble(tmp_path) as ensemble:
        leader = ensemble.leader()
        changed = ensemble.followers()[0]
        data, copy = tmp_path / str(changed) / "data", tmp_path / "copy"
        ensemble.kill(changed)
        shutil.copytree(data, copy)
        ensemble.restart(changed)
        with Probe(ensemble.address(changed)) as probe:
            probe.create("/before", b"it was lost")
        ensemble.kill(changed)
        shutil.rmtree(data)
        shutil.copytree(copy, data)
        ensemble.restart(changed, wait=False)
        process = ensemble.processes[changed]
        wait_for(lambda: not process.running, "the end of the older copy")
        assert process.status == 1
        assert "older copy of this replica's" in process.output.splitlines()[-1]
        line = "comes with an older copy"
        wait_for(lambda: line in ensemble.processes[leader].output, line)
