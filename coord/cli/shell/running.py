"""What `coord shell` does: it runs one command, the commands of a script, or a prompt."""

import os
import sys
from collections import deque
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import BinaryIO, NoReturn

import trio

from coord.cli.console import INTERRUPTED
from coord.cli.shell.output import Output
from coord.cli.shell.shell import DONE, Shell
from coord.cli.shell.table import COMMANDS
from coord.textfile import UnknownEncoding, lines_of


def run_shell(
    hosts: str, history: Path | None, command: Sequence[str], *, as_json: bool
) -> NoReturn:
    """Run the shell, and end this process with the exit status."""
    is_prompt = not command and sys.stdin.isatty() and sys.stdout.isatty()
    colours = sys.stdout.isatty() and not command and not os.environ.get("NO_COLOR")
    output = Output(as_json=as_json, colours=colours)
    try:
        if is_prompt:
            sys.exit(trio.run(_prompt, hosts, output, history))
        # Ctrl-C must not strike a task of the client: that could not close its session then.
        sys.exit(
            trio.run(_run, hosts, output, command, restrict_keyboard_interrupt_to_checkpoints=True)
        )
    except KeyboardInterrupt:
        sys.exit(INTERRUPTED)
    except BaseExceptionGroup as group:
        if group.subgroup(KeyboardInterrupt) is None:
            raise
        sys.exit(INTERRUPTED)


async def _run(hosts: str, output: Output, command: Sequence[str]) -> int:
    async with trio.open_nursery() as nursery:
        opened = Shell(nursery, COMMANDS, hosts, output)
        await opened.connection.open(hosts)
        if command:
            await opened.run(command)
            if opened.status == DONE:
                await opened.watches.wait_until_none()
        else:
            await run_script(opened, sys.stdin.buffer)
        await opened.connection.close()
        nursery.cancel_scope.cancel()
    return opened.status


async def run_script(opened: Shell, script: BinaryIO) -> None:
    """Carry out the lines of a script: those of a file only if all of it can be read."""
    is_file = script.seekable()
    try:
        if is_file:
            begin = script.tell()
            deque(lines_of(script), maxlen=0)
            script.seek(begin)
        lines = lines_of(script)
        while not opened.has_quit:
            line = next(lines, None) if is_file else await _awaited(lines)
            if line is None:
                return
            await opened.run_line(line)
    except UnknownEncoding as error:
        opened.refuse(f"the script: {error}")


async def _awaited(lines: Iterator[str]) -> str | None:
    """The next line from a program or a keyboard, which may take its time."""
    return await trio.to_thread.run_sync(next, lines, None, abandon_on_cancel=True)


async def _prompt(hosts: str, output: Output, history: Path | None) -> int:
    from coord.cli.shell.prompt import Prompt, default_history

    async with trio.open_nursery() as nursery:
        opened = Shell(nursery, COMMANDS, hosts, output)
        await opened.connection.open(hosts)
        await Prompt(opened, history or default_history()).run()
        await opened.connection.close()
        nursery.cancel_scope.cancel()
    return opened.status
