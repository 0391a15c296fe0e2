"""The container's health check, and `zkServer.sh status`."""

import logging
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import pytest

from coord.cli.serve import entrypoint, health_check
from coord.core.status.four_letter_words import NOT_SERVING
from tests.support.certificates import Authority
from tests.support.commands import coord_here, run_python
from tests.support.processes import PATIENCE_S, reserve_ports

OK, UNAVAILABLE = "HTTP/1.0 200 OK\r\n\r\n", "HTTP/1.0 503 Service Unavailable\r\n\r\n"
STARTS = {
    "after the entry point": "/opt/coord/bin/python3 -P -m coord",
    "with --init": "/sbin/docker-init -- coord entrypoint --",
    "with --init, and coord in the command": "/sbin/docker-init -- coord entrypoint -- coord",
    "with --init, and ZooKeeper's script": "/sbin/docker-init -- /docker-entrypoint.sh",
    "with --entrypoint coord": "/opt/coord/bin/python3 /opt/coord/bin/coord",
}
"""The words of process 1 before those of coord's command."""
PYTHON = STARTS["after the entry point"]


@contextmanager
def answering(answer, tls=None):
    """Answer one request. Yield the port, and a list that gets the request."""
    requests = []

    def serve(listener):
        with (
            suppress(OSError),
            listener.accept()[0] as plain,
            tls.wrap_socket(plain, server_side=True) if tls else plain as link,
        ):
            requests.append(link.recv(4096).decode())
            link.sendall(answer.encode())

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        pool.submit(serve, listener)
        try:
            yield listener.getsockname()[1], requests
        finally:
            socket.create_connection(listener.getsockname()).close()  # if nobody has asked


@pytest.fixture
def check(tmp_path, monkeypatch):
    """A function that returns the check's status. It takes the words of process 1."""
    monkeypatch.setattr(health_check, "ANSWER_S", PATIENCE_S)
    monkeypatch.setattr(health_check, "PROCESS_1", tmp_path / "cmdline")
    monkeypatch.setenv("ZOO_DATA_DIR", str(tmp_path))

    def check(words, admin_port=None):
        (tmp_path / "cmdline").write_text("".join(f"{word}\0" for word in words.split()))
        url = f"http://127.0.0.1:{admin_port or reserve_ports(1)[0]}/health"
        return coord_here("entrypoint", "--health", url).returncode

    return check


@pytest.mark.parametrize("start", STARTS.values(), ids=STARTS)
@pytest.mark.parametrize(("answer", "status"), [("Mode: leader\n", 0), (NOT_SERVING, 1)])
def test_dev_is_healthy_while_it_serves_at_its_port(check, start, answer, status):
    with answering(answer) as (port, requests):
        assert check(f"{start} dev --host 0.0.0.0 --port={port} sleep --port 1") == status
    assert requests == ["srvr"]


@pytest.mark.parametrize(("answer", "status"), [(OK, 0), (UNAVAILABLE, 1)])
@pytest.mark.parametrize("has_tls", [False, True])
def test_a_gateway_is_asked_where_it_listens(check, tmp_path, has_tls, answer, status):
    tls, option = None, ""
    if has_tls:
        files = Authority(tmp_path).sign("gateway", "gateway.example")
        tls, option = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), f"--certificate {files[0]}"
        tls.load_cert_chain(*files)
    with answering(answer, tls) as (port, requests):
        assert check(f"{PYTHON} http --listen 0.0.0.0:{port} {option}") == status
    assert requests[0].startswith("GET /v1/health ")


def test_a_backup_passes(check):
    assert check(f"{PYTHON} backup --follow /var/lib/coord-backup") == 0


@pytest.mark.parametrize("words", ["dev --port {}", "http --listen 127.0.0.1:{}"])
def test_a_neighbours_replica_makes_no_other_command_healthy(check, words):
    with answering(OK) as (port, _requests):
        assert check(f"{PYTHON} {words.format(*reserve_ports(1))}", port) == 1


@pytest.mark.parametrize(
    "words",
    [
        f"{PYTHON} serve /etc/coord/coord.toml",
        f"{PYTHON} serve backup",
        f"{PYTHON} lock /job -- coord backup file",
        "/sbin/docker-init -- coord entrypoint -- zkServer.sh start-foreground",
        "/sbin/init backup",
        "",
    ],
)
@pytest.mark.parametrize(("answer", "status"), [(OK, 0), (UNAVAILABLE, 1)])
def test_everything_else_is_healthy_only_by_the_replicas_url(check, words, answer, status):
    with answering(answer) as (port, requests):
        assert check(words, port) == status
    assert requests[0].startswith("GET /health ")


def test_the_check_of_a_replica_with_a_file_loads_none_of_the_large_packages(tmp_path):
    program = f"""import pathlib, sys
from coord.cli.serve import entrypoint
entrypoint.OWN_FILE = pathlib.Path({str(tmp_path)!r})
try: entrypoint.entrypoint(["--health", "none:"])
except SystemExit: print([each for each in ("trio", "cattrs", "attrs") if each in sys.modules])"""
    assert run_python("-c", program).startswith("[]\n")


@pytest.mark.parametrize(
    ("is_behind", "status", "line"),
    [(1, 0, "Mode: behind"), (0, 1, "Error contacting service. It is probably not running.")],
)
def test_a_replica_that_does_not_serve_passes_only_while_it_is_behind(
    tmp_path, monkeypatch, capsys, is_behind, status, line
):
    answers = {
        b"srvr": NOT_SERVING,
        b"tell": f"zk_coord_serving\t0\nzk_coord_behind\t{is_behind}\n",
    }

    def answer(listener):
        for _ in answers:
            with listener.accept()[0] as link:
                link.sendall(answers[link.recv(4)].encode())

    file = tmp_path / "coord.toml"
    monkeypatch.setattr(entrypoint, "OWN_FILE", file)
    monkeypatch.setattr(logging, "disable", lambda _level: None)
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        listener.settimeout(30)
        own = f'{{id = 1, peer = "127.0.0.1:1", client = "127.0.0.1:{listener.getsockname()[1]}"}}'
        file.write_text(f'id = 1\ndata_dir = "{tmp_path}/data"\nreplicas = [{own}]\n')
        pool.submit(answer, listener)
        assert entrypoint._status() == status
    assert capsys.readouterr().out == f"{line}\n"
