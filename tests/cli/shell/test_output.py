"""The shell's output, as text and as JSON."""

import json

from coord.cli.shell.nodes import dump
from coord.cli.shell.output import Output
from tests.cli.shell.in_memory import outcome, shell
from tests.client.conftest import autojump_clock, fake

__all__ = ["autojump_clock", "fake", "shell"]


def test_an_empty_result_is_a_line_of_json(capfd):
    for value in ([], 0, None):
        Output(as_json=True, colours=False).show(value, [])
    assert capfd.readouterr().out == "[]\n0\n"


def test_a_hex_dump_shows_no_control_character():
    [line] = dump(b"\x1f ~\x7f")
    assert line.endswith("  . ~.")


async def test_the_stat_is_written_as_zkcli_writes_it(shell, capfd):
    results = await outcome(shell, capfd, "create /a one", "get -s /a", "set -s /a two 0")
    names = [line.partition(" = ")[0] for line in results[2:13]]
    assert (names[:3], names[-2:]) == (["cZxid", "ctime", "mZxid"], ["dataLength", "numChildren"])
    assert results[19] == "dataVersion = 1"


async def test_with_json_each_result_event_and_error_is_one_line(shell, capfd):
    """Data that is not text is encoded in base64."""
    shell.output.as_json = True
    await (await shell.zk()).create("/b", b"\xff\x00")
    typed = "create /a one", "get -w /a", "ls /", "set /a two", "get /b", "get /none", "frob"
    values = [json.loads(line) for line in await outcome(shell, capfd, *typed)]
    values.remove({"event": "NodeDataChanged", "path": "/a"})
    created, got, listed, changed, binary, none, unknown = values
    assert created == {"path": "/a"}
    assert (got["data"], got["stat"]["dataVersion"]) == ("one", 0)
    assert listed == ["a", "b", "zookeeper"]
    assert changed["stat"]["dataVersion"] == 1
    assert binary["data_base64"] == "/wA="
    assert none == {"error": "NoNode", "message": "get: NoNode: /none"}
    assert unknown["error"] == "UsageError"
