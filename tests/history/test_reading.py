"""The history of a znode, as the folder of a follower tells it."""

import gzip
import json

import attrs
import pytest

from coord import jute
from coord.backups.followed_backup import ArchiveError
from coord.backups.followed_files import ArchiveFiles
from coord.backups.replay import WantedState
from coord.consensus.configuration import Configuration
from coord.history.audit_log import with_audit
from coord.history.changes import Author, Gap
from coord.history.reading import FolderReader, NoSuchVersion, read_history
from coord.history.scope import ReplayScope
from coord.operations import batch
from coord.operations.context import SILENCE
from coord.operations.machine import StateMachine
from coord.operations.sessions import CountedRequest, Internal, SweepRequest
from coord.operations.slices import BUDGET, Budget
from coord.state.permissions import digest_id
from coord.wire.numbers import OpCode
from coord.wire.requests import SetDataRequest
from tests.history.folders import FollowedNight
from tests.operations.server import TIME_MS, configuration
from tests.storage import survivors

FIRST = "found in a backup 0 0"


@pytest.fixture
def night(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    made = FollowedNight(tmp_path)
    yield made
    made.close()


QUOTA = (
    "create /zookeeper/quota/app; create /zookeeper/quota/app/zookeeper_limits countHardLimit=2;"
    " create /zookeeper/quota/app/zookeeper_stats count=0,bytes=0"
)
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
def test_it_tells_what_happened(night, script, path, told):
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
def test_what_the_backup_has_counts(night, before, script, path, told):
    night.run(before)
    night.back_up()
    night.archive.keep(1)
    night.run(script)
    assert night.told(path) == told


@pytest.mark.parametrize("is_in_backup", [False, True])
def test_a_large_session_ends_in_slices(night, is_in_backup):
    server, names = night.replica.server, range(BUDGET.session + BUDGET.entry + 1)
    night.run("2: multi " + " + ".join(f"create:1 /app/{name}" for name in names) + "; 2: close")
    if is_in_backup:
        night.back_up()
        night.archive.keep(1)
    while server.machine.ephemeral_count > 1:
        server.internal(Internal.SWEEP, SweepRequest(2))
    night.add_log()
    path = "/app/" + server.machine.store.children(b"/app")[0].decode()
    assert read_history(night.folder, path).latest is not None
    server.internal(Internal.SWEEP, SweepRequest(2))
    night.add_log()
    *_, last = night.changes(path)
    assert (last.action, last.zxid) == ("deleted: its session had ended", server.machine.zxid)
    assert last.author.session == 2


@pytest.mark.parametrize("is_in_backup", [False, True])
def test_deletions_that_a_write_makes_for_an_ended_session_are_that_sessions(night, is_in_backup):
    server, names = night.replica.server, range(BUDGET.session + 1)
    night.run("2: multi " + " + ".join(f"create:1 /app/{name}" for name in names) + "; 2: close")
    server.internal(Internal.SWEEP, SweepRequest(2))
    night.add_log()
    if is_in_backup:
        night.back_up()
        night.archive.keep(1)
    night.run("multi create /app/998 new + set /app/998 newer")
    ended = "deleted: its session had ended"
    assert night.told("/app/998")[1:] == [ended, "created 0 new", "set 1 newer"]
    assert [(each.action, each.author.session) for each in night.changes("/app/999")[1:]] == [
        (ended, 2)
    ]


def test_a_write_passes_a_hard_quota_whose_subtree_is_not_counted_yet(night, monkeypatch):
    budget, server = Budget(1, 1, 1), night.replica.server
    monkeypatch.setattr("coord.history.recorder.BUDGET", budget)
    server.machine._machine = StateMachine(server.machine.store, budget=budget)
    night.run(f"create /app/x 1234567; {BYTES_QUOTA.format(5)}; set /app ab")
    for fields in filter(None, server.machine.counting()):
        server.internal(Internal.COUNTED, CountedRequest(*fields))
    night.run("set /app abc")
    assert night.told("/app") == [FIRST, "set 1 ab"]


@pytest.mark.parametrize("more", ["", "create /a; create /b;"])  # a lower zxid, and the same
def test_another_ensemble_begins_behind_a_gap(night, tmp_path, more):
    night.run("set /app a; set /app b")
    night.archive.close()
    night.replica.storage.close()
    (tmp_path / "replica").rename(tmp_path / "old")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(survivors, "configuration", of_another_ensemble)
        night.__init__(tmp_path, f"wait 9; {more} create /app new")
    assert night.told("/app") == [FIRST, "set 1 a", "set 2 b", "found in a backup 0 new"]
    assert "replaced by another" in read_history(night.folder, "/app").events[-2].reason
    last = night.changes("/app")[2]
    assert last in night.changes("/app", since=WantedState(last.zxid))


def of_another_ensemble(settings, voters):
    return attrs.evolve(Configuration.decode(configuration(settings, voters)), ensemble=8).encode()


def test_a_write_that_was_sent_twice_or_too_early_counts_once(night):
    server, client = night.replica.server, night.replica.connection(1)
    a, b, c, d = (
        client.operation(OpCode.SET_DATA, jute.encode(SetDataRequest("/app", value, -1)))
        for value in (b"a", b"b", b"c", b"d")
    )
    for start, first, writes in (
        (2, 1, [a]),
        (2, 3, [c]),
        (2, 1, [a, b]),
        (1, 1, [c]),
        (2, 2, [b]),
        (2, 2, [b, d]),  # only this bundle delivers d, behind a repeat
    ):
        bundle = batch.encode_bundle(2, start, first, writes)
        server.machine.apply(batch.encode_entry(server.time_ms, [bundle]), SILENCE)
    night.add_log()
    assert night.told("/app") == [FIRST, "set 1 a", "set 2 b", "set 3 d"]
    assert night.changes("/app")[-1].zxid == server.machine.zxid


def test_a_change_of_members_takes_a_zxid(night):
    night.run("create /other; wait 5; set /other x")
    night.replica.server.machine.change((1, 2))
    night.run("set /app a")
    zxid = night.replica.server.machine.zxid
    assert night.changes("/app")[-1].zxid == zxid
    last = night.changes("/zookeeper/config")[-1]
    assert (last.zxid, last.after.mtime_ms) == (zxid - 1, TIME_MS + 5)


def test_a_digest_user_is_only_a_claim_unless_an_earlier_acl_has_its_hash(night):
    acl = f"world:anyone:31,digest:{digest_id(b'ann:secret')}:31"
    night.run("auth digest ann:secret; 2: auth digest ann:guessed; set /app open")
    night.run(f"setacl /app {acl}; set /app hers; create /app/a; 2: set /app forged")
    _, *changes = night.changes("/app", is_recursive=True)
    claim = ["digest:ann (claimed, not verified)"]
    told = [each.author.shown_users for each in changes]
    assert told == [claim, claim, ["digest:ann"], ["digest:ann"], claim]


def test_it_names_who_wrote_and_no_hash(night, tmp_path):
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
    log.write_bytes(gzip.compress(damaged + text.encode())[:-8])  # still being rotated
    audited = with_audit(read_history(night.folder, "/app"), [log]).events
    assert [each.author for each in audited[-2:]] == [Author(1, ("x509:a",), "h:7"), by_bob.author]


def test_later_backups_are_passed_and_a_gap_is_told(night):
    night.run("wait 1000; set /app a; create /app/gone")
    night.back_up()
    night.run("wait 1000; set /app b")
    night.replica.run("wait 1000; set /app c; set /app d; delete /app/gone; wait 1000")
    night.back_up()
    night.archive.go_on_after_newest()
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
    with pytest.raises(ArchiveError):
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


def test_a_version_of_several_lives_is_named_by_its_zxid(night):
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


def test_below_means_below_the_slash(night):
    night.run("create /app/a; create /apple; create /app/a/b")
    paths = [each.path for each in night.changes("/app", is_recursive=True)]
    assert paths == ["/app", "/app/a", "/app/a/b"]


def test_writes_beside_and_below_a_znode_are_skipped():
    scope = ReplayScope(b"/app/config", is_recursive=False)
    assert all(map(scope.skips, (b"/load/1", b"/app/jobs", b"/app/config/x", b"/app/config2")))
    scope.cover([(OpCode.SET_DATA, [b"/app/config", b"", -1])])
    assert (scope.is_stale, scope.is_whole) == (False, False)


def test_a_subtree_is_stale_after_a_skipped_write_at_any_depth():
    scope = ReplayScope(b"/app", is_recursive=False)
    scope.skips(b"/app/a/b")
    scope.cover([(OpCode.DELETE, [b"/app", -1])])
    assert scope.is_stale


@pytest.mark.parametrize(
    ("path", "is_recursive", "is_whole"),
    [
        (b"/", True, True),
        (b"/", False, False),
        (b"/zookeeper", True, True),
        (b"/zookeeper", False, False),
        (b"/zookeeper/quota/app/zookeeper_stats", False, True),
        (b"/n-0000000001", False, True),  # its number depends on all that is below the root
    ],
)
def test_no_write_is_skipped_if_any_may_change_what_is_asked_for(path, is_recursive, is_whole):
    assert ReplayScope(path, is_recursive=is_recursive).is_whole == is_whole


def test_what_is_no_path_is_refused(night):
    with pytest.raises(ValueError, match="'app' is not a valid znode path"):
        read_history(night.folder, "app")


def test_a_backup_that_the_follower_removes_meanwhile_is_a_gap(night):
    night.run("set /app a")
    night.back_up()
    reader = FolderReader(ArchiveFiles(night.folder), b"/app", print, is_recursive=False)
    min(night.folder.glob("*.backup")).unlink()
    gap, found = reader.events(WantedState())
    assert ("has removed the file meanwhile" in gap.reason, found.after.data) == (True, b"a")


def test_a_pass_that_is_given_up_early_loses_no_change(night, monkeypatch):
    monkeypatch.setattr("coord.history.reading._TOLD_EVERY", 1)
    night.run(f"create /b {'x' * 3000}; multi create:2 /n- + set /app a; set /app b")
    progress = []
    told = night.told("/app", advance=lambda *done: progress.append(done))
    assert told == [FIRST, "set 1 a", "set 2 b"]
    assert progress[-1] == (3, 3)  # KiB


def test_each_pass_over_the_log_begins_without_a_skipped_write():
    scope = ReplayScope(b"/a", is_recursive=False)
    assert all(map(scope.skips, (b"/b/c", b"/d/e")))
    scope.cover([(OpCode.DELETE, (b"/b", -1))])
    assert scope.is_stale
    scope.rewind()
    scope.cover([(OpCode.DELETE, (b"/d", -1))])
    assert not scope.is_stale
