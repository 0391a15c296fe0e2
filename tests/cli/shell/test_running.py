"""`coord shell` with one command or a script, and commands whose servers do not answer."""

import io

import pytest
import trio
import trio.testing

from coord.cli.child.running import UNAVAILABLE
from coord.cli.connecting import no_answer
from coord.cli.shell import command, running
from coord.cli.shell.running import _run, run_script
from coord.cli.znodes.watch import Watching
from tests.cli.shell.in_memory import HOSTS, outcome, shell
from tests.client.conftest import autojump_clock, fake

__all__ = ["autojump_clock", "fake", "shell"]

RUNNING = {"hosts": "one:1", "path": "/a", "command": ["true"]}


SCRIPT = "# Zoë's\ncreate /a 'Zoë 动物'\n\nget /a\n"


async def test_quit_keeps_the_status_of_the_last_command(shell, capfd):
    await outcome(shell, capfd, "get /missing", "quit")
    assert shell.status == 1


async def test_a_script_that_leaves_a_watch_ends(shell, monkeypatch):
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"addWatch /a\n")))
    assert await running._run(HOSTS, shell.output, None, ()) == 0


async def test_a_command_whose_servers_do_not_answer_ends(monkeypatch, capsys, autojump_clock):
    def connected(_config):
        raise trio.TooSlowError

    monkeypatch.setattr("coord.cli.child.running.connected", connected)
    with trio.fail_after(60):
        assert await Watching(**RUNNING, as_json=False, once=False, fail=False).run() == UNAVAILABLE
    assert "no server of one:1 answers" in capsys.readouterr().err


async def test_a_command_ends_in_time_if_no_server_answers(shell, fake, capfd):
    await shell.connection.close()
    fake.down = {-1}
    await shell.connection.open(f"zk://{HOSTS}?auth=digest:ann:secret")
    assert await outcome(shell, capfd, "ls /") == [f"coord: {no_answer(f'zk://{HOSTS}')}"]
    assert shell.status == 69


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
async def test_a_script_may_come_from_windows(shell, capfd, encoding):
    await run_script(shell, io.BytesIO(SCRIPT.replace("\n", "\r\n").encode(encoding)))
    assert await outcome(shell, capfd) == ["/a", "Zoë 动物"]


async def test_no_line_of_a_script_in_an_unknown_encoding_is_run(shell, capfd):
    await run_script(shell, io.BytesIO(b"create /a\nset /a Zo\xeb\n"))
    names, fault = await outcome(shell, capfd, "ls /")
    assert names == "zookeeper"
    assert fault.startswith(
        "coord: cannot read the script: line 2 is not in UTF-8: it has the byte 0xeb"
    )


async def test_a_script_runs_from_the_files_current_position_up_to_quit(shell, capfd):
    script = io.BytesIO(b"create /a\ncreate /b\nquit\ncreate /c\n")
    script.readline()
    await run_script(shell, script)
    assert await outcome(shell, capfd) == ["/b"]


@pytest.mark.parametrize(("line", "status"), [("set /none 1", 1), ("sett /a 1", 2), ("ls '", 2)])
async def test_a_script_stops_at_its_first_failure(shell, capfd, line, status):
    script = io.BytesIO(f"create /a\n{line}\ncreate /b\n".encode())
    await run_script(shell, script)
    assert shell.status == status
    assert await (await shell.zk()).exists("/b") is None
    assert (await outcome(shell, capfd))[0] == "/a"


async def test_a_script_that_is_told_to_keep_going_runs_its_later_lines(shell):
    await run_script(shell, io.BytesIO(b"set /none 1\ncreate /b\n"), stop_on_error=False)
    assert await (await shell.zk()).exists("/b")


@pytest.mark.parametrize(
    ("words", "stops"), [([], True), (["-e"], True), (["--keep-going"], False)]
)
def test_only_keep_going_lets_a_script_go_on(words, stops):
    assert command.shell.make_context("shell", words).params["stop_on_error"] is stops


async def test_a_single_command_that_fails_does_not_wait_for_its_watch(shell):
    with trio.fail_after(60):
        assert await _run(HOSTS, shell.output, None, ("stat", "-w", "/none")) == 1


async def lose_servers(shell, fake):
    await shell.run_line("ls /")
    fake.down = {-1}
    fake.cut()
    await trio.sleep(1)


@pytest.mark.parametrize(
    ("line", "written"),
    [("set /a 1", "may have been made"), ("get -w /a", "nothing"), ("redo 0", "nothing")],
)
async def test_a_script_ends_a_minute_after_its_servers(shell, fake, capfd, line, written):
    await lose_servers(shell, fake)
    with trio.fail_after(62):
        await run_script(shell, io.BytesIO(f"{line}\nversion\n".encode()))
    assert shell.status == UNAVAILABLE
    assert written in capfd.readouterr().err


@pytest.mark.parametrize(
    ("line", "is_interactive"),
    [("ls /", True), ("get -w /", False), ("addWatch /", False), ("watch /", False)],
)
async def test_the_prompt_and_a_following_command_keep_waiting(shell, fake, line, is_interactive):
    await lose_servers(shell, fake)
    shell.is_interactive = is_interactive
    with trio.move_on_after(90) as waiting:
        await shell.run(line.split(), follows_watches=True)
    assert waiting.cancelled_caught
