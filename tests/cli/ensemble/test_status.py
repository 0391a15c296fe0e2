"""Which addresses of a connection string `coord status` asks, and the roles and lag it prints."""

import json
import socket
from contextlib import ExitStack

import pytest
from click.testing import CliRunner

from coord.cli.ensemble.status import _share_by_votes, status
from tests.status.rows import replica, reports
from tests.support.processes import has_ipv6, reserve_ports

pytestmark = pytest.mark.short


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
    """An IPv6 address in brackets must not be taken for markup.

    The address names an interface that does not exist, so no connection is made.
    """
    address = f"[fd00::1%nowhere]:{port}"
    assert address in CliRunner().invoke(status, ["--hosts", address]).stdout


def test_the_table_has_each_replicas_role_and_lag(monkeypatch):
    members = {"client_1": "c1:2181", "ensemble": "1f", "voters": "1 2", "counting": "1 2"}
    rows = [
        replica(1, "leader", commit_index="9", applied_index="9", **members),
        replica(2, "looking", applied_index="5", **members),
        replica(3, "looking", applied_index="1", **members),
    ]

    async def ask_all(*_):
        return reports(rows)

    monkeypatch.setattr("coord.cli.ensemble.status.ask_all", ask_all)
    lines = CliRunner().invoke(status, ["--hosts", "c1,c2,c3"]).stdout.splitlines()
    assert [" ".join(line.split()) for line in lines[1:4]] == [
        "1 c1:2181 leader 0 0x0 9 0 ?",
        "2 c2:2181 looking, no leader 0 0x0 5 4 ?",
        "3 c3:2181 former member 0 0x0 1 8 ?",
    ]


def test_the_table_calls_replicas_behind_by_their_own_word_or_their_leaders(monkeypatch):
    """`coord status` shows a replica as behind if the replica itself or its leader reports that.

    Replica 2 runs an older release, and reports no lag. Replica 3 has only just learned that it
    lags, so the leader's larger figure is shown.
    """
    members = {f"client_{number}": f"c{number}:2181" for number in (1, 3)}
    lags = {"peer_2_lag_ms": "12500", "peer_3_lag_ms": "61000", "far_behind": "2 3"}
    rows = [
        replica(1, "leader", commit_index="9", applied_index="9", **lags, **members),
        replica(2, applied_index="5", **members),
        replica(3, "looking", behind="1", lag_ms="2000", **members),
    ]

    async def ask_all(*_):
        return reports(rows)

    monkeypatch.setattr("coord.cli.ensemble.status.ask_all", ask_all)
    done = CliRunner().invoke(status, ["--hosts", "c1,c2,c3"])
    assert [" ".join(line.split()) for line in done.stdout.splitlines()[2:4]] == [
        "2 c2:2181 follower, behind 0 0x0 5 4 (12 s) ?",
        "3 c3:2181 behind 0 0x0 0 9 (61 s) ?",
    ]
    assert "behind: replica 2 by 12 s, replica 3 by 61 s. " in done.stdout
    assert done.exit_code == 1


def test_the_share_of_the_fast_path_covers_all_replicas():
    rows = [{"coord_entries_total": "10", "coord_entries_by_votes_total": n} for n in "28"]
    assert ": 50 % of" in _share_by_votes(reports([*rows, {"fault": "refused"}]))
    assert _share_by_votes(reports([{"coord_entries_total": "10"}])) == ""
