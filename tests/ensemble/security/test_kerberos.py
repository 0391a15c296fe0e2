"""Clients log in with Kerberos tickets, from a realm that Debian's krb5-kdc serves on loopback."""

import importlib.util
import os
import shutil
import subprocess

import pytest
from kazoo.security import make_acl

from coord.server.config.sasl import KeytabError, logins
from tests.ensemble.support.zkcli import needs_zkcli, run
from tests.support.processes import ServerProcess, reserve_ports, wait_for
from tests.support.servers import CoordEnsemble, kazoo

KDC = shutil.which("krb5kdc", path=f"{os.environ['PATH']}:/usr/sbin")
pytestmark = [
    pytest.mark.skipif(KDC is None, reason="the Debian package krb5-kdc is not installed"),
    pytest.mark.skipif(not importlib.util.find_spec("gssapi"), reason="gssapi is not installed"),
]

CONFIG = """
[libdefaults]
default_realm = COORD.TEST
dns_lookup_kdc = false
dns_canonicalize_hostname = false
[realms]
COORD.TEST = {{
kdc = 127.0.0.1:{port}
kdc_listen = 127.0.0.1:{port}
kdc_tcp_listen = 127.0.0.1:{port}
database_name = {folder}/principal
key_stash_file = {folder}/stash
}}
"""
"""A krb5.conf that serves both the clients and the KDC."""
SERVICE = "zookeeper/localhost"


@pytest.fixture(scope="module")
def realm(tmp_path_factory):
    """Run a KDC, and yield its folder, which has keytabs for the service and the user bob."""
    folder = tmp_path_factory.mktemp("realm")
    (port,) = reserve_ports(1)
    config = folder / "krb5.conf"
    config.write_text(CONFIG.format(folder=folder, port=port))
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("KRB5_CONFIG", str(config))
        patch.setenv("KRB5_KDC_PROFILE", str(config))
        patch.setenv("KRB5CCNAME", f"FILE:{folder}/tickets")
        patch.setenv("PATH", f"{os.environ['PATH']}:/usr/sbin")
        tell("kdb5_util", "create", "-s", "-P", "master")
        for principal, name in ((SERVICE, "service"), ("bob", "bob")):
            tell("kadmin.local", "addprinc", "-randkey", principal)
            tell("kadmin.local", "ktadd", "-k", f"{folder}/{name}.keytab", principal)
        kdc = ServerProcess([str(KDC), "-n"], folder / "kdc")
        kdc.start()
        try:
            login = ("kinit", "-k", "-t", f"{folder}/bob.keytab", "bob")
            wait_for(lambda: tell(*login, check=False), "a ticket")
            yield folder
        finally:
            kdc.kill()


def tell(*command, check=True):
    return subprocess.run(command, check=check, capture_output=True).returncode == 0


@pytest.fixture(scope="module")
def hosts(realm):
    """The address of a running replica that has the Kerberos service's keytab."""
    with CoordEnsemble(realm / "coord", 1, sasl_keytab=f"{realm}/service.keytab") as ensemble:
        yield f"localhost:{ensemble.client_ports[1]}"


def test_kazoo_logs_in_with_the_ticket_that_its_user_has(hosts):
    pytest.importorskip("kerberos", reason="kazoo needs it for tickets")
    with kazoo(hosts, sasl_options={"mechanism": "GSSAPI"}) as client:
        client.create("/bobs", b"his", acl=[make_acl("sasl", "bob@COORD.TEST", all=True)])
        assert client.get("/bobs")[0] == b"his"


def test_a_replica_without_its_keys_does_not_start(realm):
    with pytest.raises(KeytabError, match="none is nonexistent or empty"):
        logins({}, realm / "none")


@needs_zkcli
def test_zookeepers_own_client_logs_in_with_its_keytab(hosts, realm):
    login = realm / "client.jaas"
    login.write_text(
        "Client { com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true"
        f' storeKey=true principal="bob@COORD.TEST" keyTab="{realm}/bob.keytab"; }};\n'
    )
    options = [
        f"-Djava.security.auth.login.config={login}",
        f"-Djava.security.krb5.conf={realm}/krb5.conf",
        f"-Dzookeeper.server.principal={SERVICE}@COORD.TEST",
    ]
    said = run(hosts, "create /by-shell x sasl:bob@COORD.TEST:r", "get /by-shell", jvm=options)
    assert "x" in said.lines
