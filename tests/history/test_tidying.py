"""Compaction of the history: eviction when it is full, and erasing values with `forget`."""

import json
import threading
from itertools import chain

import pytest

from coord.core.state.unwritten_changes import ChangeBatch
from coord.server.history import eviction, queries, tidying
from coord.server.history.reading import NoSuchVersion
from coord.server.history.segments import (
    FLEETING,
    LASTING,
    Removed,
    batches_in,
    encoded,
    joined_batches_in,
    locked,
    segments_in,
)
from coord.server.history.stored_changes import forget_before_writing
from coord.server.history.visibility import path_and_ancestors
from tests.history.own_folders import own

__all__ = ["own"]

KILO = "x" * 1000


def size_of(own):
    return sum(each.stat().st_size for each in own.folder.iterdir())


def release(own, root, count=20):
    own.run(f"create {root}; create {root}/a; create {root}/b")
    for number in range(count):
        own.run(f"multi set {root}/a {number} + set {root}/b {number}")


def test_lock_traffic_evicts_only_lock_history_and_not_config_history_in_the_same_subtree(
    own, monkeypatch
):
    monkeypatch.setattr(queries, "FLEETING_BYTES_MAX", 10_000)
    start = own.machine.zxid
    release(own, "/shop")
    for _ in range(30):
        own.run(
            "; ".join(
                ['container /shop/lock ""; create:1 /shop/lock/a; delete /shop/lock/a; reap'] * 50
            )
        )
    assert size_of(own) < own.bounds.all // 3
    assert own.values("/shop") >= set(map(str, range(20)))
    assert all(gap.zxids is None or gap.zxids[1] <= start for gap in own.gaps("/shop"))
    assert own.changes("/shop/lock/a")[-1].author.users == ("sasl:ann",)
    assert any("made room" in gap.reason for gap in own.gaps("/shop/lock/a"))


@pytest.mark.parametrize(
    "noise",
    [
        f"set /noisy {KILO}",
        f"set /teams/noisy {KILO}",
        f"create:2 /teams/noisy/item- {KILO}",
        f"multi set /noisy {KILO} + set /teams/noisy {KILO}",
    ],
    ids=["beside", "in one parent", "a queue", "transactions"],
)
def test_a_full_history_evicts_from_the_largest_subtree_and_spares_the_others(
    own, monkeypatch, noise
):
    monkeypatch.setattr(eviction, "COUNTS_MAX", 100)
    monkeypatch.setattr(eviction, "EVICTION_RECORDS_MAX", 16)
    start = own.run("create /noisy; create /teams; create /teams/noisy")
    release(own, "/teams/shop")
    for _ in range(40):
        own.run("; ".join([noise] * 40))
        assert size_of(own) <= own.bounds.all
    assert len(own.changes("/teams/shop")) == 43
    assert all(gap.zxids[1] < start for gap in own.gaps("/teams/shop"))
    assert max(gap.zxids[1] for gap in own.gaps("/")) > start
    assert own.changes("/")[-1].zxid == own.machine.zxid
    assert len(Removed.read(own.folder).evictions) <= 16


def test_eviction_removes_whole_transactions_oldest_first(own):
    own.run("create /a; create /b")
    zxids = [own.run(f"multi set /a {KILO * 5} + set /b {n}") for n in range(200)]
    history = [[e.zxid for e in own.changes(path) if e.zxid >= zxids[0]] for path in ("/a", "/b")]
    assert history[0] == history[1] == zxids[-len(history[0]) :]
    assert 20 < len(history[0]) < 100
    assert own.gaps("/b")[-1].zxids == (-1, history[0][0] - 1)


@pytest.mark.parametrize("top", ["", "/a/b/c/d/e"], ids=["shallow", "deep"])
@pytest.mark.parametrize(
    "noise",
    [f"set TOP/busy/member {KILO}", f"create:3 TOP/busy/n- {KILO}"],
    ids=["reports", "unique names"],
)
def test_busy_ephemeral_znodes_evict_only_their_own_history(own, monkeypatch, top, noise):
    monkeypatch.setattr(eviction, "COUNTS_MAX", 100)
    create_all(own, f"{top}/busy")
    own.run(f"create {top}/nightly; create:1 {top}/nightly/lock; create:1 {top}/busy/old {KILO}")
    own.run(f"close; 2: create:1 {top}/busy/member")  # one transaction deletes both
    for _ in range(20):
        own.run("; ".join([f"2: {noise.replace('TOP', top)}"] * 40))
        assert size_of(own) < own.bounds.all // 3
    assert [each.after is None for each in own.changes(f"{top}/nightly/lock")] == [False, True]
    assert all(gap.zxids for gap in own.gaps(f"{top}/nightly"))
    [gap] = [gap for gap in own.gaps(f"{top}/busy") if gap.zxids is None]
    assert f" in {top}/busy" in gap.reason
    assert own.changes(f"{top}/busy")[-1].zxid == own.machine.zxid


@pytest.mark.parametrize("path", ["/db", "/a/b/c/d/db"])
def test_a_busy_znode_spares_the_rare_transactions_that_it_shares_with_another(own, path):
    create_all(own, f"{path}/state")
    start = own.machine.zxid
    for primary in range(30):
        own.run(f"multi set {path}/state {KILO} + set {path} {primary}")
        own.run("; ".join([f"set {path}/state {KILO}"] * 40))
    assert own.values(path, is_recursive=False) >= set(map(str, range(30)))
    assert all(gap.zxids[1] < start for gap in own.gaps(path, is_recursive=False))
    assert own.gaps(f"{path}/state")[-1].zxids[1] > start


def create_all(own, path):
    for each in [*path_and_ancestors(path, "/")][-2::-1]:
        own.run(f"create {each}")


def lock_often(own, count):
    for _ in range(count):
        own.run("create:1 /lock; delete /lock")


def batch_count(own, share):
    return sum(1 for each in segments_in(own.folder, share) for _ in batches_in(each))


def test_compaction_merges_the_batches_of_lock_traffic_and_keeps_every_change_and_gap(own):
    own.run("create /app one")
    lock_often(own, 30)
    own.miss("set /app missed")
    own.restart()
    lock_often(own, 30)
    own.run("set /app two")
    own.miss("set /app missed")
    history = own.history("/")
    own.compact()
    assert (batch_count(own, LASTING), batch_count(own, FLEETING)) == (2, 1)
    assert own.history("/") == history
    assert [gap.until_ms is None for gap in own.gaps("/app")][-2:] == [False, True]


def test_a_run_of_empty_batches_ends_at_a_change_a_gap_or_another_ensemble(tmp_path):
    def batches(ensemble, zxids, changes=b""):
        return [encoded(ensemble, ChangeBatch(z, z + 1, z, z + 1, changes)) for z in zxids]

    written = [
        *batches(7, range(50)),
        *batches(7, [50], b"change"),
        *batches(7, range(51, 100)),
        *batches(7, range(101, 150)),
        *batches(8, range(150, 200)),
    ]
    (segment := tmp_path / "segment").write_bytes(b"".join(written))
    found = [(e, each.after, each.last, each.changes) for e, each in joined_batches_in(segment)]
    assert found == [
        *[(7, 0, 50, b""), (7, 50, 51, b"change"), (7, 51, 99, b""), (7, 99, 100, b"")],
        *[(7, 101, 149, b""), (7, 149, 150, b""), (8, 150, 199, b""), (8, 199, 200, b"")],
    ]


def test_no_damage_makes_a_run_of_empty_batches_hide_a_change(tmp_path):
    whole = b"".join(
        encoded(7, ChangeBatch(zxid, zxid + 1, 1, 1, b"change" * (zxid == 3))) for zxid in range(6)
    )
    for at in range(len(whole)):
        torn, rest = whole[:at], whole[at + 1 :]
        for content in (torn, torn + bytes(200), torn + b"\0" + rest, torn + b"\4" + rest):
            (segment := tmp_path / "segment").write_bytes(content)
            for _ensemble, each in joined_batches_in(segment):
                assert each.after < each.last <= 6
                assert each.changes == b"change" * (each.after <= 3 < each.last)


def test_compaction_does_not_rewrite_the_segments_that_it_has_merged(own, monkeypatch):
    for number in range(60):
        own.run(f"create /a{number} {KILO}")
    own.compact()
    first = segments_in(own.folder, LASTING)[0]
    lock_often(own, 3)
    read = []
    monkeypatch.setattr(
        tidying, "joined_batches_in", lambda each: read.append(each) or batches_in(each)
    )
    own.compact()
    assert read
    assert first not in read


def test_the_history_of_another_ensemble_is_not_deleted_under_a_running_compaction(own):
    own.run("create /old")
    other = ChangeBatch(0, 1, 1, 1, b"")
    writer = threading.Thread(target=own.write, args=([(other, other)], 8))
    with locked(own.folder):
        writer.start()
        writer.join(0.1)
        assert own.holds(b"/old")
    writer.join()
    assert not own.holds(b"/old")


def test_an_eviction_has_the_time_of_its_change_and_not_of_the_merged_batch(own):
    own.run("create /a")
    for _ in range(100):
        own.run(f"wait 5; set /a {KILO * 5}")
    assert own.gaps("/a")[-1].until_ms < own.changes("/a")[0].time_ms


def test_segments_left_by_an_interrupted_compaction_cause_no_duplicate_changes(own):
    for number in range(3):
        own.run(f"create /a{number}")
        own.restart()
    before = {each: each.read_bytes() for each in segments_in(own.folder, LASTING)[1:]}
    history = own.history("/")
    own.compact()
    assert len(segments_in(own.folder, LASTING)) == 1
    for path, content in before.items():
        path.write_bytes(content)
    assert own.history("/") == history


@pytest.mark.parametrize("flags", [0, 1], ids=["persistent", "ephemeral"])
def test_forget_hides_a_value_from_queries_at_once_and_compaction_erases_it_from_disk(own, flags):
    own.run(f"create /other kept; create:{flags} /db secret; set /db harmless")
    before = own.changes("/db")
    own.forget("/db")
    own.run("set /db new")
    history = own.history("/db")
    assert (own.values("/db"), own.holds(b"secret")) == ({"harmless", "new"}, True)
    own.compact()
    assert (own.history("/db"), own.holds(b"secret"), own.marks) == (history, False, [])
    assert own.values("/other") == {"kept"}
    facts = [(each.zxid, each.time_ms, each.author) for each in before]
    assert [(each.zxid, each.time_ms, each.author) for each in own.changes("/db")[:2]] == facts
    with pytest.raises(NoSuchVersion, match="are forgotten"):
        history.version(0)
    assert (history.version(1).data, history.closed_zxid) == (b"harmless", -1)


def test_forget_also_erases_values_in_torn_segments_and_leftover_temporary_files(own):
    own.run("create /db secret")
    segment = segments_in(own.folder, LASTING)[-1]
    segment.write_bytes(segment.read_bytes()[:-1])
    (own.folder / ".export-1").mkdir()
    for name in ("draft", ".0000000001.backup.1", ".export-1/data.mdb"):
        (own.folder / name).write_bytes(b"secret")
    own.restart()
    own.forget("/db")
    own.compact()
    assert not own.holds(b"secret")


def test_recursive_forget_skips_znodes_on_which_the_user_lacks_admin_permission(own):
    own.run("create /app open; create /app/ann hers sasl:ann:31; create /apple fruit")
    own.forget("/app", 2, is_recursive=True)
    own.compact()
    assert own.values("/") == {"hers", "fruit"}


def test_an_answer_closes_the_past_up_to_a_forgotten_version_and_shows_no_empty_one(own):
    own.run("create /db secret")
    zxid = own.run("set /db harmless")
    own.forget("/db")
    history = json.loads(own.answer("/db"))
    assert [(each["before"], each["after"]) for each in history["events"][-2:]] == [
        (None, None)
    ] * 2
    assert history["closed_zxid"] == zxid
    released = {"data", "version", "czxid", "mzxid", "mtime_ms", "kind", "encoded_acl"}
    assert set(history["latest"]) == released


def test_a_query_reports_why_a_forgotten_value_is_not_yet_erased_from_disk(own):
    own.run("create /db secret")
    own.forget("/db")
    own.why_behind = "the disk has failed"
    assert json.loads(own.answer("/db"))["why_not_forgotten"] == own.why_behind
    own.compact()
    assert not json.loads(own.answer("/db"))["why_not_forgotten"]


REPORTS = (
    "create /app; create /app/db; create /app/db/key secret; create /other;"
    " create /app.coord-readers; create /app/db.coord-readers; create /other.coord-readers;"
    " create:1 /other.coord-readers/r theirs; create /app.coord-readers/file lasting;"
    " 2: login bob; 2: create:1 /app.coord-readers/r secret sasl:bob:31;"
    " 2: create:1 /app/db.coord-readers/r secret sasl:bob:31; set /app/db/key harmless"
)


@pytest.mark.parametrize(("path", "is_recursive"), [("/app/db/key", False), ("/app", True)])
def test_forget_erases_the_reports_of_the_paths_readers(own, path, is_recursive):
    own.run(f"{REPORTS}; 2: set /app.coord-readers/r fine; 2: close")
    own.forget(path, is_recursive=is_recursive)
    assert own.values("/") - {"harmless"} >= {"theirs", "lasting"}
    assert "secret" not in own.values("/")
    own.compact()
    assert not own.holds(b"secret")


def test_forget_erases_a_report_that_its_reader_replaces_only_later(own):
    own.run(REPORTS)
    own.forget("/app/db/key")
    own.compact()
    own.shell.run("2: set /app.coord-readers/r later; 2: close")
    taken = own.unwritten.take()
    for batch in chain(*taken):
        forget_before_writing(batch, own.machine.forget_marks.all)
    own.write(taken)
    assert (own.holds(b"secret"), "later" in own.values("/")) == (False, True)
