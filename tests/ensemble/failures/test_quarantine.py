"""A replica whose data a peer has found outdated refuses to serve, also after a restart.

This *quarantine* must last even while that peer is down, because Kubernetes restarts an exited
replica at any time.
"""

import re
import shutil

from coord.server.storage.quarantine import LIFT
from tests.support.commands import coord_here
from tests.support.probe import Probe
from tests.support.processes import wait_for
from tests.support.servers import PATIENT_MS, CoordEnsemble


def last_words(ensemble, *replicas):
    """Start replicas that must exit with 1, and return the last line of each."""
    for replica in replicas:
        ensemble.restart(replica, wait=False)
    ended = [ensemble.processes[replica] for replica in replicas]
    wait_for(
        lambda: any(map(ensemble.serves, replicas)) or not any(each.running for each in ended),
        "the replicas exit or serve",
    )
    assert not any(each.running for each in ended), "a refused folder serves"
    assert {each.status for each in ended} == {1}
    return [each.output.splitlines()[-1].partition("coord: ")[2] for each in ended]


def test_an_older_copy_does_not_outvote_an_acknowledged_write(tmp_path):
    with CoordEnsemble(tmp_path) as ensemble:
        leader, (copied, behind) = ensemble.leader(), ensemble.followers()
        data = tmp_path / str(copied) / "data"
        for replica in (copied, behind):  # their disks must show that the ensemble is founded
            with Probe(ensemble.address(replica)) as probe:
                probe.create(f"/through-{replica}", b"")
        ensemble.agree()
        ensemble.kill(copied)
        shutil.copytree(data, tmp_path / "older")
        ensemble.restart(copied)
        ensemble.kill(behind)
        with Probe(ensemble.address(copied)) as probe:
            probe.create("/acknowledged", b"kept")
        ensemble.kill(copied)
        data.rename(tmp_path / "newest")
        (tmp_path / "older").rename(data)
        [first] = last_words(ensemble, copied)
        assert "older copy of this replica's" in first
        assert LIFT not in first

        ensemble.kill(leader)
        ensemble.restart(behind, wait=False)
        assert last_words(ensemble, copied) == [first]

        shutil.copytree(tmp_path / "newest", data, dirs_exist_ok=True)
        ensemble.restart(copied)
        with Probe(ensemble.address(copied)) as probe:
            assert probe.get("/acknowledged")[0] == b"kept"


def test_a_replaced_ensemble_does_not_serve_while_its_successor_is_away(tmp_path):
    backup = str(tmp_path / "backup")
    # A restored replica looks for the others for two election timeouts, so those are short.
    with CoordEnsemble(tmp_path, tick_ms=PATIENT_MS) as ensemble:
        assert coord_here("backup", backup, "--hosts", ensemble.hosts).returncode == 0
        ensemble.stop()
        shutil.rmtree(tmp_path / "2/data")
        assert coord_here("restore", backup, str(tmp_path / "2/coord.toml")).returncode == 0
        ensemble.restart(2)
        # Replica 2 connects to one of them, and the other connects to replica 2.
        first = last_words(ensemble, 1, 3)
        witness = r"on \d{4}-\S+Z, replica 2 at \S+ served an ensemble that was founded later"
        keys = {re.search(rf"{witness}.* {LIFT}=(\S+)", line)[1] for line in first}
        assert len(keys) == 1

        ensemble.kill(2)
        assert last_words(ensemble, 1, 3) == first
