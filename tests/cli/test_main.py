"""How `coord` loads its subcommands, lists them in its help, and answers an unknown one."""

import io
import re
from contextlib import nullcontext

import click
import pytest
from click.testing import CliRunner

from coord.cli.main import COMMANDS, GUESSES, main
from coord.cli.shell.command import shell

pytestmark = pytest.mark.short


def test_each_listed_command_can_be_loaded(monkeypatch):
    monkeypatch.setattr("coord.cli.main.lasting_imports", nullcontext)  # it freezes the heap
    assert [main.get_command(None, name).name for name in COMMANDS] == list(COMMANDS)


def test_the_shell_takes_only_the_options_before_its_command(monkeypatch, tmp_path):
    runs, file = [], tmp_path / "history"
    monkeypatch.setattr(
        "coord.cli.shell.running.run_shell",
        lambda *given, as_json, **_: runs.append((*given, as_json)),
    )
    for words in (["--json", "--history", str(file)], ["set", "--json", "/a", "1"]):
        CliRunner().invoke(shell, ["--hosts", "a:1", *words], catch_exceptions=False)
    assert runs == [("a:1", file, (), True), ("a:1", None, ("set", "--json", "/a", "1"), False)]


def test_no_group_cuts_off_the_descriptions_of_its_commands(monkeypatch):
    monkeypatch.setattr("coord.cli.main.lasting_imports", nullcontext)
    commands = [main.get_command(None, name) for name in COMMANDS]
    groups = [each for each in commands if isinstance(each, click.Group)]
    assert len(groups) >= 7
    for group in groups:
        shown = CliRunner().invoke(group, "--help", terminal_width=60).stdout
        listed = "".join(shown.partition("Commands:")[2].split())
        for name in group.list_commands(None):
            sentence = re.split(r"(?<=\.)\s", group.get_command(None, name).help)[0]
            assert "".join(sentence.split()) in listed, f"{group.name} {name}"


def test_help_shows_each_command_whole_and_the_daily_ones_first():
    lines = CliRunner().invoke(main, "--help", terminal_width=78).stdout.splitlines()
    rows = [line.split(maxsplit=1) for line in lines if line[2:].split(" ")[0] in COMMANDS]
    assert rows == [[name, line] for name, (_module, line) in COMMANDS.items()]
    assert lines[lines.index("Daily use:") + 1].split()[0] == "lock"


@pytest.mark.parametrize(
    ("typed", "advice"),
    [
        ("set /a 1", "coord put PATH VALUE"),
        ("del /a", "coord rm PATH"),
        ("delte /a", "coord rm PATH"),
        ("list", "coord ls PATH"),
        ("revert /a", "coord history revert PATH"),
        ("rollback", "coord history revert PATH"),
        ("undelete /a", "coord history revert PATH"),
        ("edit /a", "No such command 'edit'.\n"),
        ("forget /a", "coord history forget PATH"),
        ("apply conf /a", "coord config apply FOLDER PATH"),
        ("diff conf /a", "coord config diff FOLDER PATH"),
        ("fetch conf /a", "coord config fetch FOLDER PATH"),
        ("kv delete a", "coord rm PATH"),
        ("start", "coord dev"),
        ("lokc", "coord lock\n"),
        ("STATUS", "coord status"),
        ("leader /web", "coord locks /web"),
        ("--hosts a:1 get /a", "--hosts belongs after the command"),
        ("xyzzy", "No such command 'xyzzy'.\n"),
    ],
)
def test_an_unknown_command_suggests_the_right_one(typed, advice):
    done = CliRunner().invoke(main, typed)
    assert (done.exit_code, advice in done.output) == (2, True), done.output


def test_no_guess_is_a_command():
    assert {word for words in GUESSES.values() for word in words.split()} & {*COMMANDS} == set()


def test_ctrl_c_while_a_command_reads_its_input_is_no_refusal():
    class Interrupted(io.BytesIO):
        def read(self, size=-1):
            if size != 0:
                raise KeyboardInterrupt
            return b""

    done = CliRunner().invoke(main, ["put", "--hosts=127.0.0.1:1", "/a"], Interrupted())
    assert (done.exit_code, done.output) == (130, "")
