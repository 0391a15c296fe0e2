"""`coord locks` and the console count a group's shards, and name those without an owner.

The workers of a group (`zk.run_shards`) divide its shards among themselves, with a lock for each.
"""

import pytest
import trio

from coord.base.wire.locks.shard_groups import shards_in
from coord.cli.holders.breaking import blockers, evict
from coord.cli.holders.survey import Survey
from coord.cli.locks.report import LockReport
from coord.cli.shell.output import Output
from coord.client import Acl, Id, Permission, Shard, testing
from tests.console.visitors import Visitor, console


async def hang(_shard):
    with trio.CancelScope(shield=True):
        await trio.sleep(60)


@pytest.fixture
async def servers(autojump_clock):
    async with testing.ensemble(1) as made:
        yield made


async def printed(zk, capfd, path, *, as_json=False, counts_shards=True):
    output = Output(as_json=as_json, colours=False)
    await LockReport(path, output, counts_shards=counts_shards).show(zk)
    return [line for line in capfd.readouterr().out.splitlines() if "shards held" in line]


def in_console(servers, **query):
    visitor = Visitor(console({1: servers._serving_leader}, 1))
    return visitor.told("locks", summary="1", **query)["groups"]


@pytest.mark.parametrize("shards", [8, "/list"])
async def test_a_shard_that_is_unlocked_while_its_work_hangs_is_named(servers, capfd, shards):
    async with servers.connect() as zk, trio.open_nursery() as nursery:
        for number in range(8):
            await zk.ensure_path(f"/list/{number}")
        nursery.start_soon(zk.run_shards, "/g", shards, hang)
        await trio.sleep(2)
        assert await printed(zk, capfd, "/") == ["/g: 8 of 8 shards held"]
        [lock] = await Survey(zk).of("/g/locks/3")
        assert await evict(zk, lock.path, *blockers(lock))
        await trio.sleep(20)
        for path in ("/", "/g", "/g/locks", "/g/locks/3"):
            assert await printed(zk, capfd, path) == ["/g: 7 of 8 shards held. Without an owner: 3"]
        (group,) = in_console(servers)
        del group["page"]
        assert group == {"path": "/g", "shards": 8, "held": 7, "unowned": ["3"], "workers": 1}
        assert in_console(servers, text="other") == []
        assert await printed(zk, capfd, "/", counts_shards=False) == []
        assert await printed(zk, capfd, "/", as_json=True) == []
        nursery.cancel_scope.cancel()


async def test_a_group_without_workers_is_shown_to_those_who_may_read_it(servers, capfd):
    async with servers.connect() as zk:
        await zk.put("/g/definition", b'{"shards": 2}')
        await zk.ensure_path("/g/locks")
        assert await printed(zk, capfd, "/") == [
            "/g: 0 of 2 shards held. Without an owner: 0, 1. No worker is in the group"
        ]
        assert [(each["held"], each["workers"]) for each in in_console(servers)] == [(0, 0)]
        await zk.set_acls("/g/definition", [Acl(Permission.ALL, Id("digest", "ann:x"))])
        assert (await printed(zk, capfd, "/"), in_console(servers)) == ([], [])


async def test_the_console_calls_no_shard_unowned_after_a_count_that_was_cut_off(
    servers, monkeypatch
):
    monkeypatch.setattr("coord.core.console.scans.SCANNED_MAX", 3)
    async with servers.connect() as zk, servers.connect() as other, trio.open_nursery() as nursery:
        for each in (zk, other):
            nursery.start_soon(each.run_shards, "/g", 8, Shard.wait_stopping)
        await trio.sleep(2)
        assert in_console(servers) == []
        nursery.cancel_scope.cancel()


async def test_a_list_of_shards_is_found_below_a_chroot(servers, capfd):
    async with servers.connect() as zk:
        await zk.put("/app/g/definition", b'{"shards": "/app/list"}')
        for path in ("/app/g/members/a", "/app/list/eu"):
            await zk.ensure_path(path)
    async with servers.connect(chroot="/app") as zk:
        assert await printed(zk, capfd, "/") == ["/g: 0 of 1 shards held. Without an owner: eu"]


@pytest.mark.parametrize(
    "data",
    [b"", b"\xff", b"[8]", b'{"shards": true}', b'{"shards": 9999999}', b'{"shards": "\\ud800"}'],
)
def test_other_data_define_no_group(data):
    assert shards_in(["locks"], data) is None


def test_a_definition_alone_is_no_group():
    assert shards_in(["definition"], b'{"shards": 8}') is None
