"""The shell with a prompt: lines are edited in a thread, commands are carried out by Trio.

prompt_toolkit is written with asyncio; it runs in a worker thread for as long as one line is being
written. To complete a path, a thread asks Trio, which asks the servers, limited in time and size.
Events that come meanwhile are written above the prompt.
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
"""What holds a password, or was to: it is not written to the history's file."""

STATE_COLOURS: Final = {
    State.CONNECTED: "ansigreen",
    State.READ_ONLY: "ansiyellow",
    State.AWAY: "ansiyellow",
    State.EXPIRED: "ansired",
    State.CLOSED: "ansired",
}


COMPLETED_WITHIN_S: Final = 1.0
"""After this there is no completion."""

CHILDREN_MAX: Final = 10_000
"""Under a parent with more, nothing is completed: nobody could choose, and the list is long."""


@attrs.frozen
class Fragment:
    """What is being written."""

    before: tuple[str, ...]
    """The words before it."""
    text: str
    """What there is of the word."""
    quote: str
    """The quote it began with, or ""."""

    @classmethod
    def of(cls, line: str) -> "Fragment | None":
        """Return what stands at the end of a line; None where a word has just been closed."""
        words, quote = split_open(line)
        if quote:
            return cls(tuple(words[:-1]), words[-1], quote)
        if not line or line[-1].isspace():
            return cls(tuple(words), "", "")
        if not line.endswith(words[-1]):
            return None
        return cls(tuple(words[:-1]), words[-1], "")

    def replaced_by(self, word: str) -> str:
        """Return what to write in its place."""
        return self.quote + word if self.quote else quoted(word)

    @property
    def length(self) -> int:
        """Number of characters to take away for that."""
        return len(self.text) + len(self.quote)


class LiveTree:
    """The servers' tree, as a thread of prompt_toolkit may ask for it."""

    def __init__(self, connection: ShellSession, token: trio.lowlevel.TrioToken) -> None:
        self._connection = connection
        self._token = token

    def children(self, parent: str) -> list[str]:
        """Return what `fetch` does; from another thread than Trio's."""
        try:
            return trio.from_thread.run(self.fetch, parent, trio_token=self._token)
        except (trio.RunFinishedError, trio.Cancelled):
            return []  # the shell is ending

    async def fetch(self, parent: str) -> list[str]:
        """Return the names of children; none where they cannot be had soon, or are too many."""
        zk = self._connection.client_nowait()
        if zk is None:
            return []
        with trio.move_on_after(COMPLETED_WITHIN_S):
            try:
                stat = await zk.exists(parent)
                if stat is not None and stat.num_children <= CHILDREN_MAX:
                    return sorted(await zk.get_children(parent))
            except (ZooKeeperError, ClientClosed, ValueError):
                return []
        return []


class ShellCompleter(Completer):
    """Completes a line of a shell."""

    def __init__(
        self, commands: Mapping[str, ShellCommand], children: Callable[[str], Sequence[str]]
    ) -> None:
        self._commands = commands
        self._children = children

    def get_completions(self, document: Document, _event: CompleteEvent) -> Iterable[Completion]:
        """Yield what may stand at the cursor."""
        fragment = Fragment.of(document.text_before_cursor)
        if fragment is None:
            return
        for word, shown in self.choices(fragment):
            yield Completion(
                fragment.replaced_by(word), start_position=-fragment.length, display=shown
            )

    def choices(self, fragment: Fragment) -> Iterable[tuple[str, str]]:
        """Yield the words that may stand there, and how each is shown."""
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
    """Lines of earlier shells, without secrets."""

    def store_string(self, string: str) -> None:
        """Keep a line in the file."""
        words, _quote = split_open(string)
        if not words or not words[0].startswith(SECRET):
            super().store_string(string)


class CommandLexer(Lexer):
    """Colours the command, and what is none."""

    def __init__(self, shell: Shell) -> None:
        self._shell = shell

    def lex_document(self, document: Document) -> Callable[[int], StyleAndTextTuples]:
        """Return what colours a line."""

        def line(number: int) -> StyleAndTextTuples:
            text = document.lines[number]
            name = text.strip().split(" ", 1)[0]
            start = text.find(name) + len(name)
            known = name in self._shell.commands
            return [("bold ansigreen" if known else "ansired", text[:start]), ("", text[start:])]

        return line


def open_history(path: Path | None) -> History:
    """Return the lines of earlier shells; those of this one only where no file can be kept."""
    if path is None:
        return InMemoryHistory()
    try:
        path.parent.mkdir(0o700, parents=True, exist_ok=True)
        os.close(os.open(path, os.O_RDWR | os.O_CREAT, 0o600))
    except OSError:
        return InMemoryHistory()
    return ShellHistory(str(path))


def default_history() -> Path | None:
    """Return where the lines of earlier shells are kept; None for a user without a home."""
    try:
        state = os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state"
    except RuntimeError:
        return None
    return Path(state) / "coord" / "shell_history"


class Prompt:
    """Asks for lines and lets the shell carry them out."""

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
        """Go on until `quit`, the end of the input, SIGTERM or SIGHUP."""
        aside = StdoutProxy(raw=True)
        self._shell.output.aside = aside
        self._shell.tells_states = True
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._take_signals)
                while not self._shell.has_quit:
                    with suppress(KeyboardInterrupt):  # Ctrl-C at the prompt: another line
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
        """Ctrl-C ends the command that runs, the others end the shell."""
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
