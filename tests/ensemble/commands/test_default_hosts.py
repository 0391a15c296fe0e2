"""How commands find servers without --hosts or COORD_HOSTS, and how they act as process 1.

The tests run in network and pid namespaces of their own.
"""

import re
import shutil
import subprocess
import sys

import pytest

from tests.support.commands import ENVIRONMENT, run
from tests.support.pages import page
from tests.support.processes import PATIENCE_S

ALONE = ("unshare", "--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc")
"""A command prefix for new network and pid namespaces, whose processes end with the shell."""
COORD = f"""#!{sys.executable}
from pathlib import Path
from coord.cli import main, connecting
from coord.cli.ensemble import own_host
own_host.USUAL_FILE, connecting.CONNECTED_WITHIN_S = Path("usual.toml"), 0.2
own_host.IMAGES_FOLDER = Path("image")
main.main(prog_name="coord")
"""


@pytest.fixture
def shell(tmp_path):
    """A function that runs a shell script in its own network namespace.

    The script's folder has the configuration files of a three-replica ensemble (2.toml to 4.toml)
    and of a single replica (5.toml).
    """
    if shutil.which("ip") is None or run(*ALONE, "true").returncode:
        pytest.skip("no network namespace can be made")
    (tmp_path / "coord").write_text(COORD)
    (tmp_path / "coord").chmod(0o755)
    line = '{{id = {0}, peer = "127.0.0.{0}:2888", client = "127.0.0.{0}:2181"}}'.format
    for own, members in ((2, "234"), (3, "234"), (4, "234"), (5, "5")):
        text = f'id = {own}\ndata_dir = "data{own}"\nreplicas = [{", ".join(map(line, members))}]\n'
        (tmp_path / f"{own}.toml").write_text(text)
    environment = {name: text for name, text in ENVIRONMENT.items() if "COORD_" not in name}
    environment["PATH"] = f"{tmp_path}:{environment['PATH']}"

    def shell(script):
        command = [*ALONE, "sh", "-c", f"ip link set lo up\n{script}"]
        return subprocess.run(
            command,
            cwd=tmp_path,
            env=environment,
            capture_output=True,
            text=True,
            timeout=PATIENCE_S,
            check=False,
        )

    return shell


def test_the_manuals_upgrade_loop_ends(shell):
    (loop,) = set(re.findall(r"until coord status .*; done", page("operating/upgrading")))
    done = shell(f"for n in 2 3 4; do coord serve --log-level error $n.toml & done\n{loop}")
    assert done.returncode == 0
    assert "COORD_HOSTS=127.0.0.2:2181,127.0.0.3:2181,127.0.0.4:2181" in done.stderr
    assert done.stdout.endswith("writes and reads work: the ensemble tolerates one more failure\n")


@pytest.mark.parametrize("file", ["usual.toml", "image/coord.toml", "image/coord-2.toml"])
def test_a_replica_whose_process_is_not_seen_is_found_by_its_file(shell, file):
    done = shell(f"mkdir image; cp 2.toml {file}; coord status")
    assert "127.0.0.2:2181 does not answer" in done.stdout


def test_of_several_ensembles_none_is_chosen(shell):
    ready = "; ".join(
        f"until coord status --hosts 127.0.0.{n}:2181 | grep -q '^{n} '; do :; done" for n in (2, 5)
    )
    done = shell(f"coord serve 2.toml & coord serve 5.toml & {ready}; coord status")
    assert done.returncode == 1
    assert "several ensembles run here" in done.stderr


@pytest.mark.parametrize(
    ("command", "status"),
    [
        ("status", 1),
        ("shell -- ls /", 69),
        ("lock /a -- true", 69),
        ("get /a", 69),
        ("member list", 69),
    ],
)
def test_a_command_that_finds_no_server_says_that_no_hosts_are_set(shell, command, status):
    done = shell(f"coord {command}")
    assert done.returncode == status
    assert "neither --hosts nor COORD_HOSTS is set" in done.stderr


PATIENT = "sed -i s/0.2$/60/ coord\n"
SERVE_HERE = "sed s/0.0.5/0.0.1/g 5.toml > 1.toml; coord serve --log-level error 1.toml &\n"
WRITERS = """
coord shell -- create /a; printf 'set /a 1\\nset /a 2\\n' | coord shell; coord settings --ttl
"""
QUIET = """
coord shell -- ls /; coord member list
coord lock --hosts 127.0.0.1:2181 /l -- true; COORD_HOSTS=127.0.0.1:2181 coord put /a 3
"""
ONLY_AT_DEV = (
    "lock /l -- echo held",
    "put /a 1",
    "config apply files /app --yes",
    "config fetch --follow copy /app",
)
"""One command for each of the ways in which those for znodes, locks and configuration connect."""


def test_the_shell_and_the_ensembles_commands_warn_before_they_write_at_a_guess(shell):
    done = shell(f"{PATIENT}{SERVE_HERE}{WRITERS}echo QUIET >&2{QUIET}")
    said, by_the_others = done.stderr.split("QUIET")
    assert (said.count("has guessed 127.0.0.1:2181"), by_the_others) == (3, "\n")


def test_the_other_commands_refuse_a_server_that_nobody_has_named(shell):
    commands = "".join(f"coord {each}; echo $?\n" for each in ONLY_AT_DEV)
    done = shell(f"{PATIENT}{SERVE_HERE}mkdir files; echo 1 > files/a\n{commands}")
    assert done.stdout.split() == ["2"] * len(ONLY_AT_DEV)
    assert done.stderr.count("127.0.0.1:2181 is not `coord dev`") == len(ONLY_AT_DEV)


@pytest.mark.parametrize("options", ["", "--data kept"])
def test_nothing_is_said_of_a_guess_that_finds_coord_dev(shell, options):
    script = "unset COORD_HOSTS; coord lock /l -- echo held; coord shell -- create /a"
    done = shell(f"{PATIENT}coord dev --replicas 1 {options} -- sh -c '{script}'")
    assert done.stdout == "held\n/a\n"
    assert "guessed" not in done.stderr


ORPHANED = """
import os, pathlib, time
if (middle := os.fork()) == 0:
    if orphan := os.fork():
        pathlib.Path("orphan").write_text(str(orphan))
    os._exit(0)
os.waitpid(middle, 0)
while os.path.exists("/proc/" + pathlib.Path("orphan").read_text()):
    time.sleep(0.01)
print("reaped")
"""


@pytest.mark.parametrize("words", ["lock /l", "watch --once /l", "dev --replicas 1"])
def test_as_process_1_a_command_leaves_no_zombie(shell, tmp_path, words):
    (tmp_path / "job.py").write_text(ORPHANED)
    serve = "coord serve --log-level error 5.toml & export COORD_HOSTS=127.0.0.5:2181"
    done = shell(f"{PATIENT}{serve}\nexec coord {words} -- {sys.executable} -S job.py")
    assert (done.returncode, done.stdout) == (0, "reaped\n")
