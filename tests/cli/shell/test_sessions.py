"""The shell's commands on its session, its history and the ensemble."""

from coord.client import Client
from tests.cli.shell.in_memory import outcome, shell
from tests.client.conftest import autojump_clock, fake

__all__ = ["autojump_clock", "fake", "shell"]


async def test_a_failed_connect_is_forgotten_with_its_session(shell, capfd):
    await outcome(shell, capfd, "connect one:no-port")
    assert "no-port" in (await outcome(shell, capfd, "ls /"))[-1]
    assert "there is no session" in (await outcome(shell, capfd, "close", "ls /"))[-1]
    assert (await outcome(shell, capfd, "connect", "ls /"))[-1] == "zookeeper"


async def test_a_failed_redo_is_not_done_again(shell, capfd):
    said = await outcome(shell, capfd, "redo 0", "redo 0")
    assert said == [
        "coord: the history has no line 0: `history` lists the lines",
        "coord: line 0 is a redo itself: name the line that it repeats",
    ]


async def test_reconfig_passes_its_options_on(shell, capfd, monkeypatch, tmp_path):
    asked = []

    async def reconfig(zk, **options):
        asked.append(tuple(options.values()))
        return await zk.get("/")

    monkeypatch.setattr(Client, "reconfig", reconfig)
    (tmp_path / "f").write_text("version=1\n server.1=a\nserver.2=b \n")
    for options in ("-add s -remove 2 -v 1f", "-members s", f"-file {tmp_path}/f"):
        said = await outcome(shell, capfd, f"reconfig {options}")
        assert said[0] == "Committed new configuration:"
    members = "server.1=a,server.2=b"
    assert asked == [("s", "2", None, 31), (None, None, "s", -1), (None, None, members, -1)]


async def test_config_shows_the_members_or_only_their_client_addresses(shell, capfd, monkeypatch):
    text = "server.1=a:2888:3888:participant;a:2181\nversion=1"

    async def get_config(zk):
        return (await zk.get("/"))._replace(data=text.encode())

    monkeypatch.setattr(Client, "get_config", get_config)
    assert await outcome(shell, capfd, "config", "config -c") == [*text.split("\n"), "a:2181"]
