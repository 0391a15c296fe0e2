"""Runs coord's client commands under simulated Windows, and with stdout sent to /dev/full.

The tests discover those commands from the CLI, and take most sample values from the arguments'
names. A few commands also run with closed streams or a broken pipe.
"""

import os
import subprocess
import sys

import click
import pytest

from coord.client import blocking
from tests.ensemble.commands.client_commands import COMMANDS
from tests.support.commands import ENVIRONMENT
from tests.support.processes import PATIENCE_S
from tests.support.systems.stubs import environment_like

WORDS = {
    "path": "{base}",
    "value": "new",
    "name": "shop",
    "folder": "folder",
    "folders": "folder",
    "command": "-- true",
    "replica": "3",
    "site": "fra",
    "replicas": "3",
    "peer": "127.0.0.1:1",
    "client": "127.0.0.1:2",
    "new_role": "observer",
    "text": "majority",
    "old": "majority",
    "new": "majority",
}
OWN_WORDS = {
    "member add": "--no-check --dry-run 4 127.0.0.1:1 127.0.0.1:2",
    "member replace": "--no-check --dry-run 3 4 127.0.0.1:1 127.0.0.1:2",
    "quorum explain": "registers.toml",
    "quorum plan": "--replicas 3",
    "quorum whatif": "majority --down 1",
    "shell": "-- get {base}",
    "user grant": "anyone --read {base}",
    "user revoke": "anyone --read {base}",
    "watch": "--once {base}",
    "user passwd": WORDS["name"],
}


def line_of(name, command):
    if name in OWN_WORDS:
        return f"{name} {OWN_WORDS[name]}"
    options = {each for parameter in command.params for each in parameter.opts}
    flags = [each for each in ("--yes", "--dry-run") if each in options][:1]
    arguments = [WORDS[each.name] for each in command.params if isinstance(each, click.Argument)]
    return " ".join([name, *flags, *sorted(options & {"--no-check"}), *arguments])


each_command = pytest.mark.parametrize("name", COMMANDS)


@pytest.fixture
def run(coord, base, tmp_path):
    (tmp_path / "folder").mkdir()
    (tmp_path / "folder/file").write_text("local")
    (tmp_path / "folder/@data").write_text("remote")
    (tmp_path / "registers.toml").write_text('registers.R0 = "A A"\nquorums.R0 = "0*1"\n')
    with blocking.connect(coord.hosts) as zk:
        zk.put(base, b"remote")

    def run(line, redirection="", stdout=subprocess.PIPE, **environment):
        words = [sys.executable, "-m", "coord", *line.format(base=base).split()]
        return subprocess.run(
            ["sh", "-c", f'exec "$@" {redirection}', "sh", *words],
            cwd=tmp_path,
            env=ENVIRONMENT | {"COORD_HOSTS": coord.hosts} | environment,
            stdin=subprocess.DEVNULL,
            stdout=stdout,
            stderr=subprocess.PIPE,
            text=True,
            timeout=PATIENCE_S,
            check=False,
        )

    return run


@each_command
def test_each_client_command_runs_on_simulated_windows(run, tmp_path, name):
    done = run(line_of(name, COMMANDS[name]), **environment_like("win32", tmp_path))
    assert done.returncode in (0, 1), done.stderr
    assert all(line.startswith("coord: ") for line in done.stderr.splitlines()), done.stderr


@each_command
def test_stdout_on_a_full_disk_gives_a_one_line_error(run, name):
    done = run(line_of(name, COMMANDS[name]), ">/dev/full")
    assert done.returncode in (0, 1, 2)
    assert all(line.startswith("coord: ") for line in done.stderr.splitlines()), done.stderr


@pytest.mark.parametrize(
    "line", ["get {base}", "ls /", "locks {base}", "config apply --dry-run folder {base}"]
)
def test_the_exit_status_is_still_usable_when_stdout_is_closed(run, line):
    assert run(line, ">&-").returncode == 0


def test_closed_stdin_declines_a_confirmation_prompt(run):
    done = run("config apply folder {base}", "<&-")
    assert (done.returncode, done.stderr[-23:]) == (1, "In a script, add --yes\n")


@pytest.mark.parametrize("line", ["watch {base}", "watch --json {base}", "shell -- get {base}"])
@pytest.mark.parametrize("redirection", [">/dev/full", ">&-"])
@pytest.mark.parametrize("unbuffered", ["", "1"])
def test_a_command_fails_if_it_cannot_write_its_result_to_stdout(
    run, line, redirection, unbuffered
):
    done = run(line, redirection, PYTHONUNBUFFERED=unbuffered)
    (said,) = done.stderr.splitlines()
    assert (done.returncode, said[:38]) == (1, "coord: cannot write to standard output")


@pytest.mark.parametrize(
    "line", ["watch {base}", "shell -- get {base}", "config diff folder {base}"]
)
def test_a_broken_pipe_ends_a_command_without_an_error_message(run, line):
    reading, writing = os.pipe()
    os.close(reading)
    with open(writing, "wb") as pipe:
        done = run(line, stdout=pipe)
    assert (done.returncode, done.stderr) == (141, "")


@pytest.mark.parametrize("redirection", [">/dev/full 2>&1", ">&- 2>&-"])
@pytest.mark.parametrize("unbuffered", ["", "1"])
@pytest.mark.parametrize("line", ["watch --once {base}/none -- true", "lock {base} -- true"])
def test_a_command_that_prints_no_result_succeeds_with_unwritable_output(
    run, line, redirection, unbuffered
):
    assert run(line, redirection, PYTHONUNBUFFERED=unbuffered).returncode == 0
