"""A shell that is connected to an ensemble in memory."""

import pytest
import trio.testing

from coord.cli.shell.output import Output
from coord.cli.shell.shell import Shell
from coord.cli.shell.table import COMMANDS

HOSTS = "one:1,two:2,three:3"


@pytest.fixture
async def shell(fake, monkeypatch):
    async def resolved(_addresses):
        """Skip the DNS lookup, which the fake ensemble's host names do not need."""

    monkeypatch.setattr("coord.cli.shell.shell.connect", fake.connect)
    monkeypatch.setattr("coord.cli.shell.shell.await_names", resolved)
    async with trio.open_nursery() as nursery:
        shell = Shell(nursery, COMMANDS, HOSTS, Output(as_json=False, colours=False))
        await shell.connection.open(HOSTS)
        yield shell
        await shell.connection.close()
        nursery.cancel_scope.cancel()


async def outcome(shell, capfd, *lines):
    """Run these lines in the shell; return the lines of stdout, then those of stderr."""
    for line in lines:
        await shell.run_line(line)
    await trio.testing.wait_all_tasks_blocked(0.01)  # so that watch events have arrived
    captured = capfd.readouterr()
    return [*captured.out.splitlines(), *captured.err.splitlines()]
