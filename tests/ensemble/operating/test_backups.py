"""Backups of a real ensemble under writes, and new ensembles restored from them."""

import shutil
import sys
from contextlib import ExitStack
from functools import partial

import pytest

from coord.core.state.record import data_of
from coord.server.storage.storage import Storage
from tests.ensemble.operating.paired_writes import pairs
from tests.ensemble.support.changing_ensemble import SUPER
from tests.ensemble.support.migrating_clients import GuardedEnsemble
from tests.ensemble.upgrade import RELEASES
from tests.support.commands import ENVIRONMENT, coord_here, start_coord
from tests.support.probe import Probe
from tests.support.processes import ServerProcess, wait_for
from tests.support.servers import PATIENT_MS, CoordEnsemble, kazoo

WHOLE = "voters 1, 2 and 3, majority: the ensemble tolerates one more failure"


def test_a_backup_under_load_is_consistent_and_founds_an_ensemble(coord, tmp_path):
    file = str(tmp_path / "backup")
    with pairs(coord.hosts) as acknowledged:
        before = acknowledged[-1]
        taken = coord_here("backup", file, "--hosts", coord.hosts_of(coord.followers()))
        after = acknowledged[-1]
    assert taken.returncode == 0, taken.stderr
    assert coord_here("backup", "check", file).returncode == 0
    # A restored replica waits two election timeouts for other replicas, so keep those short.
    new = CoordEnsemble(tmp_path / "new", 3, tick_ms=PATIENT_MS, ttl=True)
    restored = coord_here("restore", file, str(tmp_path / "new" / "1" / "coord.toml"))
    assert restored.returncode == 0, restored.stderr
    with new, Probe(new.address(1)) as probe:
        again = coord_here("restore", file, str(tmp_path / "new" / "2" / "coord.toml"))
        assert again.returncode == 1
        assert "replica 1 at" in again.stderr
        one, two = (probe.get(f"/pair/{name}")[0] for name in ("one", "two"))
        assert before <= int(one) == int(two) <= after + 1
        assert sorted(probe.children("/pair")[0]) == ["one", "two"]
        listing = ("member", "list", "--hosts", new.hosts)
        wait_for(lambda: WHOLE in coord_here(*listing).stdout, "all replicas vote")
        assert coord_here("shell", "--hosts", new.hosts, "--", "create", "-t", "9s", "/t").stdout


def value_at(folder, config, zxid):
    """Restore the folder of `coord backup --follow` up to `zxid`, and return the number in /a.

    Return None if the backup does not reach that zxid yet.
    """
    data = config.parent / "data"
    shutil.rmtree(data, ignore_errors=True)
    done = coord_here("restore", str(folder), str(config), "--zxid", hex(zxid))
    if done.returncode:
        assert "lacks the writes between" in done.stderr
        return None
    storage = Storage.open(data, 1)
    found = storage.tree.get(b"/a")
    storage.close()
    assert found is not None
    return int(data_of(found))


def test_every_write_can_be_restored_although_the_backups_follower_is_killed(tmp_path, monkeypatch):
    monkeypatch.setitem(ENVIRONMENT, "COORD_AUTH", f"digest:{SUPER}")
    folder, config = tmp_path / "kept", tmp_path / "new" / "1" / "coord.toml"
    CoordEnsemble(tmp_path / "new", 1)
    with GuardedEnsemble(tmp_path / "old", 1) as old, kazoo(old.hosts) as client:
        client.create("/a", b"0")
        zxids = []
        for _ in range(2):
            options = ("--hosts", old.hosts, "--hook", f"cp -r {folder} {tmp_path / 'elsewhere'}")
            with start_coord("backup", "--follow", str(folder), *options) as follower:
                wait_for(lambda: list(folder.glob("*.backup")), "it follows")
                zxids += [client.set("/a", b"%d" % value).mzxid for value in range(100)]
                wait_for(partial(value_at, folder, config, zxids[-1]), "it has all")
                wait_for(lambda: list(tmp_path.glob("elsewhere/*.backup")), "the hook has run")
                follower.kill()
            zxids += [client.set("/a", b"%d" % value).mzxid for value in range(100)]
    assert [value_at(folder, config, zxids[at]) for at in (50, 150, 250)] == [50, 50, 50]


@pytest.mark.parametrize("older", ["nobody", "follower", "replica"])
def test_a_failing_hook_shows_in_the_metrics_and_disturbs_no_earlier_release(
    tmp_path, unpacked, older
):
    ensemble, folder = GuardedEnsemble(tmp_path / "served", 1), tmp_path / "kept"
    words = ("backup", "--follow", str(folder), "--hook", "false", "--hosts", ensemble.hosts)
    variables = ENVIRONMENT | {"COORD_AUTH": f"digest:{SUPER}"}
    follower = ServerProcess([sys.executable, "-m", "coord", *words], tmp_path / "log", variables)
    if process := {"follower": follower, "replica": ensemble.processes[1]}.get(older):
        process.environment = {**process.environment, "PYTHONPATH": str(unpacked(RELEASES[-1]))}

    def uncopied():
        return ensemble.metrics(1).get("zk_coord_backup_uncopied_seconds")

    with ensemble, kazoo(ensemble.hosts) as client, ExitStack() as stack:
        stack.callback(follower.kill)
        follower.start()
        wait_for(lambda: "the hook ended with status 1" in follower.output, "the hook fails")
        client.create("/a", b"written after the failure")
        wait_for(
            lambda: any(b"after the failure" in log.read_bytes() for log in folder.glob("*.log")),
            "the backup has the write",
        )
        if older == "nobody":
            wait_for(lambda: int(uncopied()) > 0, "the replica reports the hook")
