"""`coord http` as a real process, in front of a replica that has users and grants."""

import json
import re
import shutil
import ssl
import sys
from contextlib import contextmanager
from http.client import HTTPException
from pathlib import Path

import pytest
from kazoo.security import make_acl

from coord.base.host import unix
from coord.base.host.descriptors import take_descriptors
from tests.ensemble.security.teams import SUPER, closed_ensemble, operate
from tests.gateway.callers import PATIENT, Answer, Caller
from tests.support.certificates import LATER, Authority
from tests.support.commands import ROOT, coord_after, run, run_coord
from tests.support.processes import ServerProcess, reserve_ports, wait_for
from tests.support.servers import kazoo


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    with closed_ensemble(tmp_path_factory.mktemp("closed")) as ensemble:
        yield ensemble.hosts


@contextmanager
def gateway(folder, hosts, *options, prelude="", host="127.0.0.1", **environment):
    [port] = reserve_ports(1)
    words = ["http", "--hosts", hosts, "--listen", f"{host}:{port}", *map(str, options)]
    process = ServerProcess([*coord_after(PATIENT + prelude), *words], folder, environment)
    process.start()
    try:
        wait_for(lambda: "serving" in process.output or not process.running, "the gateway")
        assert process.running, process.output
        with Caller(port) as http:
            http.process = process
            yield http
            assert process.terminate() == 0
        assert "Traceback" not in process.output
    finally:
        process.kill()


def team(hosts, name):
    """Add a user who may write /NAME, and return "NAME:PASSWORD"."""
    login = operate(hosts, "user", "add", name).rpartition(":")[2]
    operate(hosts, "user", "grant", name, "--write", f"/{name}")
    return f"{name}:{login}"


def test_an_http_caller_does_not_inherit_the_gateways_own_permissions(tmp_path, hosts):
    shop = team(hosts, "shop")
    with kazoo(hosts, auth_data=[("digest", shop)]) as zk:
        zk.create("/shop/local", acl=[make_acl("ip", "127.0.0.1", all=True)])
        zk.get("/shop/local")
    with gateway(tmp_path, f"{hosts}?auth={SUPER}", COORD_AUTH=SUPER) as http:
        assert http("GET health").status == 200
        assert http("GET data/shop").problem == (401, "login")
        assert http("PUT data/shop/a/b", login=shop, if_none_match="*").status == 201
        assert http("PUT data/shop", login=shop, if_match="*").status == 204
        assert http("PUT locks/shop/l?holder=a&ttl=1s", login=shop).status == 200
        assert http("PUT locks/bank/l?holder=a&ttl=1s", login=shop).status == 403
        assert http("GET data/shop/local", login=shop).problem == (403, "forbidden")
        assert "shop may not read" in http("GET data/bank", login=shop).json["detail"]
        assert http("PUT data/shop/a", login="shop:wrong").problem == (401, "login")
        assert "secret" not in http.process.output


def test_a_cached_subtree_is_not_served_after_its_grant_is_revoked(tmp_path, hosts):
    login = team(hosts, "copied")
    with gateway(tmp_path, hosts) as http:
        assert http("GET data/copied?tree&wait=1s", login=login).status == 200
        operate(hosts, "user", "revoke", "copied", "--write", "/copied")
        assert http("GET data/copied?tree&wait=1s", login=login).problem == (403, "forbidden")


@pytest.mark.parametrize(("name", "status"), [("removed", 403), ("dropped", 401)])
def test_removing_a_user_or_its_password_ends_its_long_polls(tmp_path, hosts, name, status):
    login = team(hosts, name)
    with gateway(tmp_path, hosts) as http:
        waiting = http.begin(f"GET data/{name}?wait=10m", login=login, if_none_match="*")
        assert http(f"GET data/{name}", login=login).status == 200
        if name == "removed":
            operate(hosts, "user", "remove", name)
        else:
            operate(hosts, "user", "passwd", name)
            operate(hosts, "user", "passwd", name, "--drop-old")
        assert Answer(waiting).status in (status, 403)
        wait_for(lambda: http(f"GET data/{name}", login=login).status == status, "the refusal")


def test_a_renewed_certificate_needs_no_restart(tmp_path, hosts):
    login = team(hosts, "tls")
    old = Authority(tmp_path, "old")
    new = Authority(tmp_path, "new")
    certificate, key = old.sign("gateway")
    with gateway(tmp_path, hosts, "--certificate", certificate, "--key", key) as http:
        http.tls = old.context()
        assert http("PUT data/tls", bytes(900_000), login=login, host="a.example").status == 204
        new.sign("gateway")
        http.tls = new.context()
        assert http("GET data/tls", login=login).body == bytes(900_000)


def test_a_tls_gateway_delivers_error_responses_and_survives_a_plaintext_client(tmp_path, hosts):
    authority = Authority(tmp_path, "own")
    certificate, key = authority.sign("gateway")
    with gateway(tmp_path, hosts, "--certificate", certificate, "--key", key) as http:
        with pytest.raises((OSError, HTTPException)):
            http("GET health")
        for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
            http.tls = authority.context()
            http.tls.minimum_version = http.tls.maximum_version = version
            assert http("PUT data/a", bytes(9_000_000)).problem == (413, "too-large")
            last = http.begin("GET health", connection="close")
            assert Answer(last).status == 200
            last.suppress_ragged_eofs = False
            assert last.recv(1) == b""
            assert http.raw().unwrap().recv(1) == b""


def test_a_certificate_that_expires_soon_is_reported_in_the_log_and_the_metrics(tmp_path, hosts):
    authority = Authority(tmp_path, "own")
    certificate, key = authority.sign("gateway", not_after=LATER)
    with gateway(tmp_path, hosts, "--certificate", certificate, "--key", key) as http:
        wait_for(lambda: f"{certificate} ends at" in http.process.output, "the warning")
        http.tls = authority.context()
        assert b"\ncoord_http_certificate_expiring 1\n" in http("GET /metrics").body


def test_repeated_wrong_passwords_log_one_line_with_the_clients_address(tmp_path, hosts):
    team(hosts, "guessed")
    with gateway(tmp_path, hosts) as http:
        for number in range(3):
            assert http("GET data/guessed", login=f"guessed:{number}").status == 401
            assert http("GET data/guessed", login=f"nobody:{number}").status == 403
        assert b"\ncoord_http_failed_logins_total 3\n" in http("GET /metrics").body
    _serving, *lines = http.process.output.partition("serving")[2].splitlines()
    assert len(lines) == 2, http.process.output
    assert "WARNING refused the login of the caller at 127.0.0.1: wrong password" in lines[0]
    assert "WARNING refused the login of the caller at 127.0.0.1: no such user" in lines[1]


def test_the_most_verbose_log_is_json_and_contains_no_holder_id_or_password(tmp_path, hosts):
    login = team(hosts, "logged")
    with gateway(tmp_path, hosts, "--access-log", "--log-format=json", "--log-level=debug") as http:
        take = "PUT locks/logged/a?holder=hidden&ttl=1m"
        token = http(take, login=login).json["token"]
        http(f"DELETE locks/logged/a?holder=hidden&token={token}", login=login)
        http(take, login="logged:hidden")
        http(take, login="hidden:logged")
    output = http.process.output
    requests = [line["access"] for line in map(json.loads, output.splitlines()) if "access" in line]
    assert [each["status"] for each in requests] == [200, 204, 401, 403]
    assert {each["path"] for each in requests} == {"/v1/locks/logged/a"}
    assert "hidden" not in output
    assert login.partition(":")[2] not in output


WITHOUT_IPV6 = """
import errno, socket, sys

def refuse_ipv6(event, arguments):
    if event == "socket.__new__" and arguments[1] == socket.AF_INET6:
        raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")

sys.addaudithook(refuse_ipv6)
"""


@pytest.mark.parametrize("kernel", ["", WITHOUT_IPV6], ids=["this kernel", "without IPv6"])
def test_a_gateway_on_the_ipv6_wildcard_address_accepts_ipv4_clients(tmp_path, hosts, kernel):
    with gateway(tmp_path, hosts, "--access-log", prelude=kernel, host="[::]") as http:
        assert http("GET health").status == 200
    assert " INFO 127.0.0.1 GET '/v1/health' 200 " in http.process.output


def test_a_start_that_fails_names_the_cause(tmp_path, hosts):
    for options, cause in (
        (["--listen", hosts], "in use"),
        (["--certificate", str(tmp_path / "none.pem")], "none.pem"),
    ):
        done = run_coord("http", "--hosts", hosts, *options)
        assert (done.returncode, cause in done.stderr) == (2, True), done.stderr


def test_schemathesis_finds_no_mismatch_with_the_openapi_schema(tmp_path, hosts):
    login = team(hosts, "fuzz")
    shutil.copy(ROOT / "tests/gateway/schemathesis.toml", tmp_path)
    with gateway(tmp_path, f"{hosts}/fuzz") as http:
        done = run(
            *(sys.executable, "-m", "schemathesis.cli", "run"),
            f"http://127.0.0.1:{http.port}/v1/openapi.json",
            *("--auth", login, "--seed", "1", "--max-examples", "8"),
            *("--suppress-health-check", "all", "--request-timeout", "120"),
            folder=tmp_path,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        assert "✅ Stateful" in done.stdout
        assert re.search(r"\d{3} passed", done.stdout), done.stdout


@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
def test_5000_waiting_requests_fit_in_300_mb(tmp_path, hosts, request):
    login = team(hosts, "many")
    if (files := unix.getrlimit(unix.RLIMIT_NOFILE))[1] < 15_000:
        pytest.skip(f"a process may open only {files[1]} files")
    request.addfinalizer(lambda: unix.setrlimit(unix.RLIMIT_NOFILE, files))
    take_descriptors()
    with gateway(tmp_path, hosts) as http:
        headers = {"login": login, "if_none_match": '"missing"'}
        waiting = [http.begin("GET data/many/a?wait=10m", **headers) for _ in range(5000)]
        assert http("PUT data/many/a", b"1", login=login).status == 201
        assert {Answer(each).body for each in waiting} == {b"1"}
        status = Path(f"/proc/{http.process.pid}/status").read_text()
        assert int(re.search(r"VmHWM:\s*(\d+)", status)[1]) * 1024 < 300e6
