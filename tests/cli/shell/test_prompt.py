"""The interactive shell: completion, the history file, and signals."""

import io
import math
import pwd
import signal
from contextlib import nullcontext

import pytest
import trio
import trio.testing
from prompt_toolkit.application import create_app_session
from prompt_toolkit.completion import CompleteEvent
from prompt_toolkit.document import Document
from prompt_toolkit.history import InMemoryHistory
from prompt_toolkit.input import DummyInput
from prompt_toolkit.output import DummyOutput

from coord.cli.shell import output, prompt
from coord.cli.shell.shell import Shell
from coord.cli.shell.table import COMMANDS
from coord.client import State
from tests.cli.shell.in_memory import HOSTS, shell
from tests.client.conftest import autojump_clock, fake

__all__ = ["autojump_clock", "fake", "shell"]


@pytest.fixture
def asking(nursery):
    """A shell prompt without a terminal.

    Tests must use it in real time, because an autojump clock would not wait for its threads.
    """
    shell = Shell(nursery, COMMANDS, "one:1", output.Output(as_json=False, colours=False))
    with create_app_session(DummyInput(), DummyOutput()):
        yield prompt.Prompt(shell, None)


async def test_a_prompt_ends_at_the_end_of_its_input(asking):
    def ended(*_arguments, **_options):
        raise EOFError

    asking._session.prompt = ended
    await asking.run()
    assert asking._shell.output.aside is None


@pytest.mark.parametrize(("number", "ends"), [(signal.SIGINT, False), (signal.SIGTERM, True)])
async def test_a_signal_cancels_the_command_and_only_ctrl_c_spares_the_shell(
    asking, monkeypatch, number, ends
):
    async def arriving():
        yield number

    monkeypatch.setattr(trio, "open_signal_receiver", lambda *_: nullcontext(arriving()))
    await asking._take_signals()
    assert (asking._command.cancel_called, asking._shell.has_quit) == (True, ends)


async def completed(shell, line):
    """Return the completions that Tab offers at the end of `line`, each as a whole line."""
    offered = prompt.ShellCompleter(shell).get_completions(Document(line), CompleteEvent())
    found = await trio.to_thread.run_sync(list, offered)
    return [line[: len(line) + each.start_position] + each.text for each in found]


async def test_commands_options_and_paths_of_the_live_tree_are_completed(shell, autojump_clock):
    zk = await shell.zk()
    for path in ("/app", "/app/one", "/app/other", "/app/two words"):
        await zk.create(path)
    autojump_clock.autojump_threshold = math.inf  # no time passes while the thread runs
    assert await completed(shell, "getE") == ["getEphemerals"]
    assert await completed(shell, "GETE") == ["getEphemerals"]
    assert len(await completed(shell, "")) == len(await completed(shell, "help ")) == len(COMMANDS)
    assert await completed(shell, "help redo") == ["help redo"]
    options = [*"sectp", "-json", "-dry-run"]
    assert await completed(shell, "create -") == [f"create -{each}" for each in options]
    assert await completed(shell, "get /a") == ["get /app"]
    assert await completed(shell, "get -s /app/o") == ["get -s /app/one", "get -s /app/other"]
    assert await completed(shell, "get /app/t") == ['get "/app/two words"']
    assert await completed(shell, 'get "/app/two w') == ['get "/app/two words']
    assert await completed(shell, "get /none/") == []
    assert await completed(shell, "get relative") == []
    assert await completed(shell, "get '/app'") == []
    await shell.connection.close()
    assert await completed(shell, "get /a") == []


async def test_completion_does_not_wait_for_servers_that_are_silent(shell, fake):
    await shell.zk()
    fake.cut_off = {1, 2, 3}
    fake.down = {-1}
    for connection in fake.connections:
        connection.scope.cancel()
    before = trio.current_time()
    assert await prompt.ShellCompleter(shell).children("/") == []
    assert trio.current_time() - before < 2


def test_lines_with_passwords_are_not_written_to_the_file(tmp_path):
    path = tmp_path / "state" / "history"
    history = prompt.open_history(path)
    assert isinstance(history, prompt.ShellHistory)
    for secret in ("addauth digest", " 'addauth' digest", "addauth; digest"):
        history.append_string(f"{secret} ann:secret")
    history.append_string("get /a")
    assert "secret" not in path.read_text()
    assert "get /a" in path.read_text()
    assert path.stat().st_mode & 0o777 == 0o600


def test_the_prompt_works_without_a_home_folder(monkeypatch):
    """A container that runs under an arbitrary uid has no HOME and no entry in /etc/passwd."""

    def nobody(number):
        raise KeyError(number)

    monkeypatch.delenv("HOME", raising=False)
    monkeypatch.delenv("XDG_STATE_HOME", raising=False)
    monkeypatch.setattr(pwd, "getpwuid", nobody)
    assert isinstance(prompt.open_history(None), InMemoryHistory)


def test_a_history_file_that_cannot_be_written_is_kept_in_memory(tmp_path):
    assert isinstance(prompt.open_history(tmp_path), InMemoryHistory)


async def test_a_change_of_the_connection_is_shown_only_beside_a_prompt(shell, capfd):
    await shell.zk()
    shell._tell_state(State.AWAY)
    shell.output.aside = aside = io.StringIO()
    shell._tell_state(State.AWAY)
    await shell.connection.close()
    assert (aside.getvalue(), capfd.readouterr().out) == (f"event: Away {HOSTS}\n", "")
