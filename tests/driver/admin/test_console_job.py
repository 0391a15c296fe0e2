"""The diffs and znode histories that the web console computes in a subprocess."""

import io
import json
from contextlib import closing

import pytest

from coord.core.state import record as znode
from coord.server.driver.admin import console_job
from coord.server.driver.admin.console_job import history
from tests.driver.admin.editors import PostingEditor, jobs
from tests.history.folders import FollowedNight

__all__ = ["jobs"]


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


def app_history(night, zxid=None):
    record = night.replica.server.machine.store.get(b"/app")
    live = [znode.czxid_of(record), znode.acl_of(record).hex(), znode.mzxid_of(record)]
    return history(str(night.folder), "/app", [["world", "anyone"]], zxid, live)


def test_a_history_shows_a_changed_acl_and_the_newest_change_first(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    with closing(FollowedNight(tmp_path)) as night:
        night.run("set /app a; setacl /app :1")
        events = app_history(night)["events"]
    assert [each["difference"] for each in events[:2]] == [
        ["- ACL world:anyone:cdrwa", "+ ACL world:anyone:r"],
        ["- 0", "+ a"],
    ]


def test_a_history_leaves_out_the_versions_that_were_closed(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr(console_job, "CHANGES_MAX", 2)
    with closing(FollowedNight(tmp_path)) as night:
        night.run("setacl /app :18; set /app secret; set /app a; setacl /app :31; set /app b")
        found = app_history(night)
        assert [each["difference"] for each in found["events"]] == [["- a", "+ b"], ["+ a"]]
        assert (found["older"], found["has_hidden"]) == (2, True)
        assert not found["backup"]["lacks_changes"]
        secret, *_, last = (each.zxid for each in night.changes("/app")[2:])
        assert (app_history(night, secret)["status"], app_history(night, last)["data"]) == (
            403,
            "Yg==",
        )


@pytest.mark.parametrize("is_recorded", [True, False])
def test_recreating_a_path_does_not_expose_the_history_of_the_unreadable_znode_it_replaces(
    tmp_path, monkeypatch, is_recorded
):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    with closing(FollowedNight(tmp_path)) as night:
        night.run("set /app secret")
        zxid = night.changes("/app")[-1].zxid
        (night if is_recorded else night.replica).run("setacl /app :2; delete /app; create /app")
        assert ("secret" in str(app_history(night)), app_history(night, zxid)["status"]) == (
            False,
            403,
        )


def test_a_job_answers_for_an_empty_znode_and_an_empty_folder(tmp_path, monkeypatch, capsys):
    def done(**job):
        monkeypatch.setattr("sys.stdin", io.StringIO(json.dumps(job)))
        console_job.main()
        return json.loads(capsys.readouterr().out)

    monkeypatch.setattr(console_job, "NICENESS", 0)
    monkeypatch.setattr("signal.signal", lambda *_: None)
    assert done(sides=["", "AA=="])["difference"][0].startswith("- (0 bytes")
    assert done(folder=str(tmp_path), path="/a", identities=[], zxid=None)["status"] == 503
