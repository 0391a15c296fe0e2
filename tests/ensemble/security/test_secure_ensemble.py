"""An ensemble of `coord init --secure` in operation, run from the folder that was written."""

import json
import os
import re
import select
import shutil
import socket
import ssl
import sys
from base64 import b64encode
from contextlib import contextmanager
from pathlib import Path
from urllib.request import Request, urlopen

import pytest

from coord.config import load
from coord.config.config import BESIDE
from tests.ensemble.upgrade import has, unpack
from tests.support.commands import coord_here
from tests.support.processes import PATIENCE_S, ServerProcess, reserve_ports, wait_for

HOST = Path("coord-ensemble/localhost")


@pytest.fixture
def serve(tmp_path, monkeypatch):
    """Write the files of three replicas, and set the super user's variables."""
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


@contextmanager
def client_at(place):
    context = ssl.create_default_context(cafile="coord-ensemble/authority.pem")
    with (
        socket.create_connection((place.host, place.port), PATIENCE_S) as plain,
        context.wrap_socket(plain, server_hostname=place.host) as connection,
    ):
        yield connection


def certificate_at(number):
    with client_at(load(file_of(number)).own.client) as connection:
        return connection.getpeercert()["serialNumber"]


def page_at(number, path):
    login = os.environ.get("COORD_AUTH", "").removeprefix("digest:").encode()
    headers = {"Authorization": f"Basic {b64encode(login).decode()}"} if login else {}
    request = Request(f"http://{load(file_of(number)).admin_address}{path}", headers=headers)
    with urlopen(request, timeout=PATIENCE_S) as page:
        return page.read()


def test_it_renews_its_certificates_and_gains_a_member_without_a_restart(serve, monkeypatch):
    serve(1, 2, 3)
    await_health()
    old = certificate_at(1)
    succeeds("certificates")
    assert certificate_at(1) != old

    peer, client = (f"127.0.0.1:{port}" for port in reserve_ports(2))
    lines = [line for line in file_of(1).read_text().splitlines() if line.startswith("tls_")]
    keys = "\n".join(lines).replace(str(load(file_of(1)).own.client), client)
    file_of(4).write_text(
        f'id = 4\ndata_dir = "data"\njoin = "{load(file_of(2)).own.client}"\n{keys}\n'
        f'replicas = [{{id = 4, peer = "{peer}", client = "{client}"}}]'
    )
    serve(4)
    assert "replica 4 votes" in succeeds("member", "add", "4", peer, client)

    monkeypatch.delenv("COORD_AUTH")
    await_health()
    status = succeeds("status")
    assert ("access: closed" in status, "warning for" in status) == (True, False)
    assert page_at(1, "/health")
    assert coord_here("put", "/a", "b").returncode == 1
    monkeypatch.delenv("COORD_TLS_CA")
    assert "if it uses TLS, set COORD_TLS_CA" in coord_here("status").stdout


def test_it_serves_after_each_step_to_another_authority(serve):
    def trust(authorities):
        for file in (HOST / "coord-authority.pem", HOST.parent / "authority.pem"):
            file.write_text(authorities)
        await_health()

    replicas = serve(1, 2, 3)
    await_health()
    succeeds("init", "--secure", *os.environ["COORD_HOSTS"].split(","), "--output=new")
    new = Path("new/authority.pem").read_text()
    trust((HOST / "coord-authority.pem").read_text() + new)
    (HOST / "stolen.pem").write_text((HOST / "coord.pem").read_text())
    shutil.copy("new/localhost/coord.pem", HOST)
    await_health()
    trust(new)
    for number, replica in enumerate(replicas, 1):
        replica.kill()
        serve(number)
        await_health()
    succeeds("put", "/a", "b")
    peer = load(file_of(1)).own.peer
    plain = socket.create_connection((peer.host, peer.port))
    assert not is_accepted(plain, "stolen.pem", listens=False)
    shutil.copy("new/authority.key", HOST.parent)
    succeeds("certificates")
    await_health()


def test_the_console_reaches_the_other_replicas_and_a_client_reaches_no_peer_port(serve):
    serve(1, 2, 3)
    await_health()
    wait_for(
        lambda: all(
            each["zxid"] is not None
            for each in json.loads(page_at(1, "/console/ensemble"))["members"]
        ),
        "the figures of all replicas",
    )
    with (
        pytest.raises((ssl.SSLError, ConnectionError)),
        client_at(load(file_of(1)).own.peer) as link,
    ):
        link.recv(1)


def test_it_is_closed_after_a_restore_with_files_that_do_not_say_so(serve, monkeypatch):
    running = serve(1, 2, 3)
    await_health()
    password = succeeds("user", "add", "shop", "--write", "/shop").strip()
    succeeds("backup", "backup")
    assert (
        "serves, so nothing was restored" in coord_here("restore", "backup", str(file_of(1))).stderr
    )
    for each in running:
        each.kill()
    shutil.rmtree("data")
    for file in HOST.glob("*.toml"):
        file.write_text(file.read_text().replace('access = "closed"', 'tls_peers = "want"'))
    assert "access is closed" in succeeds("restore", "backup", str(file_of(1)))
    serve(1, 2, 3)
    await_health()
    monkeypatch.setenv("COORD_AUTH", f"digest:shop:{password}")
    succeeds("put", "/shop/a", "b")
    assert coord_here("put", "/a", "b").returncode == 1
    assert "replicas 1, 2 and 3: access is closed, but the links" in succeeds("status")


def is_accepted(plain, file, *, listens):
    """Whether the replica at the other end accepts a peer that shows this certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if listens else ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(HOST / file)
    context.maximum_version = ssl.TLSVersion.TLSv1_2  # there, both sides judge within the handshake
    plain.settimeout(PATIENCE_S)
    try:
        with plain, context.wrap_socket(plain, server_side=listens):
            return True
    except (ssl.SSLError, ConnectionError):
        return False


@pytest.mark.parametrize("release", ["", "06a257f5"], ids=["today", "06a257f5"])
def test_no_replica_takes_the_gateway_for_a_peer_whichever_side_dials(serve, release, tmp_path):
    if release and not has(release):
        pytest.skip(f"this clone has no history: {release} is not in it")
    peers = [(each.peer.host, each.peer.port) for each in load(file_of(2)).replicas]
    text = file_of(2).read_text().replace(BESIDE, f"{HOST.absolute()}/")
    file_of(2).write_text(re.sub(r"(?m)^(access|tls_client_address) .*", "", text))
    with socket.create_server(peers[0]) as lower, socket.create_server(peers[2]) as higher:
        serve(2, **({"PYTHONPATH": str(unpack(release, tmp_path / "old"))} if release else {}))

        def verdicts(file):
            dialed = select.select([lower, higher], [], [], PATIENCE_S)[0][0].accept()[0]
            yield is_accepted(dialed, file, listens=True)
            yield is_accepted(socket.create_connection(peers[1]), file, listens=False)

        wait_for(lambda: all(verdicts("coord.pem")), "a replica's certificate passes")
        assert not any(verdicts("coord-http.pem"))
