"""The shell's watches: their events, lost connections, replacement, and how they end."""

from typing import cast

import pytest
import trio
import trio.testing

from coord.client import Client, NoAuth
from tests.cli.shell.in_memory import outcome, shell
from tests.client.conftest import autojump_clock, fake
from tests.support.episodes import twice_async

__all__ = ["autojump_clock", "fake", "shell"]
WORLD = {
    "<Nursery>": "the test's tasks",
    "history": "one line per command",
    "client_nowait": "has its own episodes",
}


async def test_a_shell_keeps_no_watch_of_a_closed_session(shell, capfd):
    async def watch_and_reconnect(shell):
        lines = ("create -e /a", "get -w /a", "ls -w /", "addWatch /a", "close")
        said = await outcome(shell, capfd, *lines)
        await outcome(shell, capfd, "connect")
        return said

    await outcome(shell, capfd, "connect")
    await twice_async(shell, watch_and_reconnect, may_grow=WORLD)


async def test_a_watch_outlives_each_loss_of_the_connection(shell, fake, capfd):
    async def watch_over_a_reconnect(shell):
        await outcome(shell, capfd, "get -w /a")
        for connection in [*fake.connections]:
            connection.scope.cancel()
        await trio.sleep(2)
        return await outcome(shell, capfd, "set /a x")

    await outcome(shell, capfd, "create /a")
    said = await twice_async(shell, watch_over_a_reconnect, may_grow=WORLD)
    assert said == ["event: NodeDataChanged /a"]


async def test_a_watch_that_replaces_another_stays(shell, capfd):
    await outcome(shell, capfd, "create /a", "get -w /a")
    shell.watches.remove("/a", ["data"])
    shell.watches._start("/a", "data", trio.sleep_forever)  # before the old task has ended
    assert await outcome(shell, capfd) == []
    assert shell.watches.remove("/a", ["data"])


async def test_a_znode_that_is_replaced_at_once_is_reported_as_deleted(shell, capfd):
    await outcome(shell, capfd, "create /a", "get -w /a")
    transaction = (await shell.zk()).transaction()
    transaction.delete("/a")
    transaction.create("/a")
    await transaction.commit()
    assert "event: NodeDeleted /a" in await outcome(shell, capfd, "sync")


@pytest.mark.parametrize("line", ["connect", "close"])
async def test_a_watch_ends_with_its_session(shell, capfd, line):
    await outcome(shell, capfd, "addWatch /a")
    await shell.run_line(line)
    assert not shell.watches.remove("/a", ["persistent", "recursive"])


@pytest.mark.parametrize("between", [(), ("removewatches /a",)])
@pytest.mark.parametrize("old", ["PERSISTENT", "PERSISTENT_RECURSIVE"])
@pytest.mark.parametrize("new", ["PERSISTENT", "PERSISTENT_RECURSIVE"])
async def test_a_persistent_watch_replaces_the_one_before(shell, capfd, old, between, new):
    await outcome(shell, capfd, "create -p /a/b", f"addWatch -m {old} /a")
    assert await outcome(shell, capfd, *between, f"addWatch -m {new} /a") == []
    said = await outcome(shell, capfd, "set /a x", "set /a/b x")
    assert [line.split()[2] for line in said] == (["/a"] if new == "PERSISTENT" else ["/a", "/a/b"])


class Forbidding:
    """A fake client whose watch yields one state and then raises NoAuth."""

    async def watch(self, path):
        yield None
        raise NoAuth(path)


async def test_a_watch_that_loses_its_permission_is_reported_and_ends_alone(shell, capfd):
    await shell.watches.read(cast("Client", Forbidding()), "/a", or_creation=True)
    assert await outcome(shell, capfd) == [
        "coord: the watch of /a has ended with the error NoAuth: set it again to see later changes"
    ]
    assert not shell.watches.remove("/a", ["data"])
    assert shell.status == 0


async def test_the_shell_waits_for_the_last_of_several_watches_to_end(shell, capfd):
    await outcome(shell, capfd, "create /a", "get -w /a")
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(shell.watches.wait_until_none)
            await outcome(shell, capfd, "ls -w /a", "set /a x", "create /a/b")


async def test_a_persistent_watch_says_that_it_may_have_missed_events(shell, fake, capfd):
    await outcome(shell, capfd, "addWatch /a")
    for connection in [*fake.connections]:
        connection.scope.cancel()
    await trio.sleep(2)
    assert await outcome(shell, capfd) == ["event: Resynced /a"]
