"""The command `coord` loads each of its subcommands, and passes their arguments on."""

from contextlib import nullcontext

from click.testing import CliRunner

from coord.cli.main import COMMANDS, main
from coord.cli.shell.command import shell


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
