"""`benchmarks ensemble --secure` measures over TLS, as an ordinary user under closed access."""

import json
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor

import pytest
import trustme
from kazoo.exceptions import NoAuthError

from benchmarks.ensemble import ensemble_of, main, parse
from benchmarks.load import CLIENTS, receive_available
from benchmarks.login import SUBTREE, kazoo_options, login_at
from tests.ensemble.support.c_compiler import needs_compiler
from tests.support.servers import kazoo, zookeeper_missing

pytestmark = pytest.mark.release


def test_the_user_may_write_only_its_subtree(tmp_path):
    with (
        ensemble_of("coord", tmp_path, parse(["--secure", "--replicas=1"])) as ensemble,
        kazoo(ensemble.hosts, **kazoo_options(login_at(ensemble))) as zk,
    ):
        zk.create(f"{SUBTREE}/own")
        with pytest.raises(NoAuthError):
            zk.create("/other")


@needs_compiler
@pytest.mark.parametrize("kind", ["coord", "zookeeper"])
def test_secure_servers_are_measured_with_delayed_links(tmp_path, kind):
    if kind == "zookeeper" and (reason := zookeeper_missing()):
        pytest.skip(reason)
    output = tmp_path / "table.json"
    short = ["--rounds=1", "--seconds=0.1", "--warm-up=0", "--settle=0", "--rows", "set", "1x1"]
    assert main(["--secure", f"--servers={kind}", "--delay-ms=10", f"--json={output}", *short]) == 0
    [row] = json.loads(output.read_text())["table"]
    assert row[kind]["p50_ms"] >= 20


@pytest.mark.parametrize("client", CLIENTS)
def test_tls_is_compared_with_plain_connections_for_a_named_client(tmp_path, capsys, client):
    output = tmp_path / "table.json"
    short = ["--rounds=1", "--seconds=0.1", "--warm-up=0", "--settle=0", "--rows", "get", "8x100"]
    options = ["--secure", "--against=plain", "--replicas=1", f"--client={client}"]
    assert main([*options, f"--json={output}", *short]) == 0
    assert f"The load generator imitates {client}" in capsys.readouterr().out
    [row] = json.loads(output.read_text())["table"]
    assert row["ratios"]["throughput"] == row["coord"]["throughput"] / row["plain"]["throughput"]


def test_the_load_generator_takes_all_waiting_tls_records_at_once():
    authority = trustme.CA()
    server_context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    authority.issue_cert("localhost").configure_cert(server_context)
    client_context = ssl.create_default_context()
    authority.configure_trust(client_context)
    server_end, client_end = socket.socketpair()
    with ThreadPoolExecutor() as pool:
        accepted = pool.submit(server_context.wrap_socket, server_end, server_side=True)
        client = client_context.wrap_socket(client_end, server_hostname="localhost")
    with client, accepted.result() as server:
        for reply in (b"one", b"two", b"three"):
            server.sendall(reply)
        assert receive_available(client) == b"onetwothree"
        server.shutdown(socket.SHUT_WR)  # a newer OpenSSL answers the end with an alert
        assert receive_available(client) == b""


def test_etcd_without_tls_is_not_compared_with_secure_servers(capsys):
    with pytest.raises(SystemExit):
        parse(["--secure", "--against", "etcd"])
    assert "--secure does not set up TLS for etcd" in capsys.readouterr().err
