"""Which words `coord lock`, `elect` and `watch` pass to their command if `--` is missing."""

import click
import pytest

from coord.cli.locks.lock import elect, lock
from coord.cli.znodes.watch import watch


def child_of(command, line):
    # A copy, because click caches the help option with the names that an earlier test gave it.
    fresh = type(command)(command.name, params=command.params, help=command.help)
    context = fresh.make_context("coord", line.split(), help_option_names=["-h", "--help"])
    return " ".join(context.params["command"])


@pytest.mark.parametrize("command", [lock, elect, watch])
@pytest.mark.parametrize("words", ["-h db", "--help", "a -h -- b", "-hdb", "-rh"])
def test_a_help_option_after_the_commands_name_is_a_usage_error(command, words):
    with pytest.raises(click.UsageError, match="write -- before COMMAND"):
        child_of(command, f"/x job {words}")


@pytest.mark.parametrize("words", ["--limit 2", "--limit=2", "--limit", "a --skip --limit 2 -- b"])
@pytest.mark.parametrize("before", ["", "--limit 2"])
def test_limit_after_the_commands_name_is_a_usage_error(before, words):
    with pytest.raises(click.UsageError, match=r"--limit comes after .* write -- before COMMAND"):
        child_of(lock, f"{before} /x job {words}")


@pytest.mark.parametrize("line", ["-h", "/x --help", "/x -h job", "--data me /x -h"])
def test_a_help_option_before_the_commands_name_prints_the_help(capsys, line):
    with pytest.raises(click.exceptions.Exit):
        child_of(lock, line)
    assert "Run COMMAND while holding" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("command", "line", "child", "taken"),
    [
        (lock, "/x job a", "job a", None),
        (lock, "--data job /x --timeout -3 --skip job -", "job -", None),
        (lock, "/x --skip -- job -h -- --wait", "job -h -- --wait", None),
        (lock, "-- /x job --skip", "job --skip", None),
        (lock, "/x --limit 2 job", "job", None),
        (lock, "--limit 2 /x -- job --limit 3", "job --limit 3", None),
        (lock, "/x job --data --limit", "job", "--data --limit"),
        (watch, "/x --once -r", "", None),
        (lock, "/x job --skip", "job", "--skip"),
        (lock, "/x helm --wait shop --timeout 5m", "helm shop", "--wait --timeout 5m"),
        (lock, "/x git checkout -- file", "git checkout file", "--"),
        (lock, "/x job -- -h", "job -h", "--"),
        (lock, "/x job --data job", "job", "--data job"),
        (lock, "/x job --data -h", "job", "--data -h"),
        (lock, "--data -- /x job --no-wait", "job", "--no-wait"),
        (lock, "/x job --hosts=zk://a?auth=ann:secret", "job", "--hosts ..."),
        (elect, "/x job --data=/srv a", "job a", "--data /srv"),
        (watch, "/x cp -r a b", "cp a b", "-r"),
    ],
)
def test_one_warning_names_the_words_taken_from_the_command(capsys, command, line, child, taken):
    assert child_of(command, line) == child
    warnings = capsys.readouterr().err.splitlines()
    assert [each.split("`")[1] for each in warnings] == ([taken] if taken else [])
    assert all("-- before COMMAND" in each for each in warnings)
