"""The command `coord`: a group with one file for each command, imported when it is called."""

import os
import signal
from importlib import import_module
from keyword import iskeyword
from types import FrameType

import click

from coord.cli.hangups import Hangups

COMMANDS = {
    "backup": "coord.cli.backup",
    "dev": "coord.cli.dev",
    "elect": "coord.cli.hold",
    "export": "coord.cli.export",
    "import": "coord.cli.importing",
    "leader": "coord.cli.ensemble",
    "lock": "coord.cli.hold",
    "member": "coord.cli.member",
    "migrate": "coord.cli.migrate",
    "quorum": "coord.cli.quorum",
    "rescue": "coord.cli.rescue",
    "restore": "coord.cli.restore",
    "serve": "coord.cli.serve",
    "settings": "coord.cli.ensemble",
    "shell": "coord.cli.shell.command",
    "status": "coord.cli.status",
    "watch": "coord.cli.watch",
}
"""Command -> its module, which holds a click command of the same name: `import_` for `import`."""
SERVICES = frozenset({"dev", "elect", "lock", "migrate", "serve", "watch"})
"""These may run as services, and so may `backup --follow`: `Hangups` takes their SIGHUP."""


class Commands(click.Group):
    """Imports a command's module only when it is needed: a replica must not wait for the shell."""

    def list_commands(self, _context: click.Context) -> list[str]:
        """All names."""
        return sorted(COMMANDS)

    def get_command(self, _context: click.Context, name: str) -> click.Command | None:
        """The command of that name."""
        if name not in COMMANDS:
            return None
        attribute = f"{name}_" if iskeyword(name) else name
        command: click.Command = getattr(import_module(COMMANDS[name]), attribute)
        return command

    def resolve_command(
        self, context: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the command; a service takes SIGHUP before its imports, which last a second."""
        if args[0] in SERVICES or "--follow" in args or args[:2] == ["backup", "follow"]:
            context.obj = context.with_resource(Hangups())
        return super().resolve_command(context, args)

    def invoke(self, context: click.Context) -> object:
        """Carry out the command; as process 1 of a container, too, it ends when it is told to."""
        if os.getpid() == 1:  # the kernel keeps from it what it does not handle
            signal.signal(signal.SIGTERM, _end)
        return super().invoke(context)


def _print_version(context: click.Context, _option: click.Parameter, is_asked: bool) -> None:  # noqa: FBT001 - click's way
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
    help="Show the version, the commit where it is known, and whether it is compiled.",
)
def main() -> None:
    """A ZooKeeper-compatible coordination service with flexible quorums."""


def _end(number: int, _frame: FrameType | None) -> None:
    """End as any other process would."""
    os._exit(128 + number)
