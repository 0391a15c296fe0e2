"""Runs the replicas that `coord init --secure` has configured."""

import sys
from pathlib import Path

import pytest

from coord.server.config import load
from tests.support.commands import coord_here
from tests.support.processes import ServerProcess, reserve_ports, wait_for
from tests.support.secure_servers import PLACEHOLDER_PORTS

HOST = Path("coord-ensemble/localhost")


def configure(client_ports):
    """Run `coord init --secure` in the working directory, with these client ports.

    Then replace the peer and admin ports in the generated files with free ones.
    """
    hosts = [f"127.0.0.1:{port}" for port in client_ports]
    data_dir = Path.cwd() / "data"
    succeeds("init", "--secure", "--http", *hosts, *PLACEHOLDER_PORTS, f"--data-dir={data_dir}")
    files = sorted(HOST.glob("*.toml"))
    for config in [load(file) for file in files]:
        for place in (config.own.peer, config.admin_address):
            free = f'"127.0.0.1:{reserve_ports(1)[0]}"'
            for file in files:
                file.write_text(file.read_text().replace(f'"{place}"', free))


@pytest.fixture
def serve(tmp_path, monkeypatch):
    """A function that starts replicas by number, from the files of `coord init --secure`.

    The fixture generates three replicas' files, and puts the super user's login in the environment.
    """
    monkeypatch.chdir(tmp_path)
    configure(reserve_ports(3))
    for line in Path("coord-ensemble/super.env").read_text().splitlines():
        monkeypatch.setenv(*line.split("=", 1))
    processes = []

    def serve(*numbers, **variables):
        for number in numbers:
            command = (sys.executable, "-m", "coord", "serve", str(tmp_path / file_of(number)))
            processes.append(
                ServerProcess(command, tmp_path / str(number), NO_VARIABLES | variables)
            )
            processes[-1].start()
        return processes[-len(numbers) :]

    yield serve
    for each in processes:
        each.kill()


NO_VARIABLES = dict.fromkeys(("COORD_HOSTS", "COORD_AUTH", "COORD_TLS_CA"), "")


def file_of(number):
    return HOST / f"coord-{number}.toml"


def succeeds(*arguments):
    done = coord_here(*arguments)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def await_health():
    wait_for(lambda: coord_here("status", "--strict").returncode == 0, "a healthy ensemble")
