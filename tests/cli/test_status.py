"""`coord status` finds the replicas wherever a client would."""

import json
import socket
from contextlib import ExitStack
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from coord.cli import own_host
from coord.cli.servers import DEFAULT_HOSTS
from coord.cli.status import status
from coord.wire.address import Address
from tests.cli import test_diagnosis
from tests.ensemble.processes import has_ipv6, reserve_ports


@pytest.fixture
def port():
    """A port of this test's own, where connections are refused."""
    (port,) = reserve_ports(1)
    with ExitStack() as stack:
        for host in ("127.0.0.1", "127.0.0.2", *(["::1"] if has_ipv6() else [])):
            family = socket.AF_INET6 if ":" in host else socket.AF_INET
            stack.enter_context(socket.socket(family)).bind((host, port))
        yield port


@pytest.mark.parametrize(
    ("hosts", "asked"),
    [
        ("127.0.0.1:PORT", ["127.0.0.1:PORT"]),
        ("127.0.0.1:PORT,127.0.0.2:PORT/app", ["127.0.0.1:PORT", "127.0.0.2:PORT"]),
        ("[::1]:PORT", ["[::1]:PORT"]),
        ("zk://127.0.0.1:PORT/app?timeout=6s", ["127.0.0.1:PORT"]),
    ],
)
def test_the_replicas_of_a_connection_string_are_asked(port, hosts, asked):
    done = CliRunner().invoke(status, ["--json", "--hosts", hosts.replace("PORT", str(port))])
    addresses = [row["address"] for row in json.loads(done.stdout)]
    assert addresses == [address.replace("PORT", str(port)) for address in asked]


def test_an_address_is_shown_as_it_is(port):
    """In brackets it looks like markup; with an interface that is not there, nobody is asked."""
    address = f"[fd00::1%nowhere]:{port}"
    assert address in CliRunner().invoke(status, ["--hosts", address]).stdout


def test_the_table_has_each_replicas_role_and_lag(monkeypatch):
    members = {"client_1": "c1:2181", "ensemble": "1f", "voters": "1 2", "counting": "1 2"}
    rows = [
        test_diagnosis.replica(1, "leader", commit_index="9", applied_index="9", **members),
        test_diagnosis.replica(2, "looking", applied_index="5", **members),
        test_diagnosis.replica(3, "looking", applied_index="1", **members),
    ]

    async def ask_all(*_):
        return rows

    monkeypatch.setattr("coord.cli.status.ask_all", ask_all)
    lines = CliRunner().invoke(status, ["--hosts", "c1,c2,c3"]).stdout.splitlines()
    assert [" ".join(line.split()) for line in lines[1:4]] == [
        "1 c1:2181 leader 0 of 0 0x0 9 0 ?",
        "2 c2:2181 looking, no leader 0 of 0 0x0 5 4 ?",
        "3 c3:2181 former member 0 of 0 0x0 1 8 ?",
    ]


@pytest.mark.parametrize(
    ("plain", "tls", "told", "reached"),
    [
        ("10.0.0.1:1", "0.0.0.0:2", "a:3", "10.0.0.1:1"),
        ("0.0.0.0:1", None, "a:3", "127.0.0.1:1"),
        (None, "0.0.0.0:2", "a:3", "a:3"),
        (None, "0.0.0.0:2", "0.0.0.0:3", "127.0.0.1:2"),
    ],
)
def test_where_this_hosts_replica_is_reached(plain, tls, told, reached):
    plain, tls, told = (each and Address.parse(each) for each in (plain, tls, told))
    config = SimpleNamespace(listen=plain, tls_client_address=tls, own=SimpleNamespace(client=told))
    assert str(own_host._local_address(config)) == reached


@pytest.mark.parametrize("is_dev_running", [True, False])
def test_dev_comes_first_and_an_unreadable_file_is_named(
    tmp_path, monkeypatch, capsys, is_dev_running
):
    (tmp_path / "bad.toml").write_text("id = ")
    monkeypatch.setattr(own_host, "_files_of_processes", lambda: [tmp_path / "bad.toml"])
    monkeypatch.setattr(own_host, "said_by", lambda *_: is_dev_running and {"coord_replica": "1"})
    assert own_host.hosts_here(None) == (DEFAULT_HOSTS, None)
    assert (f"{tmp_path}/bad.toml: " in capsys.readouterr().err) == (not is_dev_running)


def test_without_proc_ps_finds_the_replicas(tmp_path, monkeypatch):
    file = tmp_path / "a.toml"
    file.touch()
    listing = f"vim {file}\n/bin/coord serve --log-level info {file}\n".encode()
    monkeypatch.setattr("subprocess.run", lambda *_, **__: SimpleNamespace(stdout=listing))
    assert list(own_host._files_by_ps()) == [file]
