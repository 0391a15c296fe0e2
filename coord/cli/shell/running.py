"""Runs `coord shell`: one command, a script, or a prompt."""

import os
import stat
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import BinaryIO, NoReturn

import trio

from coord.base.text.textfile import UnknownEncoding, lines_of
from coord.cli.output import explained
from coord.cli.shell.output import Output
from coord.cli.shell.shell import DONE, Shell
from coord.cli.shell.table import COMMANDS
lazy from coord.cli.shell.prompt import Prompt


def run_shell(
    hosts: str, history: Path | None, command: Sequence[str], *, as_json: bool, stop_on_error: bool
) -> NoReturn:
    """Run the shell, and exit with its status."""
    colours = sys.stdout.isatty() and not command and not os.environ.get("NO_COLOR")
    output = Output(as_json=as_json, colours=colours)
    with explained({}):
        # Ctrl-C must not hit one of the client's tasks: the session could not be closed then.
        run = partial(_run, hosts, output, history, command, stop_on_error=stop_on_error)
        sys.exit(trio.run(run, restrict_keyboard_interrupt_to_checkpoints=True))


async def _run(
    hosts: str,
    output: Output,
    history: Path | None,
    command: Sequence[str],
    *,
    stop_on_error: bool = True,
) -> int:
    async with trio.open_nursery() as nursery:
        opened = Shell(nursery, COMMANDS, hosts, output)
        opened.is_interactive = not command and sys.stdin.isatty()
        await opened.connection.open(hosts)
        if command:
            await opened.run(command, follows_watches=True)
            if opened.status == DONE:
                await opened.watches.wait_until_none()
        elif sys.stdin.isatty() and sys.stdout.isatty():
            await Prompt(opened, history).run()
        else:
            stops = stop_on_error and not opened.is_interactive  # who types sees the error
            await run_script(opened, sys.stdin.buffer, stop_on_error=stops)
        await opened.connection.close()
        nursery.cancel_scope.cancel()
    return opened.status


async def run_script(opened: Shell, script: BinaryIO, *, stop_on_error: bool = True) -> None:
    """Run a script's lines. If the script is a file, check its encoding first."""
    is_file = _is_file(script)
    try:
        lines = iter(list(lines_of(script))) if is_file else lines_of(script)
        while not opened.has_quit and not (stop_on_error and opened.status != DONE):
            if is_file:
                line = next(lines, None)
            else:  # a pipe or a keyboard may block
                line = await trio.to_thread.run_sync(next, lines, None, abandon_on_cancel=True)
            if line is None:
                return
            await opened.run_line(line)
    except UnknownEncoding as error:
        opened.refuse(f"cannot read the script: {error}")


def _is_file(script: BinaryIO) -> bool:
    """Ask for the file's type, because on Windows a pipe claims to be seekable."""
    try:
        return stat.S_ISREG(os.fstat(script.fileno()).st_mode)
    except OSError:  # it has no descriptor
        return script.seekable()
