"""Runs the replicas that `coord init --secure` has configured."""

import sys
from pathlib import Path

import pytest

from coord.config import load
from tests.support.commands import coord_here
from tests.support.processes import ServerProcess, reserve_ports, wait_for

HOST = Path("coord-ensemble/localhost")


@pytest.fixture
def serve(tmp_path, monkeypatch):
    """Generate three replicas' configuration, and put the super user's login in the environment."""
    monkeypatch.chdir(tmp_path)
    hosts = [f"127.0.0.1:{port}" for port in reserve_ports(3)]
    assert (
        coord_here("init", "--secure", "--http", *hosts, f"--data-dir={tmp_path}/data").returncode
        == 0
    )
    for number in (1, 2, 3):
        for place in (load(file_of(number)).own.peer, load(file_of(number)).admin_address):
            free = f'"127.0.0.1:{reserve_ports(1)[0]}"'
            for file in HOST.glob("*.toml"):
                file.write_text(file.read_text().replace(f'"{place}"', free))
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
