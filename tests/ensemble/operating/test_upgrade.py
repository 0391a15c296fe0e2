"""A rolling upgrade from each release, under load."""

import sys

import pytest

from tests.ensemble.upgrade import MANY, RELEASES, OldEnsemble, has, unpack, upgraded
from tests.support import frames as f
from tests.support.commands import coord_here, run
from tests.support.probe import Probe
from tests.support.processes import wait_for
from tests.support.servers import CoordEnsemble


@pytest.mark.parametrize("release", RELEASES)
def test_an_ensemble_of_an_earlier_release_is_upgraded_under_load(tmp_path, release):
    if not has(release):
        pytest.skip(f"this clone has no history: {release} is not in it")
    assert upgraded(unpack(release, tmp_path / "release"), tmp_path) > 0


def test_a_folder_and_a_backup_of_a1749474_in_the_middle_of_a_sweep_open_whole(tmp_path):
    if not has("a1749474"):
        pytest.skip("this clone has no history: a1749474 is not in it")
    release, backup = unpack("a1749474", tmp_path / "release"), str(tmp_path / "backup")
    steps = release / "coord" / "replica" / "long_steps.py"
    steps.write_text(steps.read_text() + "\nSWEPT_AT_ONCE = 0\n")  # it stays in the middle

    def is_whole(ensemble: CoordEnsemble) -> bool:
        with Probe(ensemble.address(1)) as probe:
            names, stat = probe.children("/a")
            return (names, stat.cversion, probe.get("/a")[0]) == ([], 2 * MANY, b"kept")

    with OldEnsemble(tmp_path / "old", release) as old:
        with Probe(old.address(1)) as other:
            owner = Probe(old.address(1))
            owner.create("/a", b"kept")
            creates = [(f.CREATE, f.create_body(f"/a/{n}", b"", f.EPHEMERAL)) for n in range(MANY)]
            owner.call(f.MULTI, f.multi_body(creates)).reader()
            owner.send(f.CLOSE_SESSION)
            wait_for(lambda: 0 < other.stat("/a").children < MANY, "a part is deleted")
            owner.drop()
        command = (sys.executable, "-m", "coord", "backup", backup, "--hosts", old.hosts)
        taken = run(*command, folder=release, PYTHONPATH=str(release))
        assert taken.returncode == 0, taken.stderr
        for replica in sorted(old.ids, key=old.leader().__eq__):
            old.upgrade(replica)
        assert is_whole(old)
        old.agree()
    new = CoordEnsemble(tmp_path / "new", 1)
    restored = coord_here("restore", backup, str(tmp_path / "new" / "1" / "coord.toml"))
    assert restored.returncode == 0, restored.stderr
    with new:
        assert is_whole(new)
