"""The interactive shell: a thread edits lines, and Trio runs the commands.

prompt_toolkit uses asyncio, so it runs in a worker thread while the user types a line. To complete
a path, the thread asks Trio to ask the servers. Events are printed above the prompt.
"""

import os
import signal
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import trio
from prompt_toolkit import PromptSession
from prompt_toolkit.completion import CompleteEvent, Completer, Completion
from prompt_toolkit.document import Document
from prompt_toolkit.formatted_text import StyleAndTextTuples
from prompt_toolkit.history import FileHistory, History, InMemoryHistory
from prompt_toolkit.lexers import Lexer
from prompt_toolkit.output import ColorDepth
from prompt_toolkit.patch_stdout import StdoutProxy

from coord.base.host import unix
from coord.cli.shell.shell import Shell
from coord.cli.shell.syntax import quoted, split
from coord.client import ClientClosed, State, ZooKeeperError

SECRET: Final = "addauth"
"""Lines that start with this may hold a password, and are not saved in the history file."""

STATE_COLOURS: Final = {
    State.CONNECTED: "ansigreen",
    State.READ_ONLY: "ansiyellow",
    State.AWAY: "ansiyellow",
    State.EXPIRED: "ansired",
    State.CLOSED: "ansired",
}
COMPLETED_WITHIN_S: Final = 1.0
CHILDREN_MAX: Final = 10_000
"""Paths under a parent with more children are not completed: the list would be of no use."""


class ShellCompleter(Completer):
    """Completes commands, options and paths. prompt_toolkit calls it in a thread."""

    def __init__(self, shell: Shell) -> None:
        self._shell = shell
        self._token = trio.lowlevel.current_trio_token()

    def get_completions(self, document: Document, _event: CompleteEvent) -> Iterable[Completion]:
        """Yield the completions of the word before the cursor."""
        line = document.text_before_cursor
        words, quote = split(line)
        if not quote and (not line or line[-1].isspace()):
            words.append("")
        *before, begun = words
        if not line.endswith(begun):
            return  # a quote has just closed the word
        for word, label in self._choices(before, begun):
            text = quote + word if quote else quoted(word)
            yield Completion(text, start_position=-len(quote + begun), display=label)

    def _choices(self, before: list[str], begun: str) -> Iterable[tuple[str, str]]:
        """Yield each completion with its label."""
        commands = self._shell.commands
        if before in ([], ["help"]):
            for name in sorted(commands, key=str.lower):
                if name.lower().startswith(begun.lower()):
                    yield name, name
        elif begun.startswith("-") and before[0] in commands:
            for option in commands[before[0]].options.split():
                if f"-{option}".startswith(begun):
                    yield f"-{option.removesuffix(':')}", f"-{option.removesuffix(':')}"
        elif begun.startswith("/"):
            parent, _slash, start = begun.rpartition("/")
            with suppress(trio.RunFinishedError, trio.Cancelled):  # the shell is ending
                names = trio.from_thread.run(self.children, parent or "/", trio_token=self._token)
                yield from ((f"{parent}/{name}", name) for name in names if name.startswith(start))

    async def children(self, parent: str) -> list[str]:
        """Return the children's names, or none if that takes too long or there are too many."""
        if (zk := self._shell.connection.client_nowait) is None:
            return []
        failures = suppress(ZooKeeperError, ClientClosed, ValueError)
        with trio.move_on_after(COMPLETED_WITHIN_S), failures:
            stat = await zk.exists(parent)
            if stat is not None and stat.num_children <= CHILDREN_MAX:
                return sorted(await zk.get_children(parent))
        return []


class ShellHistory(FileHistory):
    """The history file, without passwords."""

    def store_string(self, string: str) -> None:
        """Save a line, unless its command takes a password."""
        words, _quote = split(string)
        if not words or not words[0].startswith(SECRET):
            super().store_string(string)


class CommandLexer(Lexer):
    """Colours a known command green and an unknown one red."""

    def __init__(self, shell: Shell) -> None:
        self._shell = shell

    def lex_document(self, document: Document) -> Callable[[int], StyleAndTextTuples]:
        """Return the function that colours a line."""

        def line(number: int) -> StyleAndTextTuples:
            text = document.lines[number]
            name = text.strip().split(" ", 1)[0]
            start = text.find(name) + len(name)
            known = name in self._shell.commands
            return [("bold ansigreen" if known else "ansired", text[:start]), ("", text[start:])]

        return line


def open_history(path: Path | None) -> History:
    """Open this history file, or the default one. If that fails, keep the history in memory."""
    try:
        if path is None:
            state = os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state"
            path = Path(state) / "coord" / "shell_history"
        path.parent.mkdir(0o700, parents=True, exist_ok=True)
        os.close(os.open(path, os.O_RDWR | os.O_CREAT, 0o600))
    except OSError, RuntimeError:  # RuntimeError: the user has no home
        return InMemoryHistory()
    return ShellHistory(str(path))


class Prompt:
    """Reads lines, and has the shell run them."""

    def __init__(self, shell: Shell, history: Path | None) -> None:
        self._shell = shell
        self._command = trio.CancelScope()
        self._session: PromptSession[str] = PromptSession(
            history=open_history(history),
            completer=ShellCompleter(shell),
            complete_in_thread=True,
            complete_while_typing=False,  # each completion asks the servers
            lexer=CommandLexer(shell),
            color_depth=ColorDepth.DEPTH_1_BIT if os.environ.get("NO_COLOR") else None,
        )

    async def run(self) -> None:
        """Run until `quit`, the end of the input, SIGTERM or SIGHUP."""
        aside = self._shell.output.aside = StdoutProxy(raw=True)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._take_signals)
                while not self._shell.has_quit:
                    with suppress(KeyboardInterrupt):  # Ctrl-C at the prompt starts a new line
                        await self._ask_and_carry_out()
                nursery.cancel_scope.cancel()
        finally:
            self._shell.output.aside = None
            await trio.to_thread.run_sync(aside.close)

    async def _ask_and_carry_out(self) -> None:
        ask = partial(self._session.prompt, self._message, handle_sigint=False)
        try:
            line = await trio.to_thread.run_sync(ask)
        except EOFError:
            self._shell.has_quit = True
            return
        with trio.CancelScope() as self._command:
            await self._shell.run_line(line)

    def _message(self) -> StyleAndTextTuples:
        state = self._shell.connection.present
        number = len(self._shell.history)
        return [("", "coord "), (STATE_COLOURS[state], state.value), ("", f" {number}> ")]

    async def _take_signals(self) -> None:
        """Ctrl-C cancels the running command. SIGTERM and SIGHUP end the shell."""
        hangup = [unix.SIGHUP] if unix.IS_HERE else []
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM, *hangup) as arriving:
            async for number in arriving:
                self._command.cancel()
                if number != signal.SIGINT:
                    self._shell.has_quit = True
                    app = self._session.app
                    if app.is_running and app.loop is not None:
                        app.loop.call_soon_threadsafe(self._leave)

    def _leave(self) -> None:
        if self._session.app.is_running:
            self._session.app.exit(exception=EOFError())
