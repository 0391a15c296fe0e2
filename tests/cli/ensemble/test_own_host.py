"""How `coord status` without hosts looks for `coord dev` and for this host's replicas."""

import logging
from pathlib import Path
from types import SimpleNamespace

import pytest

from coord.base.wire.address import Address
from coord.cli.connecting import DEFAULT_HOSTS
from coord.cli.ensemble import own_host
from coord.cli.ensemble.own_host import _behind_serve, _configurations
from coord.server.config import Config, ReplicaConfig
from tests.status.rows import report


def test_only_coord_serve_counts_as_a_replica():
    assert _behind_serve(["python", "/bin/coord", "serve", "a.toml"]) == ["a.toml"]
    assert _behind_serve(["mkdocs", "serve", "a.toml"]) == []


def test_reading_this_hosts_files_leaves_logging_on(monkeypatch, tmp_path):
    monkeypatch.setattr(
        "coord.cli.ensemble.own_host._files_of_processes", lambda: [tmp_path / "none"]
    )
    assert _configurations()[0] == []
    assert logging.root.manager.disable == logging.NOTSET


@pytest.mark.parametrize(
    ("plain", "tls", "told", "reached"),
    [
        ("10.0.0.1:1", "0.0.0.0:2", "a:3", "10.0.0.1:1"),
        ("0.0.0.0:1", None, "a:3", "127.0.0.1:1"),
        (None, "0.0.0.0:2", "a:2", "a:2"),
        (None, "0.0.0.0:2", None, "peer:2"),
        (None, "0.0.0.0:2", "0.0.0.0:2", "127.0.0.1:2"),
    ],
)
def test_status_finds_the_address_of_this_hosts_replica(plain, tls, told, reached):
    plain, tls, told = (each and Address.parse(each) for each in (plain, tls, told))
    own = ReplicaConfig(1, Address("peer", 9), told)
    config = Config(
        id=1, data_dir=Path(), replicas=(own,), client_address=plain, tls_client_address=tls
    )
    assert str(own_host._local_address(config)) == reached


@pytest.mark.parametrize("is_dev_running", [True, False])
def test_dev_comes_first_and_an_unreadable_file_is_named(
    tmp_path, monkeypatch, capsys, is_dev_running
):
    (tmp_path / "bad.toml").write_text("id = ")
    monkeypatch.setattr(own_host, "_files_of_processes", lambda: [tmp_path / "bad.toml"])
    monkeypatch.setattr(
        own_host, "said_by", lambda *_: report({"coord_replica": "1"} if is_dev_running else None)
    )
    assert own_host.hosts_here(None) == (DEFAULT_HOSTS, None)
    assert (f"{tmp_path}/bad.toml: " in capsys.readouterr().err) == (not is_dev_running)


def test_without_proc_ps_finds_the_replicas(tmp_path, monkeypatch):
    file = tmp_path / "a.toml"
    file.touch()
    listing = f"vim {file}\n/bin/coord serve --log-level info {file}\n".encode()
    monkeypatch.setattr("subprocess.run", lambda *_, **__: SimpleNamespace(stdout=listing))
    assert list(own_host._files_by_ps()) == [file]
