"""Every command of the shell, under zkCli.sh's name and with its options; `watch` is our own."""

from typing import Final

from coord.cli.shell import nodes, quotas, sessions
from coord.cli.shell.syntax import ShellCommand

COMMANDS: Final = {
    each.usage.split()[0]: each
    for module in (nodes, quotas, sessions)
    for each in vars(module).values()
    if isinstance(each, ShellCommand)
}
