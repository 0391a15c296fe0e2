"""How the shell parses its lines and options."""

import pytest

from coord.cli.shell.syntax import UsageError, quoted, split
from coord.cli.shell.table import COMMANDS
from tests.cli.shell.in_memory import outcome, shell
from tests.client.conftest import autojump_clock, fake

__all__ = ["autojump_clock", "fake", "shell"]
OF_ZKCLI = """
addWatch m: | addauth | close | config c w s | connect | create s e c t: | delete v: | deleteall b:
| delquota n b N B | get s w b x | getAcl s | getAllChildrenNumber | getEphemerals | history
| listquota | ls s w R | printwatches | quit | reconfig s v: file: members: add: remove: | redo
| removewatches c d p r a l | set s v: b | setAcl s v: R | setquota n: b: N: B: | stat w | sync
| version | whoami
"""
"""The commands and options in the help of ZooKeeper 3.8.0's zkCli.sh, and those that 3.9 adds."""


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("get /a", ["get", "/a"]),
        ('set /a {"a":1}', ["set", "/a", '{"a":1}']),
        ("set /a 'two words'", ["set", "/a", "two words"]),
        ('set "/a b" ""', ["set", "/a b", ""]),
        ("  ls\t/ ", ["ls", "/"]),
    ],
)
def test_words_are_split_as_in_zkcli(line, words):
    assert split(line) == (words, "")
    assert split(" ".join(map(quoted, words))) == (words, "")


def test_options_may_stand_anywhere_and_be_combined_except_after_two_dashes():
    row = COMMANDS["create"]
    given = row.read(["-se", "/a", "-t", "5", "data"])
    assert (given.words, given.flags, given.values) == (("/a", "data"), {"s", "e"}, {"t": "5"})
    assert row.read(["/a", "--", "-e"]).words == ("/a", "-e")
    assert COMMANDS["set"].read(["/a", "-5"]).words == ("/a", "-5")
    with pytest.raises(UsageError, match="write: create"):
        row.read(["-t"])


def test_every_command_and_option_of_zkcli_is_there():
    for entry in OF_ZKCLI.replace("\n", " ").split("|"):
        name, *options = entry.split()
        assert set(options) <= set(COMMANDS[name].options.split()), name


async def test_help_lists_all_commands_or_explains_one(shell, capfd):
    listed = await outcome(shell, capfd, "help")
    assert [line.split()[0] for line in listed if line[0] != " "] == sorted(COMMANDS, key=str.lower)
    assert await outcome(shell, capfd, "help quit") == ["quit  Leave the shell."]
