"""Three real replicas that speak TLS to clients and to each other."""

import contextlib
import random
import socket
import ssl
import subprocess

import attrs
import pytest
import trio
from kazoo.exceptions import NotReadOnlyCallError
from kazoo.security import ACL, Id

from coord import client
from coord.cli.data.restore import refuse_beside
from coord.cli.serve.joining import joined
from coord.server.config import load
from coord.server.config.config import Address
from tests.ensemble.library.exiting_holders import BEGINNING, STUBBORN, is_free
from tests.ensemble.security.tls_ensembles import OldTlsEnsemble, TlsEnsemble
from tests.ensemble.support.load_under_kills import LoadUnderKills
from tests.ensemble.upgrade import RELEASES
from tests.support.certificates import LONG_AGO, Authority
from tests.support.commands import coord_here, run_python
from tests.support.processes import PATIENCE_S, wait_for
from tests.support.secure_servers import SecureZooKeeperEnsemble
from tests.support.servers import (
    JVM_QUICK,
    PEER_HOST,
    zookeeper_missing,
)

ATTEMPTS = 2


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    with TlsEnsemble(tmp_path_factory.mktemp("tls")) as ensemble:
        yield ensemble


@pytest.fixture(scope="module")
def alice(secure):
    return secure.authority.sign("alice", person="alice")


def is_refused(port, context):
    """Return whether the server at `port` closes a TLS connection without sending any data."""
    plain = socket.create_connection((PEER_HOST.strip("[]"), port), timeout=60)
    try:
        with context.wrap_socket(plain, server_hostname="127.0.0.1") as connection:
            return connection.recv(1) == b""
    except ssl.SSLError, ConnectionError:
        return True


def test_status_speaks_tls_as_the_client_is_told(secure, alice, monkeypatch):
    hosts = secure.tls_hosts(1, 2, 3)
    refused = coord_here("status", "--hosts", hosts)
    assert refused.returncode == 1
    assert "if it uses TLS, set COORD_TLS_CA" in refused.stdout
    files = {"CA": secure.authority.path, "CERTIFICATE": alice[0], "KEY": alice[1]}
    for key, file in files.items():
        monkeypatch.setenv(f"COORD_TLS_{key}", str(file))
    told = coord_here("status", "--hosts", hosts)
    assert told.returncode == 0, told.stdout
    assert "no TLS connection" in coord_here("status", "--hosts", secure.hosts).stdout
    # The replica also listens at this plain port.
    same = ("3", secure.peer(3), secure.hosts_of([3]))
    refused = coord_here("member", "move", *same, "--hosts", hosts)
    assert "the ensemble has no super user" in refused.stderr
    nobody = client.connect(hosts, tls=client.Tls(secure.authority.path), connect_timeout=5)
    with pytest.raises(client.Away, match="certificate required"):
        trio.run(nobody.__aenter__)


def test_a_process_frees_its_locks_at_exit_over_tls_too(secure, alice):
    files = {"CA": secure.authority.path, "CERTIFICATE": alice[0], "KEY": alice[1]}
    tls = {f"COORD_TLS_{key}": str(file) for key, file in files.items()}
    run_python("-c", BEGINNING + STUBBORN, "/tls", COORD_HOSTS=secure.tls_hosts(1, 2, 3), **tls)
    assert is_free(secure.hosts, "/tls")


def test_a_joining_replica_may_ask_at_the_plain_or_the_tls_port(secure):
    own = load(secure.folder / "1" / "coord.toml")
    for hosts in (secure.hosts, secure.tls_hosts(1, 2)):
        asking = attrs.evolve(own, join=hosts, replicas=own.replicas[:1])
        assert trio.run(joined, asking).replicas == own.replicas


def test_nothing_is_restored_beside_replicas_that_speak_tls_alone(secure, capsys):
    own = load(secure.folder / "1" / "coord.toml")
    at = {each.id: Address.parse(secure.tls_hosts(each.id)) for each in own.replicas}
    members = tuple(attrs.evolve(each, client=at[each.id]) for each in own.replicas)
    with pytest.raises(SystemExit):
        refuse_beside(attrs.evolve(own, replicas=members))
    assert "start this replica with its empty folder" in capsys.readouterr().err


def test_kazoo_works_over_tls_with_the_identity_of_its_certificate(secure, alice):
    with secure.kazoo(alice, 1, 2, 3) as zk:
        data = bytes(range(256)) * 4000
        zk.create("/large", data)
        assert zk.get("/large")[0] == data
        zk.create("/mine", b"", acl=[ACL(31, Id("auth", ""))])
        (granted,) = zk.get_acls("/mine")[0]
        assert (granted.id.scheme, granted.id.id[:9]) == ("x509", "CN=alice,")


def test_kazoo_gets_all_pipelined_replies_without_a_ping(secure, alice):
    """The replies must arrive within 10 s, before kazoo's first ping at 20 s.

    If two replies shared a TLS record, kazoo would not see the second until its next ping. A longer
    wait would hide that bug.
    """
    with secure.kazoo(alice, 1) as zk:
        with secure.paused(1):  # so that the replica answers many requests in one round
            results = [zk.exists_async("/") for _ in range(200)]
        assert all(result.get(timeout=10) for result in results)


def test_zookeeper_ignores_the_announcement_of_shared_records(tmp_path):
    if reason := zookeeper_missing():
        pytest.skip(reason)
    with (
        SecureZooKeeperEnsemble(tmp_path, 1, jvm=JVM_QUICK) as servers,
        client.blocking.connect(servers.hosts, tls=client.Tls(servers.authority)) as zk,
    ):
        zk.create("/greeted", b"yes")
        assert zk.get("/greeted")[0] == b"yes"


def test_a_replica_answers_after_a_key_update(secure, alice):
    options = ["-CAfile", secure.authority.path, "-cert", alice[0], "-key", alice[1], "-brief"]
    command = ["openssl", "s_client", "-connect", f"127.0.0.1:{secure.spare_ports[1]}", *options]
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen(["timeout", f"{PATIENCE_S}", *command], bufsize=0, **pipes) as process:
        process.stdin.write(b"K\n")  # updates openssl's key, and asks the replica to do the same
        assert b"KEYUPDATE\n" in iter(process.stderr.readline, b"")
        process.stdin.write(b"isro")
        assert process.stdout.read() == b"rw"


def test_four_letter_words_are_answered_over_tls_up_to_a_clean_end(secure, alice):
    certificate, key = alice
    options = ["-CAfile", secure.authority.path, "-cert", certificate, "-key", key]
    address = f"127.0.0.1:{secure.spare_ports[1]}"
    said = subprocess.run(
        ["openssl", "s_client", "-connect", address, *options, "-quiet", "-verify_return_error"],
        input=b"isro",
        capture_output=True,
        timeout=60,
        check=True,
    )
    assert said.stdout == b"rw"


@pytest.mark.parametrize(
    ("shown", "why"),
    [
        ("expired", "its certificate is refused: certificate has expired"),
        ("foreign", "its certificate is refused: unable to get local issuer certificate"),
        ("none", "it shows no certificate"),
    ],
)
def test_a_wrong_certificate_is_refused_in_one_line_and_disturbs_nobody(
    secure, tmp_path, alice, shown, why
):
    context = secure.authority.context()
    if shown == "expired":
        context.load_cert_chain(*secure.authority.sign(shown, not_after=LONG_AGO))
    elif shown == "foreign":
        context.load_cert_chain(*Authority(tmp_path).sign(shown))
    with secure.kazoo(alice, 1, 2, 3) as zk:
        changes: list[object] = []
        zk.add_listener(changes.append)
        epoch = secure.metrics(1)["zk_coord_epoch"]
        for _ in range(ATTEMPTS):
            assert is_refused(secure.peer_ports[1], context)
            assert is_refused(secure.spare_ports[1], context)
        for refused in ("refused a link from", "refused a client at"):
            assert len(secure.lines(1, f"{refused} {PEER_HOST}: {why}")) == 1
        zk.set("/", b"")
        assert changes == []
        assert secure.metrics(1)["zk_coord_epoch"] == epoch


def test_a_replica_of_another_authority_is_refused_until_its_certificate_is_replaced(
    secure, tmp_path, alice
):
    secure.kill(3)
    stranger = Authority(tmp_path)
    presented = secure.identities[3] = (*stranger.sign("foreign"), stranger.path)
    secure.command(3)
    secure.restart(3, wait=False)
    fault = f"no link to replica {{}} at {PEER_HOST}:{{}}: its certificate is refused"
    for peer in (1, 2):
        assert secure.lines(3, fault.format(peer, secure.peer_ports[peer]))
    until_ms = secure.uptime_ms(3) + ATTEMPTS * 1000
    wait_for(lambda: secure.uptime_ms(3) > until_ms, "several attempts more")
    for peer in (1, 2):
        assert len(secure.lines(3, fault.format(peer, secure.peer_ports[peer]))) == 1
        assert len(secure.lines(peer, "refuses this replica's certificate or offer: unknown")) == 1
    with secure.kazoo(alice, 1, 2) as zk:
        zk.set("/", b"")
    mended = (*secure.authority.sign("mended"), secure.authority.path)
    for new, present in zip(mended, presented, strict=True):
        present.write_bytes(new.read_bytes())
    secure.wait_until_serving([3])


def test_the_last_replica_serves_read_only_clients_over_tls(tmp_path):
    with TlsEnsemble(tmp_path, tick_ms=2000) as secure:  # read-only after a tick and a half
        alice = secure.authority.sign("alice")
        with secure.kazoo(alice, 3) as writer:
            writer.set("/", b"the last")
        for replica in (1, 2):
            secure.kill(replica)
        wait_for(lambda: secure.ask(3, "isro") == "ro", "read-only mode")
        assert secure.mode(3) == "read-only"
        with secure.kazoo(alice, 3, read_only=True) as zk:
            assert zk.client_state == "CONNECTED_RO"
            assert zk.get("/")[0] == b"the last"
            with pytest.raises(NotReadOnlyCallError):
                zk.set("/", b"")


def write_large_values(ensemble):
    """Write 900 kB through each replica, and read each value at all of them."""
    with contextlib.ExitStack() as stack:
        urls = map(ensemble.tls_url, ensemble.ids)
        clients = [stack.enter_context(client.blocking.connect(url)) for url in urls]
        for seed, writer in enumerate(clients):
            data = random.Random(seed).randbytes(900_000)
            writer.set("/", data)
            for reader in clients:
                reader.sync()
                assert reader.get("/")[0] == data


@pytest.mark.parametrize("release", RELEASES[-1:])
def test_replicas_with_tls_between_them_are_upgraded_under_load(tmp_path, unpacked, release):
    old = OldTlsEnsemble(tmp_path, release=unpacked(release))
    with old as ensemble, LoadUnderKills(ensemble) as workload:
        assert is_refused(ensemble.peer_ports[1], ensemble.authority.context())
        last = ensemble.leader()
        for follower in ensemble.followers():
            ensemble.upgrade(follower)
            workload.progress()
            assert ensemble.leader() == last
            write_large_values(ensemble)
        ensemble.kill(last)
        workload.progress()
        ensemble.restart(last)  # still the old release, which now follows a new leader
        assert ensemble.leader() != last
        write_large_values(ensemble)
        ensemble.upgrade(last)
        write_large_values(ensemble)
        workload.verify()
