"""Commands on the shell's session, watches and history, and on the ensemble."""

from pathlib import Path
from typing import Final

import attrs

from coord import __version__
from coord.base.text.textfile import read_text
from coord.base.wire.address import members
from coord.cli.shell.shell import Shell
from coord.cli.shell.syntax import Arguments, UsageError, command, split, whole
from coord.cli.shell.watches import KINDS
from coord.cli.znode_format import data_record
from coord.client import NoWatcher

MODES: Final = {"PERSISTENT": False, "PERSISTENT_RECURSIVE": True}
"""Maps each mode of addWatch to whether it is recursive."""

HISTORY_SHOWN: Final = 100
CONFIG: Final = "/zookeeper/config"


@command("help [COMMAND]", words=(0, 1))
async def show_help(shell: Shell, given: Arguments) -> None:
    """List the commands, or explain one."""
    names = given.words or tuple(sorted(shell.commands, key=str.lower))
    if names[0] not in shell.commands:
        raise UsageError(f"unknown command {names[0]!r}: `help` lists the commands")
    rows = {name: shell.commands[name] for name in names}
    width = 0 if given.words else max(len(r.usage) for r in rows.values() if len(r.usage) < 50)
    lines = []
    for row in rows.values():
        gap = f"\n{'':{width}}" if 0 < width < len(row.usage) else ""
        lines.append(f"{row.usage:{width}}{gap}  {row.help}")
    value = {name: {"usage": row.usage, "help": row.help} for name, row in rows.items()}
    shell.output.show(value, lines)


@command("connect [HOSTS]", words=(0, 1))
async def connect(shell: Shell, given: Arguments) -> None:
    """Close the session and open a new one, on HOSTS if given."""
    shell.watches.clear()
    await shell.connection.open(given.words[0] if given.words else shell.hosts)
    zk = await shell.zk()
    shell.output.show({"session": f"0x{zk.session.id:x}"}, [f"session 0x{zk.session.id:x}"])


@command("close", words=(0, 0))
async def close(shell: Shell, _given: Arguments) -> None:
    """Close the session."""
    shell.watches.clear()
    await shell.connection.close()
    shell.output.show({"closed": shell.connection.hosts}, [])


@command("quit", words=(0, 0))
async def end(shell: Shell, _given: Arguments) -> None:
    """Leave the shell."""
    shell.has_quit = True


exit_ = attrs.evolve(end, usage="exit")


@command("history", words=(0, 0))
async def history(shell: Shell, _given: Arguments) -> None:
    """List this shell's lines with their numbers."""
    lines = list(enumerate(shell.history))[-HISTORY_SHOWN:]
    shell.output.show(
        [{"number": number, "line": line} for number, line in lines],
        [f"{number} - {line}" for number, line in lines],
    )


@command("redo NUMBER")
async def redo(shell: Shell, given: Arguments) -> None:
    """Run a line of the history again."""
    number = whole(given.words[0], "a line's number")
    if not 0 <= number < len(shell.history) - 1:
        raise UsageError(f"the history has no line {number}: `history` lists the lines")
    line = shell.history[number]
    if split(line)[0][0] == "redo":  # a failed `redo` stays in the history, and could loop
        raise UsageError(f"line {number} is a redo itself: name the line that it repeats")
    shell.history.pop()  # as in zkCli.sh, the history gets the repeated line instead of `redo`
    await shell.run_line(line)


@command("addWatch [-m PERSISTENT|PERSISTENT_RECURSIVE] PATH", "m:")
async def add_watch(shell: Shell, given: Arguments) -> None:
    """Print every event of PATH, and of its descendants unless -m PERSISTENT."""
    mode = given.values.get("m", "PERSISTENT_RECURSIVE")
    if mode not in MODES:
        raise UsageError(f"the mode -m of addWatch must be {' or '.join(MODES)}, not {mode!r}")
    await shell.watches.add(await shell.zk(), given.path, recursive=MODES[mode])
    shell.output.show({"watched": given.path, "mode": mode}, [])


@command("removewatches PATH [-c|-d|-p|-r|-a] [-l]", "c d p r a l")
async def remove_watches(shell: Shell, given: Arguments) -> None:
    """Remove watches: -c on children, -d on data, -p persistent, -r recursive, -a all."""
    asked = [kind for kind in KINDS if kind[0] in given.flags]
    if not shell.watches.remove(given.path, asked[:1] or KINDS):
        raise NoWatcher(given.path)
    shell.output.show({"removed": given.path}, [])


@command("printwatches [on|off]", words=(0, 1))
async def print_watches(shell: Shell, given: Arguments) -> None:
    """Show or set whether events are printed."""
    if given.words:
        if given.words[0] not in ("on", "off"):
            raise UsageError(f"printwatches takes on or off, not {given.words[0]!r}")
        shell.watches.are_printed = given.words[0] == "on"
    word = "on" if shell.watches.are_printed else "off"
    shell.output.show({"printwatches": word}, [f"printwatches is {word}"])


@command("config [-c] [-w] [-s]", "c w s", words=(0, 0))
async def config(shell: Shell, given: Arguments) -> None:
    """Show the members; with -c, only their client addresses."""
    zk = await shell.zk()
    found = await zk.get_config()
    if "w" in given.flags:
        await shell.watches.read(zk, CONFIG)
    text = found.data.decode()
    if "c" in given.flags:
        text = ",".join(map(str, members(text)))
    shell.output.show_with_stat(data_record(text.encode()), [text], found.stat, given)


@command(
    "reconfig [-s] [-v VERSION] [-file PATH | -members SERVERS | [-add SERVERS] [-remove IDS]]",
    "s v: file: members: add: remove:",
    words=(0, 0),
)
async def reconfig(shell: Shell, given: Arguments) -> None:
    """Change the members."""
    values = given.values
    whole = {"file", "members"} & values.keys()
    if len(whole) > 1 or (whole and {"add", "remove"} & values.keys()):
        raise UsageError(
            "reconfig got options that exclude each other: give only one of -file, -members, or"
            " -add and -remove"
        )
    if not whole and not {"add", "remove"} & values.keys():
        raise UsageError("reconfig needs a change: name it with -add, -remove, -members or -file")
    members = values.get("members")
    if "file" in values:
        written = map(str.strip, read_text(Path(values["file"])).splitlines())
        members = ",".join(line for line in written if line.startswith("server."))
    found = await (await shell.zk()).reconfig(
        joining=values.get("add"),
        leaving=values.get("remove"),
        new_members=members,
        from_config=int(values.get("v", "-1"), 16),
    )
    lines = ["Committed new configuration:", found.data.decode()]
    shell.output.show_with_stat(data_record(found.data), lines, found.stat, given)


@command("version", words=(0, 0))
async def show_version(shell: Shell, _given: Arguments) -> None:
    """Show the version of this shell."""
    shell.output.show({"version": __version__}, [f"coord CLI version: {__version__}"])
