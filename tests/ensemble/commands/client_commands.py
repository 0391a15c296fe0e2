"""Finds the commands of `coord` that run on every system, except the server `coord http`."""

import click

from coord.cli.main import NEED_UNIX, main


def commands(group=main, above=""):
    context = click.Context(group)
    for name in group.list_commands(context):
        # Skip Unix-only commands, and `coord http`, which is a server and never exits.
        if above or name not in {*NEED_UNIX, "http"}:
            command = group.get_command(context, name)
            if isinstance(command, click.Group):
                yield from commands(command, f"{above}{name} ")
            else:
                yield above + name, command


COMMANDS = dict(commands())
