"""The manual's move from ZooKeeper to coord, for three servers that have only TLS ports.

Their certificates name the hosts only in the CN.
"""

import re
import shutil
from pathlib import Path
from shlex import quote

import pytest

from tests.ensemble.conftest import require_zookeeper
from tests.ensemble.operating.hosts import DESK, network
from tests.ensemble.operating.manual_commands import block
from tests.support.commands import run
from tests.support.pages import example, page
from tests.support.secure_servers import SecureZooKeeperEnsemble
from tests.support.servers import JVM_QUICK

PAGE = page("moving/from-zookeeper")
SERVERS = (1, 2, 3)
HOSTS = "zoo1:2281,zoo2:2281,zoo3:2281"
[FILE] = re.findall(r"`coord serve (\S+coord.cfg)`", PAGE)
SHELL, STATUS = example(PAGE, "tls-shell").strip().rsplit("\n", 1)
ZOO_CFG = """\
dataDir=/var/lib/zookeeper
tickTime=3000
initLimit=40
syncLimit=40
minSessionTimeout=60000
secureClientPort=2281
sslQuorum=true
serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory
admin.enableServer=false
ssl.keyStore.location=/etc/zookeeper/server.pem
ssl.trustStore.location=/etc/zookeeper/authority.pem
ssl.quorum.keyStore.location=/etc/zookeeper/server.pem
ssl.quorum.trustStore.location=/etc/zookeeper/authority.pem
X509AuthenticationProvider.superUser=CN=client
server.1=zoo1:2888:3888
server.2=zoo2:2888:3888
server.3=zoo3:2888:3888
"""
SERVER_CERTIFICATES = """
for host in zoo1 zoo2 zoo3; do
    openssl req -x509 -newkey rsa:2048 -nodes -CA authority.pem -CAkey authority.key \
        -addext basicConstraints=CA:FALSE -subj /CN=$host -keyout $host.key -out $host.pem
done
for name in zoo1 zoo2 zoo3 client shop impostor; do cat $name.key >> $name.pem; done
"""
KAZOO = f"""
import sys
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError
from kazoo.security import make_acl
own = sys.argv[1] + ".pem"
zk = KazooClient("{HOSTS}", 60, use_ssl=True, ca="authority.pem", certfile=own, keyfile=own)
zk.start(600)
zk.sync("/")
if sys.argv[2:]:
    zk.create("/rate", sys.argv[2].encode(), [make_acl("x509", "CN=shop", all=True)])
try:
    print("read", zk.get("/rate")[0].decode())
except NoAuthError:
    print("read nothing")
zk.stop()
"""
JAVA_CLIENT = (
    "-Dzookeeper.client.secure=true"
    " -Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty"
    " -Dzookeeper.ssl.keyStore.location=shop.pem -Dzookeeper.ssl.trustStore.location=authority.pem"
    f" org.apache.zookeeper.ZooKeeperMain -server {HOSTS} get /rate"
)
STOP = "kill -9 $(< pid); while ss -Hltn | grep -q .; do sleep 0.1; done"


def until(command):
    return f"until {command}; do sleep 0.5; done"


def in_background(command):
    return f"{command} > log 2>&1 & echo $! > pid"


def java(arguments):
    program = Path(shutil.which("java")).resolve()
    jars = ":".join(map(str, SecureZooKeeperEnsemble.jars))
    return f"{program} {' '.join(JVM_QUICK)} -XX:-UsePerfData -cp {jars} {arguments}"


def make_certificates(folder):
    """Create the certificates of a CA, the servers and the clients.

    Those of the CA and the clients come from the manual's openssl commands. The client "impostor"
    gets a certificate whose common name is a server's host name.
    """
    shop = block("access", "openssl-client")
    impostor = shop.replace("CN=shop", "CN=zoo3").replace("shop", "impostor")
    clients = shop + shop.replace("shop", "client") + impostor
    made = run(
        "sh", "-ec", block("access", "openssl") + clients + SERVER_CERTIFICATES, folder=folder
    )
    assert made.returncode == 0, made.stderr


@pytest.fixture
def hosts(tmp_path):
    """Network namespaces as hosts, with ZooKeeper's configuration and certificates in place."""
    with network(tmp_path) as hosts:
        make_certificates(tmp_path)
        etc = tmp_path / "etc"
        (etc / "zookeeper/conf").mkdir(parents=True)
        (etc / "zookeeper/conf/zoo.cfg").write_text(ZOO_CFG)
        names = "".join(f"10.0.0.{n} zoo{n}\n" for n in SERVERS)
        (etc / "hosts").write_text(f"127.0.0.1 localhost\n{names}")
        (etc / "nsswitch.conf").write_text("hosts: files\n")
        for settings in Path("/etc").glob("java-*"):
            shutil.copytree(settings, etc / settings.name, symlinks=True)
        for host in (*SERVERS, DESK):
            hosts.run(host, "cp -r ../etc/* /etc; cp ../*.pem .; mkdir /backups")
        for host in SERVERS:
            hosts.run(
                host,
                f"cp authority.pem /etc/zookeeper; cp zoo{host}.pem /etc/zookeeper/server.pem",
                f"mkdir /var/lib/zookeeper; echo {host} > /var/lib/zookeeper/myid",
            )
        yield hosts


def assert_clients_read(hosts):
    for who, data in {"shop": "seven", "client": "seven", "impostor": "nothing"}.items():
        assert f"read {data}" in hosts.run(DESK, f"python3 -c {quote(KAZOO)} {who}")
    assert "seven" in hosts.run(DESK, java(JAVA_CLIENT))


def mode_of(hosts, host):
    return hosts.run(DESK, until(example(PAGE, "tls-leader").strip().replace("zoo1", f"zoo{host}")))


@pytest.mark.zookeeper
def test_they_move_from_zookeeper_by_the_manual_and_clients_keep_their_settings(hosts):
    require_zookeeper()
    server = java("org.apache.zookeeper.server.quorum.QuorumPeerMain /etc/zookeeper/conf/zoo.cfg")
    for host in SERVERS:
        hosts.run(host, in_background(server))
    [leader] = [host for host in SERVERS if "Mode: leader" in mode_of(hosts, host)]
    others = [host for host in SERVERS if host != leader]
    hosts.run(DESK, f"python3 -c {quote(KAZOO)} shop seven")
    assert_clients_read(hosts)

    for host in SERVERS:
        hosts.run(host, example(PAGE, "tls-prepare"))
    for host in SERVERS:
        hosts.run(host, STOP)
    hosts.run(leader, example(PAGE, "import").replace("/etc/coord.toml", FILE))
    for host in (leader, *others):
        hosts.run(host, in_background(f"coord serve {FILE}"), until("grep started log"))
    hosts.run(DESK, SHELL, until(STATUS))
    assert_clients_read(hosts)

    hosts.run(DESK, SHELL, block("backups", "backup"), "coord member list", "coord settings --ttl")
    assert f"COORD_HOSTS={HOSTS}" in hosts.run(leader, until("coord status"))
    restore = f"coord restore /backups/zookeeper {FILE} || true"
    assert "so nothing was restored" in hosts.run(leader, restore)


def test_a_client_certificate_of_the_manual_cannot_act_as_the_replica_that_it_is_named_after(hosts):
    for host in SERVERS:
        hosts.run(host, example(PAGE, "tls-prepare"))
    # coord does not start with a client's certificate, but an intruder's program would.
    intruder = (
        "from coord.server.config import credentials; from coord.cli.main import main\n"
        "from coord.server.driver.reporting import Reporter; import trio\n"
        "credentials._self_handshake = lambda *_: {}\n"
        "Reporter.watch_certificates = lambda _: trio.sleep_forever()\n"
        "main()"
    )
    hosts.run(3, "cp impostor.pem /etc/zookeeper/server.pem")
    assert "unsuitable certificate purpose" in hosts.run(3, f"coord serve --check {FILE} || true")
    hosts.run(3, in_background(f"python3 -c {quote(intruder)} serve {FILE}"))
    hosts.run(1, in_background(f"coord serve {FILE}"))
    hosts.run(1, until("grep 'does not name the host of replica 3' log"))
    hosts.run(1, until("grep 'no link to replica 3.*certificate is refused' log"))
