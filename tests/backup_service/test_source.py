"""Which replica a backup is taken from, in an ensemble in memory with real stored trees."""

import io
from contextlib import ExitStack, closing

import pytest
import trio

from coord.base.hedging import HEDGE_AFTER_S
from coord.base.wire.errors import NoAuth, OperationTimeout
from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import BACKUP_PIECES
from coord.client._connection.connection import SessionConnection
from coord.programs.backup_service.download import copy
from coord.programs.backup_service.source import with_backup
from coord.server.backups.backup_file import read
from coord.server.driver.disk.live_backups import DATA_WITHIN_S, IDLE_S, LiveBackups
from coord.server.storage.snapshots import CHUNK_BYTES
from tests.driver.disk.live_backups import (
    ManualCheckpointer,
    NearClient,
    guarded,
    offer,
    replica_of,
)
from tests.state.trees import SETTINGS
from tests.storage.survivors import StoredReplica

__all__ = ["guarded"]


@pytest.fixture
async def disks(servers, tmp_path):
    """A stored tree for each replica, whose checkpoint hangs until the test calls `flush`."""
    await servers.elected()
    with ExitStack() as stack:
        disks = {each: StoredReplica(tmp_path / str(each), SETTINGS) for each in servers.replicas}
        for replica, disk in disks.items():
            stack.enter_context(closing(disk.storage))
            disk.run(f"create /from-{replica} x")
            offer(servers, replica, LiveBackups(ManualCheckpointer(disk)))
        yield disks


async def sender_of_backup(zk, advance=lambda _done, _all: None):
    """Take a backup, and return the id of the replica whose tree it contains."""
    await copy(zk, file := io.BytesIO(), advance)
    file.seek(0)
    [path] = [path for _, nodes, _ in read(file) for path, _ in nodes if b"from-" in path]
    return int(path[-1:])


@pytest.mark.parametrize("healthy", [1, 2, 3])
async def test_a_backup_comes_from_the_replica_whose_disk_works(servers, disks, healthy):
    disks[healthy].flush()
    async with servers.connect() as zk:
        with trio.fail_after(2 * HEDGE_AFTER_S + 1):
            assert await sender_of_backup(zk) == healthy


async def test_a_replica_that_was_only_slow_is_still_awaited(servers, disks, nursery):
    async def flush_late(disk):
        await trio.sleep(DATA_WITHIN_S - 1)
        disk.flush()

    async with servers.connect() as zk:
        nursery.start_soon(flush_late, disks[own := replica_of(zk)])
        assert await sender_of_backup(zk) == own


async def test_no_other_replica_is_asked_during_a_slow_copy(servers, disks):
    async def read_slowly(_first, fetch):
        await trio.sleep(10 * HEDGE_AFTER_S)
        return await fetch(1)

    async with servers.connect() as zk:
        disks[replica_of(zk)].flush()
        servers.requests.clear()
        assert await with_backup(zk, read_slowly)
        assert servers.requests[OpCode.CREATE_SESSION] == 0


@pytest.fixture(params=["own", "visited"])
def sender(request, disks):
    """The stored tree of the replica that is to send the backup.

    A test runs twice: with replica 1, where the client has its session, and with replica 2, which
    the command reaches by an extra connection. Each replica's checkpoint hangs until the test
    flushes it, and the test flushes only this one.
    """
    return disks[1 if request.param == "own" else 2]


@pytest.fixture
async def at_first(servers, disks):
    """A client that knows all replicas, and has its session at replica 1."""
    async with servers.connect() as zk:
        while replica_of(zk) != 1:
            servers.disconnect(zk)
            await zk.sync()
        yield zk


async def test_any_replica_sends_several_pieces_in_one_round_trip(servers, sender, at_first):
    async def fetch_from_afar(_first, fetch):
        servers.network.delay = lambda *_: 0.3
        with trio.fail_after(1.1):  # less than two round trips
            return await fetch(1)

    for number in range(BACKUP_PIECES):
        sender.run(f"create /large-{number} {'x' * CHUNK_BYTES}")
    sender.flush()
    assert len(await with_backup(at_first, fetch_from_afar)) == BACKUP_PIECES


async def test_a_visited_replica_keeps_a_backup_whose_pieces_arrive_slowly(
    servers, disks, at_first, monkeypatch
):
    receive = SessionConnection.receive_first

    async def receive_on_a_narrow_line(connection):
        reply = await receive(connection)
        await trio.sleep(IDLE_S / 3 * len(reply.body) / CHUNK_BYTES)
        backups.close_abandoned()
        return reply

    offer(servers, 2, backups := LiveBackups(ManualCheckpointer(disks[2])))
    for number in range(BACKUP_PIECES):
        disks[2].run(f"create /large-{number} {'x' * CHUNK_BYTES}")
    disks[2].flush()
    monkeypatch.setattr(SessionConnection, "receive_first", receive_on_a_narrow_line)
    assert await sender_of_backup(at_first) == 2


async def test_an_unreadable_znode_is_a_refusal_and_no_reason_to_try_again(sender, at_first):
    sender.run("create /secret x digest:ann:hash:31")
    sender.flush()
    with pytest.raises(NoAuth):
        await sender_of_backup(at_first)


async def test_a_copy_starts_again_if_the_visited_replica_is_lost(servers, disks):
    async with servers.connect() as zk:
        own = replica_of(zk)
        running = [own % 3 + 1]
        disks[running[0]].flush()

        def lose_the_sender(_done, _all):
            if running:
                servers.stop(running.pop())
                disks[own].flush()

        assert await sender_of_backup(zk, lose_the_sender) == own


@pytest.mark.parametrize("known", [(1,), (1, 2)])
async def test_a_backup_fails_at_the_servers_limit_if_all_known_disks_hang(servers, disks, known):
    disks[3].flush()
    async with servers.connect(*known) as zk:
        began = trio.current_time()
        with pytest.raises(OperationTimeout):
            await sender_of_backup(zk)
        assert 0 < trio.current_time() - began - DATA_WITHIN_S < HEDGE_AFTER_S + 1


async def test_a_backup_that_was_given_up_does_not_pass_for_the_next_one(guarded, autojump_clock):
    zk = NearClient(guarded)
    guarded.run("auth digest super:test; create /earlier x")
    with trio.move_on_after(1):
        await sender_of_backup(zk)
    guarded.flush()
    guarded.run("create /from-1 x")
    zk.loop.zxid = guarded.server.machine.zxid
    with pytest.raises(trio.TooSlowError), trio.fail_after(1):
        await sender_of_backup(zk)
    guarded.flush()
    assert await sender_of_backup(zk) == 1
