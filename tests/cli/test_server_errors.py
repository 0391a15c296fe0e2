"""How commands such as `backup` and `config apply` give up after 60 s without a connection."""

from contextlib import suppress
from pathlib import Path

import pytest
import trio

from coord.cli.main import main
from coord.cli.server_errors import while_connected
from coord.client import ConnectionLoss
from coord.programs.publishing.reader_reports import await_readers
from tests.cli.in_memory import KitCommands


@pytest.mark.parametrize(
    ("words", "written"),
    [
        ("backup old", "old was not written"),
        ("backup -", "the backup is incomplete"),
        ("config apply . /app --yes", "nothing was written"),
        ("config diff . /app", "nothing was written"),
        ("config fetch . /app --yes", "nothing was written"),
        ("config status /app", "nothing was written"),
        ("unlock /app --yes", "nothing was written"),
    ],
)
def test_a_command_whose_servers_go_away_says_what_it_wrote(monkeypatch, tmp_path, words, written):
    async def stop(_zk):
        kit.servers.stop(1)
        await trio.sleep(1)

    kit = KitCommands(monkeypatch)
    kit.preparations = [stop]
    monkeypatch.setattr("coord.cli.data.backup.run_connected", kit._run_connected)
    monkeypatch.chdir(tmp_path)
    Path("old").write_text("earlier")
    status, lines = kit.run(main, words)
    assert status == 69
    assert "no connection for 60 s" in lines[-1]
    assert written in lines[-1]
    assert [each.read_text() for each in tmp_path.iterdir()] == ["earlier"]


@pytest.mark.parametrize("approval", ["--yes", ""])
def test_an_outage_after_applying_leaves_only_the_readers_in_doubt(monkeypatch, tmp_path, approval):
    async def stop_and_wait(*arguments, **options):
        kit.servers.stop(1)
        return await await_readers(*arguments, **options)

    kit = KitCommands(monkeypatch)
    monkeypatch.setattr("coord.cli.znodes.apply_job.await_readers", stop_and_wait)
    (tmp_path / "rate").write_text("5")
    status, lines = kit.run(main, f"config apply {tmp_path} /app --wait {approval}", "y\n")
    assert (status, "applied" in lines) == (69, True)
    assert "is applied, but its readers were not checked" in lines[-1]


async def test_slow_work_and_shorter_outages_do_not_add_up(servers):
    async def work():
        await trio.sleep(70)
        for _ in range(2):
            servers.partition(zk)
            await trio.sleep(50)
            servers.heal()
            await zk.sync()

    async with servers.connect() as zk:
        await while_connected(lambda: zk, work(), "")


@pytest.mark.parametrize("kind", [ValueError, KeyboardInterrupt, SystemExit])
async def test_an_error_of_the_work_passes_with_its_cause(kind):
    async def work():
        raise kind from OSError()

    with pytest.raises(kind) as raised:
        await while_connected(lambda: None, work(), "")
    assert isinstance(raised.value.__cause__, OSError)


async def test_a_write_whose_reply_is_lost_does_not_delay_the_end(servers, nursery):
    async def cut_off(dropped):
        await dropped.wait()
        servers.partition(zk)

    began = trio.current_time()
    with suppress(ConnectionLoss):
        async with servers.connect() as zk:
            await zk.sync()
            nursery.start_soon(cut_off, servers.drop_next_reply(zk))
            await while_connected(lambda: zk, zk.put("/a", b"1", idempotent=True), "")
    assert 60 <= trio.current_time() - began < 80
