"""How restore, rescue, export and history treat reservations (locks with a TTL)."""

from coord.base.wire.reservations import SIGN
from coord.client import blocking
from tests.ensemble.security.teams import SUPER, SUPER_DIGEST
from tests.support.commands import coord_here, start_coord
from tests.support.processes import four_letter_word, wait_for
from tests.support.servers import CoordEnsemble


class RecordingEnsemble(CoordEnsemble):
    def settings(self, replica):
        return {"super_digest": SUPER_DIGEST, "history": True}


def said(*words):
    done = coord_here(*map(str, words))
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def test_restore_and_rescue_keep_reservations_and_export_omits_them(tmp_path):
    backup = tmp_path / "backup"
    new = CoordEnsemble(tmp_path / "new", 1)
    with CoordEnsemble(tmp_path / "old", 1) as old, blocking.connect(old.hosts) as zk:
        zk.reserve("/job", 5400)
        assert four_letter_word(old.address(1), "dump").count(f"/job/{SIGN}") == 5
        said("backup", "--hosts", old.hosts, backup)
    said("backup", "check", "--rehearse", backup)
    exported = said("export", backup, tmp_path / "zoo", "--accept-loss")
    assert "reservations, so they are left out (1 in" in exported
    assert SIGN.encode() not in next(tmp_path.glob("zoo/*/snapshot.*")).read_bytes()
    assert "Later ones are forgotten" in said("restore", backup, tmp_path / "new/1/coord.toml")
    rescued = said("rescue", "--yes", tmp_path / "new/1/data")
    assert ("Later ones are forgotten" in rescued, " 0 ephemeral" in rescued) == (True, True)
    with new:
        assert "(reservation, 1h" in said("locks", "--hosts", new.hosts)
        said("unlock", "--hosts", new.hosts, "--yes", "/job")
        said("lock", "--hosts", new.hosts, "/job", "--", "true")


def test_the_replicas_and_the_backups_history_both_show_that_a_reservation_expired(
    tmp_path, monkeypatch
):
    kept = tmp_path / "kept"

    def endings(*source):
        told = coord_here("history", "/job", "--recursive", *source).stdout
        return [line for line in told.splitlines() if "time to live was over" in line]

    with RecordingEnsemble(tmp_path / "run", 1) as ensemble:
        variables = {"COORD_AUTH": SUPER, "COORD_HOSTS": ensemble.hosts}
        for name, text in variables.items():
            monkeypatch.setenv(name, text)
        with start_coord("backup", "--follow", str(kept), **variables) as follower:
            wait_for(lambda: [*kept.glob("*.backup")], "it follows")
            with blocking.connect() as zk:
                zk.reserve("/job", 1)
            replayed = wait_for(lambda: endings("--from", str(kept)), "the backup has the end")
            follower.kill()
        assert wait_for(endings, "the replica has the end") == replayed
    assert (len(replayed), "session" in "".join(replayed)) == (5, False)
