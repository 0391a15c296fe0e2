"""The command `coord`. It imports a subcommand's module only when that is called."""

import os
import signal
import sys
from importlib import import_module
from keyword import iskeyword
from typing import Any

import click
from click.shell_completion import CompletionItem

from coord import unix
from coord.cli.hangups import Hangups
from coord.lazy import lasting_imports

COMMANDS = {
    "backup": ("backup", "Take a backup, or check one."),
    "config": ("config", "Keep znodes as files in a folder: diff, apply, fetch."),
    "dev": ("dev", "Run a local ensemble for development."),
    "elect": ("lock", "Run a command while being the elected leader."),
    "entrypoint": ("entrypoint", "Start a container, also in the place of ZooKeeper's image."),
    "export": ("export", "Turn a backup into the data of ZooKeeper servers."),
    "history": ("history", "Show the past versions of a znode, or revert to one."),
    "import": ("importing", "Turn the data of a ZooKeeper server into a backup."),
    "init": ("init", "Write the files of a production ensemble."),
    "leader": ("ensemble", "Hand the leadership to another replica."),
    "lock": ("lock", "Run a command while holding a lock."),
    "member": ("member", "List or change the ensemble's members."),
    "migrate": ("migrate", "Move from a running ZooKeeper to an empty ensemble."),
    "quorum": ("quorum", "Check, compare and change quorum systems."),
    "rescue": ("rescue", "Found a new ensemble from a surviving replica's data."),
    "restore": ("restore", "Found a new ensemble from a backup."),
    "serve": ("serve", "Run one replica."),
    "settings": ("ensemble", "Show or change the settings that all replicas share."),
    "shell": ("shell.command", "Run commands on znodes, as zkCli.sh does."),
    "status": ("status", "Show every replica, and say what is wrong."),
    "watch": ("watch", "Print a znode's data after each change."),
}
"""Each command's module, and its line in `--help`, which must not import the module."""
SERVICES = frozenset({"dev", "elect", "lock", "migrate", "serve", "watch"})
"""These and `backup --follow` may run as services, where SIGHUP can mean a rotated log."""
NEED_UNIX = frozenset(
    {
        "backup",
        "dev",
        "entrypoint",
        "export",
        "history",
        "import",
        "init",
        "migrate",
        "rescue",
        "restore",
        "serve",
    }
)
"""These run replicas, or handle their files."""


class Commands(click.Group):
    """Imports commands on demand, so that a replica does not wait for the shell's imports."""

    def main(self, *arguments: Any, **options: Any) -> Any:
        """Run with the arguments as typed. On Windows click would expand `*`, `~`, `$` and `%`."""
        options["windows_expand_args"] = False
        return super().main(*arguments, **options)

    def list_commands(self, _context: click.Context) -> list[str]:
        """Return all names."""
        return sorted(COMMANDS)

    def get_command(self, _context: click.Context, name: str) -> click.Command | None:
        """Import the command. Its function has the same name, plus `_` if that is a keyword."""
        if name not in COMMANDS:
            return None
        if name in NEED_UNIX and not unix.IS_HERE:
            print(
                f"coord: `coord {name}` needs Linux, macOS or FreeBSD. On Windows run it in WSL or"
                " in a container; `coord shell`, `status`, `lock` and `watch` reach it from here.",
                file=sys.stderr,
            )
            sys.exit(2)
        attribute = f"{name}_" if iskeyword(name) else name
        with lasting_imports():
            module = import_module(f"coord.cli.{COMMANDS[name][0]}")
        command: click.Command = getattr(module, attribute)
        return command

    def format_commands(self, _context: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands in `--help`."""
        with formatter.section("Commands"):
            formatter.write_dl([(name, line) for name, (_module, line) in COMMANDS.items()])

    def shell_complete(self, context: click.Context, incomplete: str) -> list[CompletionItem]:
        """Return the commands and options with this prefix."""
        names = [name for name in COMMANDS if name.startswith(incomplete)]
        commands = [CompletionItem(name, help=COMMANDS[name][1]) for name in names]
        return commands + click.Command.shell_complete(self, context, incomplete)

    def resolve_command(
        self, context: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the command. For a service, handle SIGHUP before the slow imports."""
        if unix.IS_HERE:
            if args[0] in SERVICES or "--follow" in args or args[:2] == ["backup", "follow"]:
                context.obj = context.with_resource(Hangups())
            unix.pthread_sigmask(unix.SIG_UNBLOCK, {unix.SIGHUP})  # blocked by `coord.__main__`
        return super().resolve_command(context, args)

    def invoke(self, context: click.Context) -> object:
        """Run the command."""
        # The kernel drops the signals that a container's first process does not handle.
        if os.getpid() == 1:
            signal.signal(signal.SIGTERM, lambda number, _frame: os._exit(128 + number))
        return super().invoke(context)


def _print_version(context: click.Context, _option: click.Parameter, is_asked: object) -> None:
    if is_asked:
        from coord.cli.version import version

        print(version())
        context.exit()


@click.command(cls=Commands, context_settings={"help_option_names": ["-h", "--help"]})
@click.option(
    "--version",
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=_print_version,
    help="Show the version and the commit, and whether coord is compiled.",
)
def main() -> None:
    """A ZooKeeper-compatible coordination service with flexible quorums."""
