"""Commands on the ensemble: its configuration, its version."""

from pathlib import Path

from coord import __version__
from coord.cli.shell.shell import Shell
from coord.cli.shell.syntax import Arguments, UsageError
from coord.cli.znode import data_record, stat_record, stat_text
from coord.client.ensemble import members
from coord.textfile import read_text

CONFIG = "/zookeeper/config"


async def config(shell: Shell, given: Arguments) -> None:
    """Show the members; with -c, only their client addresses."""
    zk = await shell.zk()
    found = await zk.get_config()
    if "w" in given.flags:
        await shell.watches.read(zk, CONFIG)
    text = found.data.decode()
    if "c" in given.flags:
        text = ",".join(map(str, members(text)))
    value = {**data_record(text.encode()), "stat": stat_record(found.stat)}
    shell.output.show(value, [text, *(stat_text(found.stat) if "s" in given.flags else ())])


async def reconfig(shell: Shell, given: Arguments) -> None:
    """Change the members."""
    values = given.values
    whole = {"file", "members"} & values.keys()
    if len(whole) > 1 or (whole and {"add", "remove"} & values.keys()):
        raise UsageError("-file, -members, and -add with -remove exclude each other")
    if not whole and not {"add", "remove"} & values.keys():
        raise UsageError("write: -add, -remove, -members or -file with what there shall be")
    members = values.get("members")
    if "file" in values:
        members = _members_of(Path(values["file"]))
    found = await (await shell.zk()).reconfig(
        joining=values.get("add"),
        leaving=values.get("remove"),
        new_members=members,
        from_config=int(values.get("v", "-1"), 16),
    )
    lines = ["Committed new configuration:", found.data.decode()]
    value = {**data_record(found.data), "stat": stat_record(found.stat)}
    shell.output.show(value, [*lines, *(stat_text(found.stat) if "s" in given.flags else ())])


def _members_of(path: Path) -> str:
    lines = (line.strip() for line in read_text(path).splitlines())
    return ",".join(line for line in lines if line.startswith("server."))


async def show_version(shell: Shell, _given: Arguments) -> None:
    """Show the version of this shell."""
    shell.output.show({"version": __version__}, [f"coord CLI version: {__version__}"])
