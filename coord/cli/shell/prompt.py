"""The interactive shell: a thread edits lines, and Trio runs the commands.

prompt_toolkit uses asyncio, so it runs in a worker thread while the user types a line. To complete
a path, the thread asks Trio to ask the servers. Events are printed above the prompt.
"""

import os
import signal
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import attrs
import trio
from prompt_toolkit import PromptSession
from prompt_toolkit.completion import CompleteEvent, Completer, Completion
from prompt_toolkit.document import Document
from prompt_toolkit.formatted_text import StyleAndTextTuples
from prompt_toolkit.history import FileHistory, History, InMemoryHistory
from prompt_toolkit.lexers import Lexer
from prompt_toolkit.output import ColorDepth
from prompt_toolkit.patch_stdout import StdoutProxy

from coord import unix
from coord.cli.shell.shell import Shell, ShellSession
from coord.cli.shell.syntax import ShellCommand, quoted, split_open
from coord.client import State, ZooKeeperError
from coord.client.errors import ClientClosed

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


@attrs.frozen
class Fragment:
    """The word that the user is typing."""

    before: tuple[str, ...]
    text: str
    quote: str
    """Its opening quote, or ""."""

    @classmethod
    def of(cls, line: str) -> "Fragment | None":
        """Return the last word of a line, or None if a quote has just closed it."""
        words, quote = split_open(line)
        if quote:
            return cls(tuple(words[:-1]), words[-1], quote)
        if not line or line[-1].isspace():
            return cls(tuple(words), "", "")
        if not line.endswith(words[-1]):
            return None
        return cls(tuple(words[:-1]), words[-1], "")

    def replaced_by(self, word: str) -> str:
        """Return the text that replaces the fragment."""
        return self.quote + word if self.quote else quoted(word)

    @property
    def length(self) -> int:
        """The number of characters to replace."""
        return len(self.text) + len(self.quote)


class LiveTree:
    """Lists children for prompt_toolkit's thread."""

    def __init__(self, connection: ShellSession, token: trio.lowlevel.TrioToken) -> None:
        self._connection = connection
        self._token = token

    def children(self, parent: str) -> list[str]:
        """Call `fetch` from another thread."""
        try:
            return trio.from_thread.run(self.fetch, parent, trio_token=self._token)
        except (trio.RunFinishedError, trio.Cancelled):
            return []  # the shell is ending

    async def fetch(self, parent: str) -> list[str]:
        """Return the children's names, or none if that takes too long or there are too many."""
        zk = self._connection.client_nowait
        if zk is None:
            return []
        with (
            trio.move_on_after(COMPLETED_WITHIN_S),
            suppress(ZooKeeperError, ClientClosed, ValueError),
        ):
            stat = await zk.exists(parent)
            if stat is not None and stat.num_children <= CHILDREN_MAX:
                return sorted(await zk.get_children(parent))
        return []


class ShellCompleter(Completer):
    """Completes commands, options and paths."""

    def __init__(
        self, commands: Mapping[str, ShellCommand], children: Callable[[str], Sequence[str]]
    ) -> None:
        self._commands = commands
        self._children = children

    def get_completions(self, document: Document, _event: CompleteEvent) -> Iterable[Completion]:
        """Yield the completions at the cursor."""
        fragment = Fragment.of(document.text_before_cursor)
        if fragment is None:
            return
        for word, shown in self.choices(fragment):
            yield Completion(
                fragment.replaced_by(word), start_position=-fragment.length, display=shown
            )

    def choices(self, fragment: Fragment) -> Iterable[tuple[str, str]]:
        """Yield each completion with its label."""
        if not fragment.before or fragment.before == ("help",):
            for name in sorted(self._commands, key=str.lower):
                if name.lower().startswith(fragment.text.lower()):
                    yield name, name
        elif fragment.text.startswith("-") and fragment.before[0] in self._commands:
            for option in self._commands[fragment.before[0]].options.split():
                if f"-{option}".startswith(fragment.text):
                    yield f"-{option.removesuffix(':')}", f"-{option.removesuffix(':')}"
        elif fragment.text.startswith("/"):
            parent, _slash, start = fragment.text.rpartition("/")
            for name in self._children(parent or "/"):
                if name.startswith(start):
                    yield f"{parent}/{name}", name


class ShellHistory(FileHistory):
    """The history file, without passwords."""

    def store_string(self, string: str) -> None:
        """Save a line."""
        words, _quote = split_open(string)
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
    """Open the history file. If that fails, keep the history in memory."""
    if path is None:
        return InMemoryHistory()
    try:
        path.parent.mkdir(0o700, parents=True, exist_ok=True)
        os.close(os.open(path, os.O_RDWR | os.O_CREAT, 0o600))
    except OSError:
        return InMemoryHistory()
    return ShellHistory(str(path))


def default_history() -> Path | None:
    """Return the default history file, or None for a user without a home."""
    try:
        state = os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state"
    except RuntimeError:
        return None
    return Path(state) / "coord" / "shell_history"


class Prompt:
    """Reads lines, and has the shell run them."""

    def __init__(self, shell: Shell, history: Path | None) -> None:
        self._shell = shell
        self._command = trio.CancelScope()
        tree = LiveTree(shell.connection, trio.lowlevel.current_trio_token())
        self._session: PromptSession[str] = PromptSession(
            history=open_history(history),
            completer=ShellCompleter(shell.commands, tree.children),
            complete_in_thread=True,
            complete_while_typing=False,  # each completion asks the servers
            lexer=CommandLexer(shell),
            color_depth=ColorDepth.DEPTH_1_BIT if os.environ.get("NO_COLOR") else None,
        )

    async def run(self) -> None:
        """Run until `quit`, the end of the input, SIGTERM or SIGHUP."""
        aside = StdoutProxy(raw=True)
        self._shell.output.aside = aside
        self._shell.tells_states = True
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
        try:
            line = await trio.to_thread.run_sync(self._ask)
        except EOFError:
            self._shell.has_quit = True
            return
        with trio.CancelScope() as self._command:
            await self._shell.run_line(line)

    def _ask(self) -> str:
        return self._session.prompt(self._message, handle_sigint=False)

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
