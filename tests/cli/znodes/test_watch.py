"""`coord watch` on a virtual clock, with scripted commands."""

import io
import json
import signal
from contextlib import redirect_stdout
from math import inf

import pytest
import trio
import trio.testing
from click.testing import CliRunner

from coord.cli.znodes.watch import Watching, watch
from tests.cli.scripted import NotedChild, ScriptedChild, stage, status_of, watching
from tests.support.episodes import twice_async

__all__ = ["stage"]

RUNNING = {"hosts": "one:1", "path": "/a", "command": ["true"]}


async def test_watch_keeps_nothing_of_a_command_that_has_ended():
    watching = Watching(**RUNNING, as_json=False, once=False, fail=False)
    await twice_async(watching, lambda watching: watching._handle(None))


@pytest.mark.parametrize(
    ("has_child", "number", "ends"),
    [(True, signal.SIGUSR1, False), (True, signal.SIGTERM, True), (False, signal.SIGUSR1, True)],
)
def test_watch_goes_on_only_after_a_user_signal_for_its_command(has_child, number, ends):
    watching = Watching(hosts="a:1", path="/", command=(), as_json=False, once=False, fail=False)
    child = NotedChild()
    watching._child = child if has_child else None
    assert watching._take(number) == (not has_child)
    assert child.signals == [number] * has_child
    assert watching._signal == (number if ends else 0)


@pytest.mark.parametrize(("fail", "statuses"), [(True, [0, 0, 5]), (False, [5, 6, 0])])
async def test_watch_runs_its_command_for_each_state(stage, fail, statuses):
    async def change():
        await stage.zk.create("/a")
        await trio.sleep(1)
        await stage.zk.set("/a", b"x")

    children = [ScriptedChild(0, status) for status in statuses]
    stage.children.extend(children)
    run = watching("job", fail=fail)
    with trio.move_on_after(9) as scope:
        await status_of(run, change)
    assert (scope.cancelled_caught, run._status) == (not fail, statuses[-1])
    stat = await stage.zk.exists("/a")
    names = [f"COORD_WATCH_{name}" for name in ("EXISTS", "VERSION", "ZXID")]
    told = [[child.variables[name] for name in names] for child in children]
    assert told == [["0", "", ""], ["1", "0", str(stat.czxid)], ["1", "1", str(stat.mzxid)]]


async def test_a_watch_that_has_to_end_leaves_no_command_running(stage):
    stage.children.append(child := ScriptedChild(inf))
    with trio.move_on_after(5):
        await watching("job").run()
    assert child.signals == [signal.SIGTERM]


@pytest.mark.parametrize(
    ("data", "as_json", "is_terminal", "line"),
    [
        (None, False, False, "(no such znode)"),
        (None, True, False, json.dumps({"path": "/a", "exists": False})),
        (b"", False, False, ""),
        (b"\x1b", False, False, "\x1b"),
        (b"\x1b", False, True, r"\x1b"),
    ],
)
async def test_watch_prints_each_state_at_once(stage, data, as_json, is_terminal, line):
    if data is not None:
        await stage.zk.create("/a", data)
    pipe = io.BytesIO()
    pipe.isatty = lambda: is_terminal
    with io.TextIOWrapper(io.BufferedWriter(pipe)) as output, redirect_stdout(output):
        assert await status_of(watching(as_json=as_json, once=True)) == 0
        assert pipe.getvalue().decode() == f"{line}\n"


async def test_a_recursive_watch_prints_every_change_since_a_zxid(stage, capfd):
    async with stage.zk.transaction() as both:
        both.create("/a", b"1")
        both.create("/a/b")
        both.delete("/a/b")
    zxid = (await stage.zk.exists("/a")).czxid
    assert await status_of(watching(recursive=True, since=0, once=True)) == 0
    assert capfd.readouterr().out.splitlines() == [
        f"{zxid:#x} created /a 1",
        f"{zxid:#x} created /a/b",
        f"{zxid:#x} deleted /a/b",
    ]


async def test_watch_says_why_it_has_no_data(stage, capsys):
    stage.children.append(ScriptedChild(0))
    await status_of(watching("job", once=True))
    assert "/a does not exist, so job gets empty input" in capsys.readouterr().err
    await stage.zk.put("/a/b", b"1")
    await status_of(watching(once=True))
    assert "/a is empty. To watch the znodes below it, add --recursive" in capsys.readouterr().err


async def test_with_leader_the_command_runs_for_each_term_and_vacancy(stage):
    tokens = []

    async def lead_twice():
        for data in (b"a", b"b"):
            await trio.sleep(1)
            async with stage.zk.lead("/a", data) as term:
                tokens.append(str(term.token))
                await trio.sleep(1)

    children = [ScriptedChild(0) for _ in range(5)]
    stage.children.extend(children)
    with trio.move_on_after(9):
        await status_of(watching("job", leader=True), lead_twice)
    told = [[each.variables[f"COORD_WATCH_{n}"] for n in ("EXISTS", "TOKEN")] for each in children]
    assert told == [["0", ""], ["1", tokens[0]], ["0", ""], ["1", tokens[1]], ["0", ""]]


async def test_with_leader_watch_prints_the_leaders_data_and_without_it_points_there(stage, capsys):
    await status_of(watching(leader=True, once=True))
    async with stage.zk.lead("/a", b"web-1") as term:
        for flags in ({"leader": True}, {"leader": True, "as_json": True}, {}):
            await status_of(watching(once=True, **flags))
    printed = capsys.readouterr()
    state = {"path": "/a", "exists": True, "token": term.token, "data": "web-1"}
    assert printed.out.splitlines() == ["(no leader)", "web-1", json.dumps(state), ""]
    assert "run `coord watch --leader /a`" in printed.err


@pytest.mark.parametrize("other", ["--recursive", "--since=1"])
def test_leader_excludes_the_options_that_show_every_change(other):
    done = CliRunner().invoke(watch, ["--leader", other, "/a"])
    assert (done.exit_code, "--leader excludes" in done.stderr) == (2, True)
