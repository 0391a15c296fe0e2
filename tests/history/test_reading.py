"""Reading the history of a znode from the folder of `coord backup --follow`."""

import gzip
import json

import pytest

from coord.server.backups.followed_backup import FollowedBackupError
from coord.server.backups.followed_files import FollowedFiles
from coord.server.backups.replay import WantedState
from coord.server.history.audit_log import with_audit
from coord.server.history.changes import Author, Gap
from coord.server.history.reading import FolderReader, NoSuchVersion, read_history
from tests.history.folders import QUOTA, night
from tests.operations.server import TIME_MS

pytestmark = pytest.mark.short

__all__ = ["night"]

FIRST = "found in a backup 0 0"


BYTES_QUOTA = QUOTA.replace("countHardLimit=2", "byteHardLimit={}")
CASES = {
    "a write that failed is no version": (
        "set /app a 7; set /app b 0; create /app c; setacl /app :3 7; setacl /app :1; set /app d;"
        " setacl /app :31; delete /app 7",
        "/app",
        [FIRST, "set 1 b", "ACL set 1 b"],
    ),
    "versions begin anew": (
        "set /app a; delete /app; create /app b; set /app c",
        "/app",
        [FIRST, "set 1 a", "deleted", "created 0 b", "set 1 c"],
    ),
    "a child keeps it from being deleted": ("create /app/x; delete /app", "/app", [FIRST]),
    "a multi depends on other znodes": (
        "create /l; set /l x; multi check /l 0 + set /app a; multi check /l 1 + set /app b",
        "/app",
        [FIRST, "set 1 b"],
    ),
    "each part of a multi is a version": (
        "multi set /app a + check /app 1 + set /app b + delete /app + create /app c + set /app d",
        "/app",
        [FIRST, "set 1 a", "set 2 b", "deleted", "created 0 c", "set 1 d"],
    ),
    "a sequence number counts the siblings": (
        "create /app/x; create:2 /app/n- a; create:2 /app/n- b",
        "/app/n-0000000002",
        ["created 0 b"],
    ),
    "a sequential create in a multi finds its name taken": (
        "create /q; create /q/n0000000001; multi create:2 /q/n + set /app a",
        "/app",
        [FIRST],
    ),
    "sessions end": (
        "2: create:1 /e a; 2: close; 3: create:1 /e b; 3: expire 1",
        "/e",
        [
            *("created 0 a", "deleted: its session was closed"),
            *("created 0 b", "deleted: its session expired"),
        ],
    ),
    "an overtaken connection writes no more": ("takeover; set /app a", "/app", [FIRST]),
    "time is over": (
        "ttl:5 /t 10 a; wait 11; reap; container /t b; create /t/x; reap; delete /t/x; reap",
        "/t",
        [
            *("created 0 a", "deleted: its time to live was over"),
            *("created 0 b", "deleted: the container was empty"),
        ],
    ),
    "a hard quota counts the siblings": (
        f"{QUOTA}; create /app/x; create /app/c a; delete /app/x; create /app/c b",
        "/app/c",
        ["created 0 b"],
    ),
}


@pytest.mark.parametrize(("script", "path", "told"), CASES.values(), ids=CASES)
def test_the_history_lists_each_change_of_a_znode(night, script, path, told):
    night.run(script)
    assert night.told(path) == told


@pytest.mark.parametrize(
    ("before", "script", "path", "told"),
    [
        (f"{QUOTA}; create /app/x", "create /app/c a", "/app/c", []),
        (QUOTA, "create /app/x; create /app/c a", "/app/c", []),
        (
            f"{BYTES_QUOTA.format(5)}; create /app/x",
            "set /app/x 1234; set /app ab",
            "/app",
            [FIRST],
        ),
        (
            f"create /app/x ab; {BYTES_QUOTA.format(0)}",
            "delete /app/x; set /app null",
            "/app",
            [FIRST, "set 1 "],
        ),
        (
            "create /p; create /q",
            "multi create /p/a + create /q/b; multi check /q/b 0 + set /app a",
            "/app",
            [FIRST, "set 1 a"],
        ),
        (
            "create /q; create /q/a; create /q/a/b",
            "delete /q/a/b; multi delete /q/a + delete /q + set /app a",
            "/app",
            [FIRST, "set 1 a"],
        ),
    ],
)
def test_the_history_begins_with_the_state_of_the_backup(night, before, script, path, told):
    night.run(before)
    night.back_up()
    night.writer.keep(1)
    night.run(script)
    assert night.told(path) == told


def test_the_history_names_the_writer_and_shows_no_hash(night, tmp_path):
    night.run("auth digest ann:secret; set /app a; 2: login bob; 2: setacl /app digest:bob:HASH:3")
    _, by_ann, by_bob = night.changes("/app")
    assert by_ann.author == Author(1, ("digest:ann",), "127.0.0.1")
    assert by_bob.after.shown_acl == ["digest:bob:rw"]
    assert "HASH" not in repr(by_bob)
    told = {"zxid": hex(by_ann.zxid), "session": "0x1", "users": ["x509:a"], "address": "h:7"}
    lines = [{"audit": told}, {"audit": told | {"session": "0x9", "address": "other"}}]
    log = tmp_path / "coord.log.gz"
    text = "".join(f"Jan 1 host coord: {json.dumps(each)}\n" for each in lines) + '{"audit": {"z'
    damaged = b'\xff\n{"audit": {"z\nno "audit" line\n{"audit": {}}\n{"audit": 1}\n'
    # Truncated, as while log rotation still writes it.
    log.write_bytes(gzip.compress(damaged + text.encode())[:-8])
    audited = with_audit(read_history(night.folder, "/app"), [log]).events
    assert [each.author for each in audited[-2:]] == [Author(1, ("x509:a",), "h:7"), by_bob.author]


def test_later_backups_are_skipped_and_a_gap_is_reported(night):
    night.run("wait 1000; set /app a; create /app/gone")
    night.back_up()
    night.run("wait 1000; set /app b")
    night.replica.run("wait 1000; set /app c; set /app d; delete /app/gone; wait 1000")
    night.back_up()
    night.writer.go_on_after_newest()
    night.run("set /app e")
    assert night.told("/app") == [FIRST, "set 1 a", "set 2 b", "found in a backup 4 d", "set 5 e"]
    assert night.told("/app/gone") == ["created 0 x", "missing in a backup"]
    gaps = [each for each in read_history(night.folder, "/app").events if isinstance(each, Gap)]
    assert gaps == [
        Gap(None, TIME_MS, "the folder begins with this backup"),
        Gap(
            TIME_MS + 2000,
            TIME_MS + 4000,
            "`coord backup --follow` or the recording replica was stopped or cut off",
        ),
    ]
    within = WantedState(time_ms=TIME_MS + 2500)
    assert read_history(night.folder, "/app", since=within, until=within).events == gaps[1:]
    assert night.told("/zookeeper") == ["found in a backup 0 "], "it has not changed in the gap"


def test_damage_is_a_gap_and_an_unfinished_write_is_none(night):
    night.run("set /app aaaa; set /app bbbb; set /app cccc")
    log = max(night.folder.glob("*.log"))
    whole = log.read_bytes()
    log.write_bytes(whole[:-3])
    assert read_history(night.folder, "/app").events[-1].after.data == b"bbbb"
    log.write_bytes(whole.replace(b"bbbb", b"BBBB"))
    *_, last, gap = read_history(night.folder, "/app").events
    assert (last.after.data, gap.until_ms) == (b"aaaa", None)
    assert "is damaged at byte" in gap.reason


def test_a_damaged_backup_is_passed_over(night):
    night.run("set /app a")
    night.back_up()
    night.run("set /app b")
    first, second = sorted(night.folder.glob("*.backup"))
    first.write_bytes(first.read_bytes()[:-9])
    assert night.told("/app") == ["found in a backup 1 a", "set 2 b"]
    assert first.name in read_history(night.folder, "/app").events[0].reason
    second.unlink()
    with pytest.raises(FollowedBackupError):
        night.told("/app")


def test_both_bounds_are_included(night):
    for value in "abcd":
        night.run(f"wait 1000; set /app {value}")
        night.back_up()
    _, _, b, c, _ = night.changes("/app")
    for since, until in (
        (WantedState(time_ms=b.time_ms), WantedState(time_ms=c.time_ms)),
        (WantedState(b.zxid), WantedState(c.zxid)),
    ):
        assert night.changes("/app", since=since, until=until) == [b, c]
        assert read_history(night.folder, "/app", until=until).latest.data == b"d"


def test_a_version_of_a_recreated_znode_is_named_by_its_zxid(night):
    night.run("set /app a; set /app b; delete /app; create /app c; set /app d")
    history = read_history(night.folder, "/app")
    assert history.version(2).data == b"b"
    assert history.version(zxid=night.changes("/app")[1].zxid).data == b"a"
    for number, why in ((1, "more than once"), (3, "no version 3")):
        with pytest.raises(NoSuchVersion, match=why):
            history.version(number)


def test_a_version_is_the_znodes_own_and_may_precede_the_period(night):
    night.run("wait 9; set /app a; create /app/child; set /app/child b")
    since = WantedState(time_ms=TIME_MS + 9)
    history = read_history(night.folder, "/app", is_recursive=True, since=since)
    assert [history.version(number).data for number in (0, 1)] == [b"0", b"a"]


def test_an_invalid_path_is_refused(night):
    with pytest.raises(ValueError, match="'app' is not a valid znode path"):
        read_history(night.folder, "app")


def test_a_backup_that_the_follower_removes_meanwhile_is_a_gap(night):
    night.run("set /app a")
    night.back_up()
    reader = FolderReader(FollowedFiles(night.folder), b"/app", print, is_recursive=False)
    min(night.folder.glob("*.backup")).unlink()
    gap, found = reader.events(WantedState())
    assert ("has removed the file meanwhile" in gap.reason, found.after.data) == (True, b"a")


def test_a_pass_that_is_given_up_early_loses_no_change(night, monkeypatch):
    monkeypatch.setattr("coord.server.history.reading._PROGRESS_EVERY", 1)
    night.run(f"create /b {'x' * 3000}; multi create:2 /n- + set /app a; set /app b")
    progress = []
    told = night.told("/app", advance=lambda *done: progress.append(done))
    assert told == [FIRST, "set 1 a", "set 2 b"]
    assert progress[-1] == (3, 3)  # KiB


@pytest.mark.parametrize("path", ["/app", "/app.coord-readers"])
def test_the_history_of_a_backup_does_not_show_a_forgotten_value(night, path):
    night.run(
        "set /app secret; create /app.coord-readers; create:1 /app.coord-readers/r secret;"
        " set /app harmless; forget /app; set /app new; set /app.coord-readers/r new"
    )
    changes = night.changes(path, is_recursive=True)
    values = {side.data for each in changes for side in (each.before, each.after) if side}
    assert (b"secret" in values, b"new" in values) == (False, True)
