"""The differences and histories that the console computes in a process of its own."""

import io
import json
from contextlib import closing
from itertools import pairwise
from types import SimpleNamespace

import pytest

from coord import jute
from coord.driver.admin import console_job
from coord.driver.admin.console_job import history
from coord.state.permissions import AclList, digest_id
from coord.wire.records import Acl, Id
from tests.driver.admin.editors import PostingEditor, jobs
from tests.history.folders import FollowedNight

__all__ = ["jobs"]


BOB = Id("digest", digest_id(b"bob:secret"))
READABLE = (Acl(1, Id("world", "anyone")),)


@pytest.fixture
def editor(mock_clock, tmp_path):
    made = PostingEditor(mock_clock, tmp_path)
    yield made
    made.poller.close_sockets(kept=())
    made.poller.close()


async def test_a_preview_compares_the_present_data_with_the_new(editor, jobs):
    await editor.post("preview-save", data=b"")
    await editor.post("preview-save", data=b"new", seen=editor.create("/a"))
    assert jobs.all == [{"sides": [None, ""]}, {"sides": ["b2xk", "bmV3"]}]


def test_a_history_shows_a_changed_acl_and_the_newest_change_first(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    with closing(FollowedNight(tmp_path)) as night:
        night.run("set /app a; setacl /app :1")
        events = history(str(night.folder), "/app", [["world", "anyone"]], None)["events"]
    assert [each["difference"] for each in events[:2]] == [
        ["- ACL world:anyone:cdrwa", "+ ACL world:anyone:r"],
        ["- 0", "+ a"],
    ]


def test_a_history_hides_both_changes_that_touch_a_closed_version(tmp_path, monkeypatch):
    def version(is_open):
        acl = READABLE if is_open else (Acl(31, BOB),)
        fields = {"data": b"", "version": 0, "mzxid": 1, "shown_acl": (), "kind": None}
        return SimpleNamespace(encoded_acl=jute.encode(AclList(acl)), **fields)

    class Change(SimpleNamespace):
        action, time_ms, author = "set", 0, None

    versions = [version(is_open) for is_open in (True, True, False, True, True)]
    events = [Change(before=before, after=after) for before, after in pairwise(versions)]
    monkeypatch.setattr("coord.history.changes.ZnodeChange", Change)
    past = SimpleNamespace(events=events)
    monkeypatch.setattr("coord.history.reading.read_history", lambda *_: past)
    monkeypatch.setattr("coord.driver.admin.console_job.CHANGES_MAX", 3)
    found = history(str(tmp_path), "/a", [["world", "anyone"]], None)
    assert (found["older"], [each["zxid"] for each in found["events"]]) == (1, ["0x1", None, None])
    past.version = lambda zxid: versions[zxid]
    opened, closed = (history(str(tmp_path), "/a", [["world", "anyone"]], n) for n in (1, 2))
    assert ("data" in opened, "data" in closed, closed.get("status")) == (True, False, 403)


def test_a_job_answers_for_an_empty_znode_and_an_empty_folder(tmp_path, monkeypatch, capsys):
    def done(**job):
        monkeypatch.setattr("sys.stdin", io.StringIO(json.dumps(job)))
        console_job.main()
        return json.loads(capsys.readouterr().out)

    monkeypatch.setattr(console_job, "NICENESS", 0)
    monkeypatch.setattr("signal.signal", lambda *_: None)
    assert done(sides=["", "AA=="])["difference"][0].startswith("- (0 bytes")
    assert done(folder=str(tmp_path), path="/a", identities=[], zxid=None)["status"] == 503
