"""`coord watch` prints the states that it sees of a znode, or passes them to a command."""

import json
import shlex
import shutil

import pytest
import trio

from coord.cli.znodes.watch import Watching, watch
from coord.client import connect
from tests.support.processes import wait_for


def watching(hosts, path, *command, as_json=False, once=False):
    flags = {"as_json": as_json, "once": once, "fail": not once}
    return Watching(hosts=hosts, path=path, command=command, **flags)


async def wait_until_noted(notes, line):
    def noted():
        return notes.exists() and line in notes.read_text().splitlines()

    await trio.to_thread.run_sync(lambda: wait_for(noted, line))


async def change(zk, path, notes):
    """Create a znode, then set it. Before each step, wait until `notes` shows the state so far.

    The command that `coord watch` runs writes the file `notes`.
    """
    await wait_until_noted(notes, "0  []")
    await zk.create(path, b"one")
    await wait_until_noted(notes, "1 0 [one]")
    await zk.set(path, b"bad")


async def test_a_command_is_run_for_each_state_until_it_fails(coord, base, tmp_path):
    notes = tmp_path / "notes"
    script = """
        data=$(cat)
        echo "$COORD_WATCH_EXISTS $COORD_WATCH_VERSION [$data]" >> $0
        [ "$data" != bad ] || exit 6
    """
    async with connect(coord.hosts) as zk, trio.open_nursery() as nursery:
        nursery.start_soon(change, zk, f"{base}/a", notes)
        assert await watching(coord.hosts, f"{base}/a", "sh", "-c", script, str(notes)).run() == 6
    assert notes.read_text().splitlines() == ["0  []", "1 0 [one]", "1 1 [bad]"]


@pytest.mark.parametrize(("data", "expected"), [(None, "old"), (b"new", "new")])
async def test_the_helps_example_keeps_its_file_while_the_znode_is_missing(
    coord, base, tmp_path, monkeypatch, data, expected
):
    [example] = [line for line in watch.help.splitlines() if " -- sh " in line]
    monkeypatch.chdir(tmp_path)
    (tmp_path / "app.json").write_text("old")
    (tmp_path / "reload").symlink_to(shutil.which("true"))
    if data:
        async with connect(coord.hosts) as zk:
            await zk.create(f"{base}/a", data)
    command = shlex.split(example.partition(" -- ")[2])
    assert await watching(coord.hosts, f"{base}/a", *command, once=True).run() == 0
    assert (tmp_path / "app.json").read_text() == expected


async def test_states_are_printed_as_they_are_or_as_json(coord, base, capfd):
    async with connect(coord.hosts) as zk:
        await zk.create(f"{base}/a", b"one")
    assert await watching(coord.hosts, f"{base}/a", once=True).run() == 0
    assert await watching(coord.hosts, f"{base}/none", once=True).run() == 0
    assert await watching(coord.hosts, f"{base}/a", once=True, as_json=True).run() == 0
    data, none, record = capfd.readouterr().out.splitlines()
    assert (data, none) == ("one", "(no such znode)")
    assert json.loads(record)["data"] == "one"
