"""Commands in a new shell, with neither --hosts nor COORD_HOSTS, on a network of their own."""

import re
import shutil
import subprocess
import sys

import pytest

from tests.ensemble.commands import ENVIRONMENT, run
from tests.ensemble.processes import PATIENCE_S
from tests.pages import page

ALONE = ("unshare", "--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc")
"""All processes end with the shell."""
COORD = f"""#!{sys.executable}
from pathlib import Path
from coord.cli import main, own_host, servers
own_host.USUAL_FILE, servers.CONNECTED_WITHIN_S = Path("usual.toml"), 0.2
main.main(prog_name="coord")
"""


@pytest.fixture
def shell(tmp_path):
    """Runs a script in a folder with the files of three replicas, and of one that is alone."""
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
    (loop,) = re.findall(r"until coord status .*; done", page("operations"))
    done = shell(f"for n in 2 3 4; do coord serve --log-level error $n.toml & done\n{loop}")
    assert done.returncode == 0
    assert "COORD_HOSTS=127.0.0.2:2181,127.0.0.3:2181,127.0.0.4:2181" in done.stderr
    assert done.stdout.endswith("writes and reads work: the ensemble tolerates one more failure\n")


def test_a_stopped_replica_is_found_by_its_file(shell):
    assert "127.0.0.2:2181 does not answer" in shell("cp 2.toml usual.toml; coord status").stdout


def test_of_several_ensembles_none_is_chosen(shell):
    ready = "; ".join(
        f"until coord status --hosts 127.0.0.{n}:2181 | grep -q '^{n} '; do :; done" for n in (2, 5)
    )
    done = shell(f"coord serve 2.toml & coord serve 5.toml & {ready}; coord status")
    assert done.returncode == 1
    assert "several ensembles run here" in done.stderr


@pytest.mark.parametrize(
    ("command", "status"),
    [("status", 1), ("shell -- ls /", 69), ("lock /a -- true", 69), ("member list", 69)],
)
def test_a_command_that_finds_nobody_says_that_neither_is_set(shell, command, status):
    done = shell(f"coord {command}")
    assert done.returncode == status
    assert "neither --hosts nor COORD_HOSTS is set" in done.stderr
