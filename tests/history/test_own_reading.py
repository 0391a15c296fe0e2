"""Reading a replica's history files: their changes, their gaps, and the format of coord 0.4."""

import json
import random

import pytest

from coord.core.operations.slices import BUDGET, Budget
from coord.core.state import unwritten_changes
from coord.core.state.permissions import SUPER
from coord.server.backups.replay import WantedState
from coord.server.history import queries, recorder
from coord.server.history.changes import Action, ZnodeChange
from coord.server.history.own_reading import OwnReader
from coord.server.history.reading import read_history
from coord.server.history.segments import LASTING, Removed, older_files_in, segments_in
from coord.server.history.stored_changes import StoredChange
from tests.history.folders import FollowedNight
from tests.history.own_folders import OwnFolder, own
from tests.history.random_workloads import live_through
from tests.operations.shell import MachineShell

__all__ = ["own"]


def upgraded(night, folder, budget=BUDGET):
    """Simulate an upgrade from 0.4: the replica records its history in `folder` from now on."""
    folder.mkdir(exist_ok=True)
    made = OwnFolder(folder, night.replica, budget)
    night.replica.server.machine._machine = made.machine
    return made


def facts(events):
    """Return the fields of znode changes on which two sources of history must agree.

    The sources are a replica's own history files and a replay of its log. Znode kinds and quota
    statistics are left out: a replay lacks the kind within a multi, and sees quota usage later.
    """
    return [
        (e.path, e.action, e.zxid, e.time_ms, e.author, e.author and e.author.claimed,
         [each and (each.data, each.version, each.encoded_acl) for each in (e.before, e.after)])
        for e in sorted(events, key=lambda each: (each.zxid, each.path))
        if e.action != Action.FOUND and not e.path.endswith("/zookeeper_stats")
    ]  # fmt: skip


@pytest.mark.parametrize("seed", range(8))
def test_recorded_history_equals_the_history_from_replaying_the_log(tmp_path, monkeypatch, seed):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    # With a tiny budget, deleting a session's ephemeral znodes takes several entries.
    budget = Budget(1, 1, 2000) if seed % 2 else BUDGET
    monkeypatch.setattr(recorder, "BUDGET", budget)
    night = FollowedNight(tmp_path, "create /a; create /b; auth digest ann:pw")
    own = upgraded(night, tmp_path / "own", budget)
    live_through(night, random.Random(seed), 200)
    night.add_log()
    own.write(own.unwritten.take())
    assert facts(own.changes("/")) == facts(night.changes("/", is_recursive=True)) != []
    night.close()


@pytest.fixture
def night(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    made = FollowedNight(tmp_path)
    made.run("wait 5; set /app secret; create /app/a; create:1 /app/e")
    yield made
    made.close()


def test_old_format_history_stays_readable_and_is_continued_after_an_upgrade(night):
    own = upgraded(night, night.folder)
    # Recorded in both formats, as when the upgraded replica replays its log.
    night.run("set /app both")
    own.write(own.unwritten.take())
    before = read_history(night.folder, "/app", is_recursive=True).events
    assert own.history("/app", ()).events == own.history("/app").events
    assert [e for e in own.history("/app").events if isinstance(e, ZnodeChange)] == before[1:]
    own.run("set /app new")
    assert own.history("/app").events[:-1] == before
    assert own.changes("/app")[-1].after.data == b"new"


def test_forget_deletes_old_format_history_that_contains_the_path(night):
    own = upgraded(night, night.folder)
    own.run("set /app new")
    own.forget("/app")
    assert not own.values("/app")
    own.compact()
    assert (own.holds(b"secret"), older_files_in(own.folder)) == (False, [])


@pytest.mark.parametrize(
    ("path", "is_recursive", "is_dropped"),
    [
        ("/app/db.yml", False, False),
        ("/app/db", False, False),
        ("/ap", True, False),
        ("/queue", True, False),
        ("/app/db.yaml", False, True),
        ("/app/queue/item-0000000000", False, True),
        ("/refused", True, True),
        ("/only/copied", False, True),
        ("/only", True, True),
        ("/", True, True),
    ],
)
def test_forget_deletes_old_format_history_only_if_it_may_contain_the_path(
    tmp_path, monkeypatch, path, is_recursive, is_dropped
):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    night = FollowedNight(tmp_path, "create /app; create /only; create /only/copied x")
    night.run("create /app/db.yaml secret; delete /app/db.yaml; create /app/queue")
    night.run("create:2 /app/queue/item- x; create /refused/write x")
    own = upgraded(night, night.folder)
    own.forget(path, is_recursive=is_recursive)
    own.compact()
    assert own.holds(b"secret") == ("secret" in own.values("/app")) == (not is_dropped)
    told = json.loads(own.answer(path))["older_dropped_zxid"]
    assert told == (own.machine.zxid if is_dropped else -1)
    night.close()


@pytest.mark.parametrize("kind", ["log", "backup"])
def test_forgetting_any_path_deletes_old_format_history_that_is_corrupt(night, kind):
    for file in night.folder.glob(f"*.{kind}"):
        file.write_bytes(file.read_bytes().replace(b"app", b"apq"))
    own = upgraded(night, night.folder)
    own.forget("/other")
    own.compact()
    assert older_files_in(own.folder) == []


def test_old_format_history_is_evicted_when_its_space_is_needed(night):
    own = upgraded(night, night.folder)
    own.run("set /app new")
    own.compact()
    assert "secret" in own.values("/app")
    own.bounds.lasting_with_older = own.lasting.size + 1
    own.compact()
    assert (older_files_in(own.folder), own.gaps("/app")[0].zxids[0]) == ([], -1)


def test_entries_replayed_after_a_restart_are_not_recorded_twice(own):
    own.shell.run("create /a 0; create:1 /e 0")
    first = own.unwritten.take()
    own.write(first)
    own.shell.run("set /a 1; set /e 1")
    [again] = own.unwritten.take()
    for old, new in zip(first[0], again, strict=True):
        new.after = old.after
        new.changes = old.changes + new.changes
    own.restart()
    own.write([*first, again])
    assert [e.path for e in own.changes("/")[1:]] == ["/a", "/e", "/a", "/e"]


def test_a_corrupt_segment_is_reported_as_a_gap_that_makes_all_earlier_states_unknown(own):
    own.run("create /a 0")
    own.restart()
    lost = own.run("set /a 1")
    own.restart()
    own.run("set /a 2")
    segment = segments_in(own.folder, LASTING)[-2]
    segment.write_bytes(segment.read_bytes().replace(b"/a", b"/b"))
    assert [getattr(e, "zxids", "change") for e in own.history("/a").events[-3:]] == [
        "change",
        (-1, lost),
        "change",
    ]


def test_history_is_cleared_when_a_new_ensemble_reuses_recorded_zxids(own):
    own.run("create /old; create:1 /e")
    own.forget("/old")
    own.compact()
    new = OwnFolder(own.folder, MachineShell())
    new.shell.server.machine = new.machine
    new.shell.run("create /new")
    new.write(new.unwritten.take(), ensemble=8)
    assert [each.path for each in new.changes("/")] == ["/", "/new"]
    assert Removed.read(own.folder) == Removed()


def test_a_full_write_buffer_drops_large_values_first_and_then_leaves_a_gap(own, monkeypatch):
    monkeypatch.setattr(unwritten_changes, "BYTES_MAX", 30_000)
    own.run(f"create /a; set /a {'x' * 35_000}; set /a y; create /small kept")
    assert (own.changes("/a")[-1].before.is_forgotten, own.values("/small")) == (True, {"kept"})
    lost = own.run("; ".join(["set /small z"] * 300))
    own.run("set /small last")
    assert own.gaps("/small")[-1].zxids == (-1, lost)


def test_an_oversized_answer_omits_its_oldest_whole_transactions_and_reports_a_gap(
    own, monkeypatch
):
    monkeypatch.setattr(queries, "ANSWER_BYTES_MAX", 1500)
    own.run("create /a; create /a/b")
    cut = own.run("multi set /a 1 + set /a/b 1")
    own.run("multi set /a 2 + set /a/b 2")
    assert [each.zxid for each in own.changes("/a")] == [cut + 1] * 2
    assert own.gaps("/a")[-1].zxids == (-1, cut)


@pytest.mark.parametrize("bound", ["none", "since", "until", "until a zxid"])
def test_a_query_decodes_few_changes_of_locks_beyond_those_in_its_answer(own, monkeypatch, bound):
    monkeypatch.setattr(queries, "FLEETING_BYTES_MAX", 10 * queries.CHANGE_BYTES)
    own.run("create /app one; create /app/locks")
    for _ in range(100):
        own.run("wait 5; create:1 /app/locks/a; delete /app/locks/a")
    own.run("set /app two")
    last, early = own.changes("/app")[-1], own.changes("/app")[1]
    bounds = {
        "none": {},
        "since": {"since": WantedState(time_ms=last.time_ms - 1)},
        "until": {"until": WantedState(time_ms=early.time_ms + 1)},
        "until a zxid": {"until": WantedState(zxid=early.zxid + 50)},
    }[bound]
    with monkeypatch.context() as exhaustive:
        exhaustive.setattr(OwnReader, "_fleeting_zxids", lambda *_: (0, last.zxid))
        expected = [own.history("/app", who, **bounds) for who in ((SUPER,), ())]
    decoded = []
    decode = StoredChange.to_znode_change
    monkeypatch.setattr(
        StoredChange, "to_znode_change", lambda each: decoded.append(each) or decode(each)
    )
    assert own.history("/app", **bounds) == expected[0]
    assert len(decoded) < 20
    assert own.history("/app", (), **bounds) == expected[1]


def test_a_query_decodes_no_change_of_a_lease_from_before_its_time(own, monkeypatch):
    own.run("create /app one; create /app/clock")
    for _ in range(100):
        own.run("wait 5; set /app/clock tick")
    own.run("wait 5; set /app two")
    own.compact()
    last = own.changes("/app")[-1]
    decoded = []
    decode = StoredChange.to_znode_change
    monkeypatch.setattr(
        StoredChange, "to_znode_change", lambda each: decoded.append(each) or decode(each)
    )
    assert own.changes("/app", since=WantedState(time_ms=last.time_ms)) == [last]
    assert len(decoded) == 1
