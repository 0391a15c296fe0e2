"""`apply` and `revert` leave the groups of `coord failover` alone."""

import pytest

from coord.cli.znodes.config import config
from coord.programs.failover.rules.state import Election
from coord.programs.failover.znodes import encoded
from coord.server.history.segments import Removed
from tests.publishing.folders import files_in
from tests.publishing.theatre import Fault, theatre

PATH = "/app/db/primary"


@pytest.fixture
def stage(tmp_path):
    with theatre(tmp_path) as running:
        running.apply({"rate": b"0"})
        yield running


def elect(stage, token):
    """Write as the sidecars do, and return the group's znodes as files."""
    files = {"db/primary": b"host-%d" % token, "db/primary/state": encoded(Election(token=token))}

    async def write(zk):
        if await zk.exists(PATH + "/state") is None:
            await zk.create(PATH + "/state", encoded(Election()), makepath=True)
            await zk.create(PATH + "/member-a", b"{}", ephemeral=True)
        async with zk.transaction() as change:
            for name, data in files.items():
                change.set_data(f"/app/{name}", data)

    stage.do(write, stage.zk)
    return files


def publish(stage, files):
    assert stage.apply(files).status == 0
    return hex(stage.do(stage.zk.exists, "/app/rate").mzxid)


@pytest.mark.parametrize("names_zxid", [True, False])
@pytest.mark.parametrize("is_new", [True, False])
def test_a_revert_succeeds_beside_a_busy_group_and_keeps_its_primary(stage, is_new, names_zxid):
    is_new or elect(stage, 1)
    good = publish(stage, {"rate": b"1"})
    publish(stage, {"rate": b"2"})
    elect(stage, 2)
    group = {}
    busy = Fault("before", lambda _: group.update(elect(stage, 3)))
    assert stage.revert(*["--to", good] * names_zxid, fault=busy).status == 0
    assert stage.files() == {"rate": b"1"} | group


def test_a_group_may_change_after_the_history_was_read(stage, monkeypatch):
    async def kept_history(*arguments):
        answer = await stage.kept_history(*arguments)
        await stage.zk.set(PATH, b"later")
        return answer

    group = elect(stage, 1)
    publish(stage, {"rate": b"1"})
    monkeypatch.setattr("coord.cli.znodes.history.kept_history", kept_history)
    assert stage.revert().status == 0
    assert stage.files() == {"rate": b"0"} | group | {"db/primary": b"later"}


def test_a_revert_keeps_the_folder_of_a_new_group_but_not_the_files_beside_and_below_it(stage):
    good = publish(stage, {"rate": b"1"})
    publish(stage, {"rate": b"2", "db/pool": b"5"})
    group = elect(stage, 1)
    stage.do(stage.zk.put, PATH + "/note", b"mine")
    assert (stage.revert("--to", good).status, stage.files()) == (0, {"rate": b"1"} | group)


@pytest.mark.parametrize("names_zxid", [True, False])
def test_a_revert_does_not_bring_a_deleted_group_back(stage, names_zxid):
    elect(stage, 1)
    good = publish(stage, {"rate": b"1"})
    publish(stage, {"rate": b"2"})
    for child in ("/state", "/member-a", ""):
        stage.do(stage.zk.delete, PATH + child)
    assert (stage.revert(*["--to", good] * names_zxid).status, stage.files()) == (0, {"rate": b"1"})
    publish(stage, old := {"rate": b"1", "db/primary": b"mine"})
    publish(stage, old | {"db/primary": b"changed"})
    assert (stage.revert().status, stage.files()) == (0, old)


@pytest.mark.parametrize(("evicted", "status"), [(PATH, 0), (PATH + "/state", 0), ("/app/db", 1)])
def test_a_revert_needs_no_history_of_a_group(stage, evicted, status):
    elect(stage, 1)
    good = publish(stage, {"rate": b"1"})
    publish(stage, {"rate": b"2"})
    elect(stage, 2)
    stage.revert("--dry-run")
    [folder] = stage.folder.glob("history-*")
    last = stage.do(stage.zk.exists, PATH)
    Removed(evictions={evicted: (last.mzxid, last.mtime_ms)}).write(folder)
    assert stage.revert("--to", good).status == status


def test_a_file_named_state_is_reverted_like_any_other(stage):
    publish(stage, old := {"rate": b"1", "db/state": b'{"phase": "test"}'})
    publish(stage, old | {"db/state": b'{"phase": "live"}'})
    assert (stage.revert().status, stage.files()) == (0, old)


def test_apply_neither_deletes_a_group_nor_rewinds_it_to_its_fetched_files(stage, tmp_path):
    elect(stage, 1)
    assert stage.run(config, ["fetch", str(tmp_path / "conf"), "/app", "--yes"]).status == 0
    fetched = files_in(tmp_path / "conf")
    assert fetched["db/primary/@data"] == b"host-1"
    group = elect(stage, 2)
    for files in (fetched | {"rate": b"1"}, {"rate": b"2"}):
        assert (stage.apply(files).status, stage.files()) == (0, {"rate": files["rate"]} | group)
    refused = stage.apply(fetched | {"db/primary/note": b"mine"})
    assert (refused.status, "coord failover" in refused.said) == (2, True)
