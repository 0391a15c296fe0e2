"""Two configurations are published to one subtree at once. In these cases, at most one succeeds."""

from contextlib import suppress

import pytest
import trio

from coord.cli.shell.nodes import parse_acl
from coord.client import testing
from coord.programs.publishing import publication
from coord.programs.publishing.edits import ChangedMeanwhile
from coord.programs.publishing.folder import read_layers
from coord.programs.publishing.subtree import SubtreeCache
from coord.programs.publishing.transactions import Headway, Transactions
from tests.publishing.folders import data_below, write


async def at_once(tmp_path, commits, root_acl="world:anyone:cdrwa"):
    """Plan two changes to /app, then write both at once.

    Return two things: the data that each successful change has meant /app's subtree to have, and
    the data that it really has.
    """

    def job(number):
        local = read_layers([tmp_path / str(number)], "/app")
        return publication.Publication("/app", local, OPEN)

    async def apply(number):
        with suppress(ChangedMeanwhile), SubtreeCache(zk) as subtrees:
            await job(number).write(zk, subtrees, plans[number], Headway(""))
            applied.append({"": b""} | {f"/{k}": v for k, v in commits[number].items()})

    applied = []
    for number, files in enumerate(commits):
        write(tmp_path / str(number), files)
    async with testing.ensemble(1) as servers, servers.connect() as zk:
        await zk.put_many({"/app/a": b"0", "/app/b": b"0"})
        await zk.set_acls("/app", parse_acl(root_acl))
        plans = [(await job(number).preview(zk)).plan for number in (0, 1)]
        async with trio.open_nursery() as nursery:
            for number in (0, 1):
                nursery.start_soon(apply, number)
        return applied, await data_below(zk, "/app")


OPEN = parse_acl("world:anyone:cdrwa")
OLD = {"a": b"0", "b": b"0"}
RIVALS = [
    (OLD | {"a": b"1"}, OLD | {"b": b"1"}),
    (OLD | {"x": b"1"}, OLD | {"y": b"1"}),
    (OLD | {"x": b"1"}, OLD | {"b": b"1"}),
    (OLD | {"a": b"1"}, OLD | {"y": b"1"}),
]


@pytest.mark.usefixtures("autojump_clock")
@pytest.mark.parametrize("commits", RIVALS)
async def test_of_two_concurrent_releases_one_succeeds_and_the_other_writes_nothing(
    tmp_path, commits
):
    applied, znodes = await at_once(tmp_path, commits)
    assert applied == [znodes]


@pytest.mark.usefixtures("autojump_clock")
@pytest.mark.parametrize("commits", RIVALS)
async def test_a_concurrent_release_is_detected_even_if_version_checks_do_not_fit(
    tmp_path, monkeypatch, commits
):
    monkeypatch.setattr(Transactions, "_fitting", lambda *_: [])
    assert len((await at_once(tmp_path, commits))[0]) < 2


@pytest.mark.usefixtures("autojump_clock")
async def test_a_release_can_create_znodes_without_write_permission_on_their_parent(tmp_path):
    applied, znodes = await at_once(tmp_path, [OLD | {"x": b"1"}] * 2, "world:anyone:cr")
    assert applied == [znodes]
    assert len((await at_once(tmp_path / "rivals", RIVALS[1], "world:anyone:cr"))[0]) < 2
