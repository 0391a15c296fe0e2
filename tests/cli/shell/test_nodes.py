"""The shell's commands on znodes and their ACLs."""

import pytest

from tests.cli.shell.in_memory import outcome, shell
from tests.client.conftest import autojump_clock, fake

pytestmark = pytest.mark.short

__all__ = ["autojump_clock", "fake", "shell"]


@pytest.mark.parametrize("has_bar", [False, True])
async def test_a_version_may_be_a_word_and_the_stat_is_shown_on_request(shell, capfd, has_bar):
    shell.output.bar.is_shown = has_bar
    said = await outcome(shell, capfd, "create -p /a/b", "ls -s /a", "stat /a")
    assert said[:2] == ["/a/b", "b"]
    assert said[2:13] == said[13:]
    assert said[-1] == "numChildren = 1"
    for line in ("delete /a/b 7", "delete -v 0 /a/b 7", "set /a x 7", "delete -r -v 7 /a"):
        assert "BadVersion" in (await outcome(shell, capfd, line))[0]
    assert await outcome(shell, capfd, "delete -r /a", "ls") == ["zookeeper"]


async def test_a_dry_run_of_a_sequential_create_allows_a_znode_at_its_prefix(shell, capfd):
    await (await shell.zk()).create("/a")
    refused = await outcome(shell, capfd, "create --dry-run /a x")
    allowed = await outcome(shell, capfd, "create --dry-run -s /a x")
    assert ("exists" in str(refused).lower(), "exists" in str(allowed).lower()) == (True, False)


async def test_a_subtree_with_several_acls_gets_each_new_one_once(shell, capfd):
    lines = ("create /t", "create /t/a", "create /t/b x world:anyone:ra", "create /t/c")
    await outcome(shell, capfd, *lines)
    assert await outcome(shell, capfd, "setAcl -R -v 0 /t world:anyone:cdra") == []
