"""The shell's commands on whole subtrees."""

import json

import pytest

from coord.base.wire.numbers import OpCode
from coord.cli.shell.nodes import parse_acl
from coord.client import NoAuth
from coord.client._connection.connection import SessionConnection
from tests.cli.shell.in_memory import outcome, shell
from tests.client.conftest import autojump_clock, fake

__all__ = ["autojump_clock", "fake", "shell"]


async def bushy(shell):
    """Create a tree of 1,201 znodes; return their paths, parents first, siblings by name."""
    paths = ["/t", *(f"/t/{n}{end}" for n in range(300) for end in ("", "-", "/a", "/a/b"))]
    paths.sort(key=lambda path: path.split("/"))
    async with (await shell.zk()).batch() as batch:
        for path in paths:
            batch.create(path)
    return paths


@pytest.mark.parametrize("line", ["ls -R /t", "deleteall /t", "setAcl -R /t world:anyone:ca"])
async def test_a_tree_takes_a_round_trip_for_hundreds_of_znodes(shell, capfd, monkeypatch, line):
    paths = await bushy(shell)
    post, waits = SessionConnection.post, []

    def counted(connection, pending):
        waits.append(not any(connection.requests()))
        post(connection, pending)

    monkeypatch.setattr(SessionConnection, "post", counted)
    assert await outcome(shell, capfd, line) == (paths if line.startswith("ls") else [])
    assert sum(waits) < 40
    zk = await shell.zk()
    if line.startswith("deleteall"):
        assert await zk.exists("/t") is None
    if line.startswith("setAcl"):
        assert {(await zk.get_acls(path))[1].aversion for path in paths} == {1}


async def test_a_walk_ends_at_the_first_znode_that_may_not_be_read(shell, capfd):
    paths = await bushy(shell)
    zk = await shell.zk()
    await zk.set_acls(paths[700], parse_acl("world:anyone:cda"))
    assert await outcome(shell, capfd, "ls -R /t") == [*paths[:700], "coord: ls: NoAuth: -R /t"]
    assert await outcome(shell, capfd, "deleteall /t") == ["coord: deleteall: NoAuth: /t"]
    assert await zk.get_all_children_number("/t") == len(paths) - 1
    assert await outcome(shell, capfd, "ls -R /none") == ["coord: ls: NoNode: -R /none"]
    shell.output.as_json = True
    [fault] = await outcome(shell, capfd, "ls -R /t")
    assert json.loads(fault)["error"] == "NoAuth"
    assert await outcome(shell, capfd, "ls -R /t/0") == ['["/t/0", "/t/0/a", "/t/0/a/b"]']


@pytest.mark.parametrize(
    ("acl", "option", "error"), [("cdrw", "", "NoAuth"), ("cdrwa", "-v 0", "BadVersion")]
)
async def test_no_acl_is_set_after_the_first_that_is_refused(shell, capfd, acl, option, error):
    paths = await bushy(shell)
    zk = await shell.zk()
    await zk.set_acls(paths[700], parse_acl(f"world:anyone:{acl}"))
    [fault] = await outcome(shell, capfd, f"setAcl -R {option} /t world:anyone:r")
    assert fault.startswith(f"coord: setAcl: {error}: ")
    new = [*parse_acl("world:anyone:r")]
    assert [path for path in paths if (await zk.get_acls(path))[0] == new] == paths[:700]


async def test_deleteall_splits_paths_that_do_not_fit_into_one_transaction(shell, fake, capfd):
    zk = await shell.zk()
    await zk.put_many({f"/t/{n:05000}": b"" for n in range(300)})
    assert await outcome(shell, capfd, "deleteall /t") == []
    assert await zk.exists("/t") is None
    assert fake.requests[OpCode.MULTI] == 3


async def test_no_acl_is_set_after_a_refusal_among_acls_that_cannot_be_read(shell, fake, capfd):
    await outcome(shell, capfd, "create -p /t/a", "create /t/b x world:anyone:r", "create /t/c")
    for _ in range(4):
        fake.refuse_next(OpCode.GET_ACL, NoAuth.code)
    said = await outcome(shell, capfd, "setAcl -R /t world:anyone:r", "getAcl /t/c")
    assert said == ["world:anyone:cdrwa", "coord: setAcl: NoAuth: -R /t world:anyone:r"]


@pytest.mark.parametrize("has_bar", [False, True])
async def test_deleteall_also_deletes_what_others_create_meanwhile(
    shell, capfd, monkeypatch, has_bar
):
    async def outdated_paths(*_):
        return ["/a", "/a/b"]

    await outcome(shell, capfd, "create -p /a/b/new")
    shell.output.bar.is_shown = has_bar
    monkeypatch.setattr("coord.cli.shell.walks.all_paths", outdated_paths)
    assert await outcome(shell, capfd, "deleteall /a", "ls") == ["zookeeper"]


@pytest.mark.parametrize(
    ("line", "said"),
    [("ls -R /t", ["/t", "/t/b"]), ("setAcl -R /t world:anyone:r", []), ("deleteall /t", [])],
)
async def test_a_walk_skips_a_znode_that_is_deleted_meanwhile(shell, fake, capfd, line, said):
    await outcome(shell, capfd, "create -p /t/a", "create /t/b")
    fake.before(OpCode.GET_CHILDREN2, lambda: None)
    fake.before(OpCode.GET_CHILDREN2, lambda: fake.tree.delete("/t/a"))
    assert await outcome(shell, capfd, line) == said
