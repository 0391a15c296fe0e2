"""The manual's files for nginx and HAProxy, in front of gateways of `coord init --secure`."""

import re
import shutil
import socket
import ssl
from collections import Counter
from contextlib import ExitStack, chdir, contextmanager, suppress
from pathlib import Path

import attrs
import pytest

from tests.ensemble.security.secure_ensemble import configure, succeeds
from tests.gateway.callers import PATIENT, Answer, Caller
from tests.support.certificates import Authority
from tests.support.commands import ROOT, coord_after
from tests.support.gateways import COORD
from tests.support.processes import ServerProcess, reserve_ports, wait_for

FILES = {"nginx": "nginx.conf", "haproxy": "haproxy.cfg"}
COMMANDS = {
    "nginx": ("nginx", "-e", "stderr", "-g", "daemon off; master_process off;", "-c"),
    "haproxy": ("haproxy", "-db", "-n", "100", "-f"),
}


@attrs.frozen
class Site:
    folder: Path
    login: str
    gateways: dict[int, ServerProcess]

    def caller(self, port):
        return Caller(port, ssl.create_default_context(cafile=self.folder / "http-authority.pem"))

    def start_gateways(self):
        for each in self.gateways.values():
            if not each.running:
                each.start()
        for port in self.gateways:
            wait_for(lambda port=port: self.is_serving(port), "a gateway serves")

    def is_serving(self, port):
        with suppress(OSError), self.caller(port) as http:
            return http("GET data/", login=self.login).status == 200


@pytest.fixture(scope="module")
def secure_site(tmp_path_factory):
    root = tmp_path_factory.mktemp("site")
    folder = root / "coord-ensemble"
    [client_port] = reserve_ports(1)
    hosts = f"127.0.0.1:{client_port}"
    with chdir(root):
        configure([client_port])
        succeeds("certificates", "127.0.0.1", "--also", "coord-http")
    [file] = folder.glob("localhost/*.toml")
    replica = ServerProcess([*COORD, "serve", str(file)], root / "replica")
    certificate = folder / "localhost/coord-http.pem"
    command = [*coord_after(PATIENT), "http", f"--hosts={hosts}", f"--certificate={certificate}"]
    trust = {"COORD_TLS_CA": str(folder / "authority.pem")}
    gateways = {
        port: ServerProcess([*command, f"--listen=127.0.0.1:{port}"], root / str(port), trust)
        for port in reserve_ports(2)
    }
    [login] = re.findall("COORD_AUTH=digest:(.*)", (folder / "super.env").read_text())
    with ExitStack() as stack:
        for each in (replica, *gateways.values()):
            stack.callback(each.kill)
            each.start()
        yield Site(folder, login, gateways)


@pytest.fixture
def site(secure_site):
    secure_site.start_gateways()
    return secure_site


@pytest.fixture(params=FILES)
def proxy(request):
    if shutil.which(request.param) is None:
        pytest.skip(f"{request.param} is not installed")
    return request.param


def documented(proxy):
    return (ROOT / "docs/deployment" / FILES[proxy]).read_text()


def localized(text, site, folder, port):
    """Adapt the manual's proxy configuration to local addresses, paths and an ordinary user."""
    first, second = site.gateways
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    for pattern, local in {
        r"^ *(user|group|worker_rlimit_nofile) .*|.*10\.0\.0\.3.*": "",
        ":?4443": f"127.0.0.1:{port}",
        "10.0.0.1:4181": f"127.0.0.1:{first}",
        "10.0.0.2:4181": f"127.0.0.1:{second}",
        " /var/log/nginx/| /run/": f" {folder}/",
        "/etc/coord-proxy.pem": f"{site.folder}/localhost/coord-http.pem",
        "/etc/coord-http-authority.pem": f"{site.folder}/http-authority.pem",
        "^http {": "http {" + "".join(f"{kind}_temp_path {folder}/{kind};" for kind in kinds),
    }.items():
        text = re.sub(pattern, local, text, flags=re.MULTILINE)
    return text


@contextmanager
def running(proxy, text, site, folder):
    [port] = reserve_ports(1)
    file = folder / FILES[proxy]
    file.write_text(localized(text, site, folder, port))
    process = ServerProcess([*COMMANDS[proxy], str(file)], folder)

    def listens():
        assert process.running, process.output
        with socket.socket() as trial:
            return trial.connect_ex(("127.0.0.1", port)) == 0

    with site.caller(port) as http:
        http.callback(process.kill)
        process.start()
        wait_for(listens, "the proxy listens")
        yield http


@pytest.fixture
def http(proxy, site, tmp_path):
    patient = re.sub("(connect|connect_timeout) 2s", r"\1 60s", documented(proxy))
    patient = patient.replace("timeout check 5s", "timeout check 60s")
    with running(proxy, patient, site, tmp_path) as caller:
        yield caller


def await_waiters(site, lock, count):
    """Wait until the lock has `count` waiters."""
    with site.caller(min(site.gateways)) as http:
        wait_for(
            lambda: len(http(f"GET {lock}", login=site.login).json["waiters"]) == count,
            f"{count} callers wait",
        )


def answered(site, operation):
    """Return how many requests of an operation each gateway has answered, by its port."""
    counts = {}
    for port in site.gateways:
        with site.caller(port) as http:
            pattern = rf'(?m)^coord_http_requests_total.*"{operation}".* (\d+)$'
            counts[port] = sum(map(int, re.findall(pattern, http("GET /metrics").body.decode())))
    return Counter(counts)


def gateway_of(site, http, line, operation):
    """Send a request through the proxy, and return the port of the gateway that answered."""
    before = answered(site, operation)
    assert http(line, login=site.login).status < 300
    [port] = answered(site, operation) - before
    return port


def logged(folder):
    return "".join(each.read_text() for each in (folder / "output", *folder.glob("*.log")))


@pytest.mark.parametrize("name", FILES)
def test_the_proxy_timeout_exceeds_the_gateways_longest_long_poll(name):
    [minutes] = re.findall(r"(?:proxy_read_timeout|timeout server) (\d+)m\b", documented(name))
    assert int(minutes) > 10


def test_the_largest_value_at_a_long_path_keeps_its_strong_etag(proxy, site, http):
    target = f"data/{proxy}%3F/{'%E2%82%AC' * 1000}"
    assert http(f"PUT {target}", bytes(1_000_000), login=site.login).status == 201
    read = http(f"GET {target}", login=site.login, accept_encoding="gzip")
    assert read.body == bytes(1_000_000)
    assert http(f"PUT {target}", login=site.login, if_match=read.tag).status == 204


def test_a_waiter_that_disconnects_from_the_proxy_leaves_the_lock_queue(proxy, site, http):
    lock = f"locks/{proxy}/departed"
    assert http(f"PUT {lock}?holder=a&ttl=1h", login=site.login).status == 200
    with http.begin(f"PUT {lock}?holder=b&ttl=1h&wait=10m", login=site.login):
        await_waiters(site, lock, 1)
    await_waiters(site, lock, 0)


def test_the_proxy_chooses_the_gateway_by_a_locks_path_and_spreads_data_and_renewals(
    proxy, site, http
):
    for number in range(4):
        lock = f"locks/{proxy}/sticky{number}?holder={number}"
        left = gateway_of(site, http, f"DELETE {lock}", "deleteLock")
        assert gateway_of(site, http, f"PUT {lock}&ttl=1s&wait=1s", "putLock") == left
    hold = f"locks/{proxy}/renewed?holder=a&ttl=1h"
    token = http(f"PUT {hold}", login=site.login).json["token"]
    for operation, line in {
        "getData": "GET data/",
        "getLock": f"GET locks/{proxy}/{{}}",
        "putLock": f"PUT {hold}&token={token}",
    }.items():
        before = answered(site, operation)
        for number in range(30):
            assert http(line.format(number), login=site.login).status == 200
        assert len(answered(site, operation) - before) == 2


def test_the_proxy_sends_nothing_to_a_gateway_with_an_untrusted_certificate(proxy, site, tmp_path):
    [authority] = Authority(tmp_path, "other").context().get_ca_certs(binary_form=True)
    trusted = tmp_path / "trusted.pem"
    trusted.write_text(ssl.DER_cert_to_PEM_cert(authority))
    text = documented(proxy).replace("/etc/coord-http-authority.pem", str(trusted))
    with running(proxy, text, site, tmp_path) as http:
        assert http("GET health").status in (502, 503)


def test_the_proxy_neither_retries_a_sent_request_nor_logs_its_holder_id(
    proxy, site, http, tmp_path
):
    lock = f"locks/{proxy}/killed"
    first = gateway_of(site, http, f"GET {lock}", "getLock")
    token = http(f"PUT {lock}?holder=SECRET1&ttl=1h", login=site.login).json["token"]
    waiting = http.begin(f"PUT {lock}?holder=SECRET2&ttl=1h&wait=10m", login=site.login)
    await_waiters(site, lock, 1)
    site.gateways[first].kill()
    assert Answer(waiting).status == 502

    hold = f"{lock}?holder=SECRET1&token={token}"
    assert Answer(http.raw(f"PUT /v1/{hold} malformed\r\n\r\n".encode())).status == 400
    assert http(f"PUT {hold}", login=site.login).status == 200
    assert http(f"DELETE {hold}", login=site.login).status == 204
    wait_for(lambda: f"DELETE /v1/{lock}" in logged(tmp_path), "the release is logged")
    assert "SECRET" not in logged(tmp_path)
    assert site.login.partition(":")[2] not in logged(tmp_path)


def test_the_proxy_sends_a_write_to_another_gateway_if_the_first_is_down(proxy, site, http):
    next(iter(site.gateways.values())).kill()
    for number in range(4):
        target = f"data/{proxy}/written%3F{number}"
        assert http(f"PUT {target}", b"value", login=site.login).status == 201
        assert http(f"GET {target}", login=site.login).body == b"value"


def test_the_proxy_takes_a_lock_at_another_gateway_if_the_locks_own_is_down(proxy, site, http):
    lock = f"locks/{proxy}/moved"
    site.gateways[gateway_of(site, http, f"GET {lock}", "getLock")].kill()
    assert http(f"PUT {lock}?holder=a&ttl=1s", login=site.login).status == 200
