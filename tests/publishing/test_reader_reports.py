"""How `coord config apply --wait` waits for readers to use the new configuration.

A *reader* is a program that follows a configuration, and reports in a znode which version it uses.
`coord config fetch` does not copy these znodes, and `coord config apply` does not delete them.
"""

from contextlib import AsyncExitStack

import pytest
import trio

from coord.client import testing
from coord.client._settings.readers import reporting
from coord.client._settings.releases import release_of
from coord.programs.publishing.reader_reports import OTHERS_S, await_readers, read_readers
from coord.programs.publishing.subtree import SubtreeCache, read_tree
from tests.publishing.folders import apply, fetch, files_in, write

TIMEOUT_S = 60


@pytest.fixture
async def zk(autojump_clock):
    async with testing.ensemble(1) as servers, servers.connect() as client:
        await client.put_many({"/app/db/port": b"1", "/app/motd": b"hi"})
        yield client


async def release_at(zk, path, **how):
    return release_of((await read_tree(zk, path))[0], **how)


async def reader(zk, stack, path, name, **how):
    reporter = await stack.enter_async_context(reporting(zk, path, name))
    reporter.uses(await release_at(zk, path, **how))
    await trio.sleep(1)
    return reporter


async def awaited(zk, *arguments):
    with SubtreeCache(zk) as subtrees:
        return await await_readers(zk, *arguments, subtrees=subtrees)


def standings(rows):
    return {row.report.name: row.standing for row in rows}


@pytest.mark.parametrize(
    ("standing", "took_s"),
    [("uses", 5), ("refuses", 5 + OTHERS_S), ("behind", TIMEOUT_S), ("gone", TIMEOUT_S)],
)
async def test_the_wait_ends_when_the_outcome_is_known(zk, standing, took_s):
    async def answer():
        await trio.sleep(5)
        new = await release_at(zk, "/app")
        if standing != "refuses":
            other.uses(new)
        if standing == "uses":
            slow.uses(new)
        elif standing == "refuses":
            slow.refuses(new, ["no"])
        elif standing == "gone":
            await own.aclose()

    async with AsyncExitStack() as stack, AsyncExitStack() as own, trio.open_nursery() as nursery:
        other, slow = await reader(zk, stack, "/app", "a"), await reader(zk, own, "/app", "b")
        before = await read_readers(zk, "/app")
        await zk.delete("/app/motd")
        nursery.start_soon(answer)
        began = trio.current_time()
        rows = await awaited(zk, "/app", before, 0, TIMEOUT_S)
    assert standings(rows)["b"] == standing
    assert trio.current_time() - began == pytest.approx(took_s, abs=1)


async def test_a_reader_that_crashes_at_once_is_missed_until_it_is_back(zk):
    async with AsyncExitStack() as stack:
        await reader(zk, stack, "/app", "a")
        before = await read_readers(zk, "/app")
    await zk.set("/app/motd", b"poison")
    await trio.sleep(1)
    assert standings(await awaited(zk, "/app", before, 0, 1)) == {"a": "gone"}
    async with AsyncExitStack() as stack:
        await reader(zk, stack, "/app", "a")
        assert standings(await awaited(zk, "/app", before, 0, 1)) == {"a": "uses"}


async def test_readers_of_a_part_and_of_the_whole_count(zk):
    async with AsyncExitStack() as stack:
        await reader(zk, stack, "/app", "whole")
        await reader(zk, stack, "/app", "data above", is_subtree=False)
        await reader(zk, stack, "/app/db/port", "part", is_subtree=False)
        await reader(zk, stack, "/app/motd", "beside")
        before = await read_readers(zk, "/app/db")
        assert standings(before) == {"whole": "uses", "part": "uses"}
        await zk.set("/app/db/port", b"2")
        rows = await awaited(zk, "/app/db", before, 0, 1)
        assert standings(rows) == {"whole": "behind", "part": "behind"}


async def test_reports_are_neither_fetched_nor_deleted(zk, tmp_path):
    async with AsyncExitStack() as stack:
        await reader(zk, stack, "/app/db/port", "part")
        (tmp_path / "fetched").mkdir()
        await fetch(zk, tmp_path / "fetched")
        assert files_in(tmp_path / "fetched") == {"db/port": b"1", "motd": b"hi"}
        write(tmp_path / "less", {"motd": b"hi"})
        await apply(zk, tmp_path / "less", deletes=True)
        assert await zk.get_children("/app/db") == ["port.coord-readers"]
