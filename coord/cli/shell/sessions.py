"""Commands on the shell's session, watches and history, and on the ensemble."""

from typing import Final

from coord.cli.shell.shell import Shell
from coord.cli.shell.syntax import Arguments, UsageError, whole
from coord.cli.shell.watches import KINDS, Kind
from coord.client import NoWatcher

MODES: Final = {"PERSISTENT": False, "PERSISTENT_RECURSIVE": True}
"""Maps each mode of addWatch to whether it is recursive."""

HISTORY_SHOWN: Final = 100


async def show_help(shell: Shell, given: Arguments) -> None:
    """List the commands, or explain one."""
    names = given.words or tuple(sorted(shell.commands, key=str.lower))
    unknown = [name for name in names if name not in shell.commands]
    if unknown:
        raise UsageError(f"unknown command {unknown[0]!r}")
    rows = [(name, shell.commands[name]) for name in names]
    width = 0 if given.words else max(len(row.usage) for _name, row in rows if len(row.usage) < 50)
    lines = []
    for _name, row in rows:
        if len(row.usage) > width and not given.words:
            lines.append(row.usage)
            lines.append(f"{'':{width}}  {row.help}")
        else:
            lines.append(f"{row.usage:{width}}  {row.help}")
    value = {name: {"usage": row.usage, "help": row.help} for name, row in rows}
    shell.output.show(value, lines)


async def connect(shell: Shell, given: Arguments) -> None:
    """Close the session and open a new one, on HOSTS if given."""
    shell.watches.clear()
    await shell.connection.open(given.words[0] if given.words else shell.hosts)
    zk = await shell.zk()
    shell.output.show({"session": f"0x{zk.session.id:x}"}, [f"session 0x{zk.session.id:x}"])


async def close(shell: Shell, _given: Arguments) -> None:
    """Close the session."""
    shell.watches.clear()
    await shell.connection.close()
    shell.output.show({"closed": shell.connection.hosts}, [])


async def end(shell: Shell, _given: Arguments) -> None:
    """Leave the shell."""
    shell.has_quit = True


async def history(shell: Shell, _given: Arguments) -> None:
    """List this shell's lines with their numbers."""
    lines = list(enumerate(shell.history))[-HISTORY_SHOWN:]
    shell.output.show(
        [{"number": number, "line": line} for number, line in lines],
        [f"{number} - {line}" for number, line in lines],
    )


async def redo(shell: Shell, given: Arguments) -> None:
    """Run a line of the history again."""
    number = whole(given.words[0], "a line's number")
    if not 0 <= number < len(shell.history) - 1:
        raise UsageError(f"there is no line {number}")
    line = shell.history[number]
    shell.history.pop()  # as in zkCli.sh, the history gets the repeated line instead of `redo`
    await shell.run_line(line)


async def add_watch(shell: Shell, given: Arguments) -> None:
    """Print every event of PATH, and of its descendants unless -m PERSISTENT."""
    mode = given.values.get("m", "PERSISTENT_RECURSIVE")
    if mode not in MODES:
        raise UsageError(f"a mode is {' or '.join(MODES)}, not {mode!r}")
    await shell.watches.add(await shell.zk(), given.words[0], recursive=MODES[mode])
    shell.output.show({"watched": given.words[0], "mode": mode}, [])


KIND_OF: Final[dict[str, Kind]] = {
    "c": "children",
    "d": "data",
    "p": "persistent",
    "r": "recursive",
}


async def remove_watches(shell: Shell, given: Arguments) -> None:
    """Remove watches: -c on children, -d on data, -p persistent, -r recursive, -a all."""
    path = given.words[0]
    asked = [kind for flag, kind in KIND_OF.items() if flag in given.flags]
    if not shell.watches.remove(path, frozenset(asked[:1] or KINDS)):
        raise NoWatcher(path)
    shell.output.show({"removed": path}, [])


async def print_watches(shell: Shell, given: Arguments) -> None:
    """Show or set whether events are printed."""
    if given.words:
        if given.words[0] not in ("on", "off"):
            raise UsageError("write: printwatches on|off")
        shell.watches.are_printed = given.words[0] == "on"
    word = "on" if shell.watches.are_printed else "off"
    shell.output.show({"printwatches": word}, [f"printwatches is {word}"])
