"""The shell's commands on quotas."""

from tests.cli.shell.in_memory import outcome, shell
from tests.client.conftest import autojump_clock, fake

__all__ = ["autojump_clock", "fake", "shell"]


async def test_a_quota_keeps_its_other_limits(shell, capfd):
    await outcome(shell, capfd, "create /a", "setquota -n 3 /a", "setquota -b 9 /a")
    said = await outcome(shell, capfd, "listquota /a")
    assert said[0] == "Output quota for /a count=3,bytes=9"
