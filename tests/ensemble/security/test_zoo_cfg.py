"""coord with a zoo.cfg: whom its ports admit, compared with ZooKeeper, and advice in its errors."""

import base64
import http.client
import re
import shutil
import socket
import ssl
import struct
from contextlib import closing, contextmanager, suppress

import pytest

from coord import client
from coord.cli.connecting import monitor
from coord.core.state.passwords import digest_id
from coord.server.config import load
from coord.server.config.credentials import contexts, status_context
from tests.ensemble.conftest import require_zookeeper
from tests.support.certificates import LONG_AGO, Authority, admits
from tests.support.commands import ENVIRONMENT, run, run_coord
from tests.support.processes import PATIENCE_S, ServerProcess, reserve_ports, wait_for
from tests.support.secure_servers import COORD, SecureZooKeeperEnsemble, key_store
from tests.support.servers import JVM_QUICK, PATIENT_MS, kazoo

SERVE = (*COORD, "serve")
JARS = ":".join(map(str, SecureZooKeeperEnsemble.jars))
ZOOKEEPER = ("java", *JVM_QUICK, "-cp", JARS, "org.apache.zookeeper.server.quorum.QuorumPeerMain")
SECRET = b"only-for-holders"
CONNECT = struct.pack(">iiqiqi16s?", 45, 0, 0, 10_000, 0, 16, b"", False)
DEMAND = "SERVER_JVMFLAGS=-Dzookeeper.sessionRequireClientSASLAuth=true"


class Host:
    """A folder with a zoo.cfg and reserved ports, from which coord or ZooKeeper can be started."""

    def __init__(self, folder):
        self.folder = folder
        self.file = folder / "zoo.cfg"
        self.port, self.admin, self.metrics = reserve_ports(3)
        self.hosts = f"127.0.0.1:{self.port}"

    def write(self, *lines, port_key="clientPort"):
        listening = (f"{port_key}={self.port}", f"{port_key}Address=127.0.0.1")
        usual = (f"dataDir={self.folder}/data", f"tickTime={PATIENT_MS}")
        self.file.write_text("\n".join((*usual, *listening, *lines)))

    @contextmanager
    def serving(self, command=SERVE, tls=None):
        process = ServerProcess([*command, str(self.file)], self.folder, ENVIRONMENT)
        process.start()
        try:
            wait_for(lambda: not process.running or gets_session(self.port, tls), "it serves")
            assert process.running, process.output
            yield process
        finally:
            process.kill()


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path)


def connected(port, tls):
    plain = socket.create_connection(("127.0.0.1", port), PATIENCE_S)
    return tls.wrap_socket(plain, server_hostname="127.0.0.1") if tls else plain


def gets_session(port, tls):
    with suppress(OSError), connected(port, tls) as link, link.makefile("rb") as replies:
        link.sendall(CONNECT)
        reply = replies.read(20)
        return reply[:1] == b"\0" and any(reply[12:])
    return False


def page(port, path, tls=None):
    """Return the body of a successful response, or b""."""
    with (
        suppress(OSError, http.client.HTTPException),
        closing(http.client.HTTPConnection("127.0.0.1", port)) as link,
    ):
        link.sock = connected(port, tls)
        link.request("GET", path)
        with link.getresponse() as response:
            return response.read() if response.status == 200 else b""
    return b""


def gets_data(port, tls=None):
    paths = ("/console/znode?path=/secret", "/commands/dump", "/commands/monitor", "/metrics")
    shown = b"".join(page(port, path, tls) for path in paths)
    return SECRET in shown or base64.b64encode(SECRET) in shown


def open_ports(process):
    lines = run("ss", "-Hltnp").stdout.splitlines()
    places = (line.split()[3] for line in lines if f"pid={process.pid}," in line)
    return {int(place.rpartition(":")[2]) for place in places}


@pytest.mark.zookeeper
@pytest.mark.parametrize(
    ("client_auth", "admitted"),
    [
        ("need", {"valid"}),
        ("want", {"valid", "no certificate"}),
        ("none", {"valid", "no certificate", "foreign", "expired"}),
    ],
)
def test_no_port_gives_a_session_or_data_to_anybody_whom_zookeeper_refuses(
    host, client_auth, admitted
):
    require_zookeeper()
    authority = Authority(host.folder)
    valid = key_store(authority, "valid")
    callers: dict[str, ssl.SSLContext | None] = {
        "no TLS": None,
        "no certificate": authority.context(),
        "foreign": authority.context(*Authority(host.folder, "other").sign("foreign")),
        "expired": authority.context(*authority.sign("expired", not_after=LONG_AGO)),
        "valid": authority.context(valid),
    }
    host.write(
        "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
        f"ssl.keyStore.location={key_store(authority, 'server')}",
        f"ssl.trustStore.location={authority.path}",
        f"ssl.clientAuth={client_auth}",
        f"admin.serverAddress=127.0.0.1\nadmin.serverPort={host.admin}",
        f"metricsProvider.httpHost=127.0.0.1\nmetricsProvider.httpPort={host.metrics}",
        port_key="secureClientPort",
    )
    files = {"ca": str(authority.path), "certfile": str(valid), "keyfile": str(valid)}
    for command in (ZOOKEEPER, SERVE):
        with host.serving(command, callers["valid"]) as process:
            with kazoo(host.hosts, use_ssl=True, **files) as zk:
                zk.create("/secret", SECRET)
            assert page(host.admin, "/commands/srvr"), "health checks use this"
            let_in = {
                (port, name)
                for port in open_ports(process)
                for name, tls in callers.items()
                if gets_session(port, tls) or gets_data(port, tls)
            }
        assert let_in == {(host.port, name) for name in admitted}, command[0]
        shutil.rmtree(host.folder / "data")


def test_the_port_for_prometheus_has_no_console_and_one_key_brings_it_back_on_loopback(host):
    metrics = f"metricsProvider.httpHost=127.0.0.1\nmetricsProvider.httpPort={host.metrics}"
    host.write(metrics)
    with host.serving(), kazoo(host.hosts) as zk:
        zk.create("/secret", SECRET)
        assert not gets_data(host.metrics)
        shown = ["/", "/metrics", "/health", "/commands", "/commands/stat"]
        hidden = ["/console", "/commands/dump", "/commands/wchc", "/commands/watches_by_path"]
        assert [path for path in shown + hidden if page(host.metrics, path)] == shown
    host.write(metrics, f"admin.serverAddress=127.0.0.1\nadmin.serverPort={host.admin}")
    with host.serving():
        assert (gets_data(host.admin), gets_data(host.metrics)) == (True, False)


def test_a_flag_that_demands_a_login_is_refused_with_and_without_data(host):
    def assert_refused(*words):
        done = run_coord(*words, str(host.file))
        assert (done.returncode, "demands a login" in done.stderr) == (2, True)

    script = host.folder / "java.env"
    backup = str(host.folder / "backup")
    host.write()
    with host.serving():
        assert run_coord("backup", backup, "--hosts", host.hosts).returncode == 0
    script.write_text(DEMAND)
    assert_refused("serve", "--check")
    assert_refused("serve")

    shutil.rmtree(host.folder / "data")
    assert_refused("serve", "--check")
    assert_refused("serve")
    assert_refused("restore", backup)


def test_the_advice_on_times_to_live_works_after_the_founding(host):
    host.write()
    with host.serving(), client.blocking.connect(host.hosts) as zk:
        with pytest.raises(client.Unimplemented) as refused:
            zk.create("/a", ttl=60)
        advised = re.findall("`coord (.*?)`", " ".join(refused.value.__notes__))[0]
        command = (*COORD, *advised.split(), "--hosts", host.hosts)
        [key] = re.findall(r"in a zoo.cfg, ([\w.]+)", run(*command).stderr)
    host.write(f"{key}={digest_id(b'super:secret')}")
    with host.serving(), client.blocking.connect(host.hosts) as zk:
        assert run(*command, COORD_AUTH="digest:super:secret").returncode == 0
        assert zk.create("/a", ttl=60) == "/a"


STORES = """
openssl pkcs12 -export -in server.pem -certfile authority.pem -out key.p12 -name localhost \
    -passout pass:hunter2
keytool -importkeystore -srckeystore key.p12 -srcstorepass hunter2 \
    -destkeystore key.jks -deststoretype JKS -deststorepass hunter2
cp key.jks usual.jks
keytool -importcert -noprompt -file authority.pem -storepass hunter2 -keystore usual.jks \
    -alias CARoot
keytool -importcert -noprompt -file authority.pem -storepass hunter2 -keystore trust.p12
keytool -importcert -noprompt -file authority.pem -storepass hunter2 -keystore trust.jks \
    -storetype JKS
(openssl pkey -in server.pem -aes256 -passout pass:hunter2; openssl x509 -in server.pem) > key.pem
"""


@pytest.mark.zookeeper
@pytest.mark.parametrize(
    ("key", "trust"), [("usual.jks", "trust.jks"), ("key.p12", "trust.p12"), ("key.pem", "key.jks")]
)
def test_the_commands_in_a_refusal_convert_the_stores(host, key, trust):
    def check(key, trust):
        host.write(
            f"ssl.keyStore.location={host.folder / key}",
            f"ssl.trustStore.location={host.folder / trust}",
            port_key="secureClientPort",
        )
        return run_coord("serve", "--check", str(host.file))

    require_zookeeper()
    authority = Authority(host.folder)
    key_store(
        Authority(host.folder, "issuer", authority) if key != "key.pem" else authority, "server"
    )
    assert run("sh", "-ec", STORES, folder=host.folder).returncode == 0
    for command in re.findall("`(.*?)`", check(key, trust).stderr):
        # Without a terminal, OpenSSL reads the password from its input.
        done = run("setsid", "-w", "sh", "-c", command, folder=host.folder, typed="hunter2\n" * 3)
        assert done.returncode == 0, done.stderr
    assert "is valid" in check("coord-key.pem", "coord-trust.pem").stdout
    assert not (host.folder / "coord-key.pem").stat().st_mode & 0o077
    # Of a key's chain, Java trusts only the first certificate.
    assert (host.folder / "coord-trust.pem").read_text().count("BEGIN CERTIFICATE") == 1
    tls = load(host.file).tls
    assert not tls.is_foreign, "the chain is whole"
    stranger = authority.context(*Authority(host.folder, "firm").sign("stranger"))
    assert not admits(contexts(tls).client_listener, stranger)


@pytest.mark.parametrize(
    "command", [SERVE, pytest.param(ZOOKEEPER, marks=pytest.mark.zookeeper)], ids=["coord", "java"]
)
def test_only_the_trust_store_admits_clients_whoever_signed_the_server(host, command):
    if command == ZOOKEEPER:
        require_zookeeper()
    programs, firm, glued = (Authority(host.folder, name) for name in ("programs", "firm", "glued"))
    programs.path.write_text(programs.path.read_text().strip() + glued.path.read_text())
    store = key_store(firm, "server")
    host.write(
        "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
        "admin.enableServer=false",
        f"ssl.keyStore.location={store}",
        f"ssl.trustStore.location={programs.path}",
        port_key="secureClientPort",
    )
    strangers = {
        "no certificate": firm.context(),
        "the firm's laptop": firm.context(*firm.sign("laptop")),
        "the server": firm.context(store),
        "of a glued authority": firm.context(*glued.sign("other")),
        "a health check": status_context(load(host.file).tls),
    }
    with host.serving(command, firm.context(*programs.sign("valid"))):
        assert [name for name, tls in strangers.items() if gets_session(host.port, tls)] == []
        if command == SERVE:
            for _renewal in range(2):
                assert monitor("127.0.0.1", host.port, status_context(load(host.file).tls)).serves
                key_store(firm, "server")
