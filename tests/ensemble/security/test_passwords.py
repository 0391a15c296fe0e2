"""Digest passwords keep working after a move from a ZooKeeper with another `digestAlg`.

The last test replaces a forgotten super user's password.
"""

import json
import signal
import threading
from contextlib import contextmanager

import pytest
from kazoo.exceptions import NoAuthError
from kazoo.security import make_acl

from coord.core.state.passwords import digest_id
from tests.ensemble.conftest import require_zookeeper
from tests.ensemble.support.changing_ensemble import SUPER
from tests.ensemble.support.migrating_clients import GuardedEnsemble, migrating
from tests.support.commands import COORD, ENVIRONMENT, coord_here, run
from tests.support.processes import reserve_ports
from tests.support.servers import JVM_QUICK, CoordEnsemble, ZooKeeperEnsemble, kazoo

PROVIDER = "-Dzookeeper.DigestAuthenticationProvider"
SHA3 = (
    *JVM_QUICK,
    "-Dzookeeper.enforceQuota=true",
    f"{PROVIDER}.digestAlg=SHA3-256",
    f"{PROVIDER}.superDigest={digest_id(SUPER.encode(), 'SHA3-256')}",
)
LONG_QUIET = "from coord.programs.migration import switch; switch.QUIET_S = 2.0"
"""Set-up code that makes `coord migrate` wait 2 s for ZooKeeper to be free of writes.

On a busy machine, an active writer can pause for longer than the usual 0.2 s.
"""
MINE = [make_acl("auth", "", all=True)]


def logged_in(ensemble, credential="bob:secret"):
    return kazoo(ensemble.hosts, auth_data=[("digest", credential)])


def only_bob_reads(ensemble, path):
    with logged_in(ensemble) as bob, logged_in(ensemble, "bob:wrong") as other:
        assert bob.get(path)[0] == b"his"
        with pytest.raises(NoAuthError):
            other.get(path)


def algorithm_of(ensemble):
    told = coord_here("settings", "--json", "--hosts", ensemble.hosts)
    return json.loads(told.stdout)["digest_algorithm"]


class TellingZooKeeper(ZooKeeperEnsemble):
    def settings(self, replica):
        return {**super().settings(replica), "4lw.commands.whitelist": "*"}


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    require_zookeeper()
    with TellingZooKeeper(tmp_path_factory.mktemp("sha3"), 1, jvm=SHA3) as theirs:
        with logged_in(theirs) as bob:
            bob.create("/bob", b"his", acl=MINE)
        yield theirs


def restored(old, folder, *options, **settings):
    """Import ZooKeeper's data and restore it; return the unstarted ensemble and the warnings.

    The warnings are the standard error of `coord import`, then that of `coord restore`.
    """
    new, backup = CoordEnsemble(folder / "new", 1, **settings), str(folder / "backup")
    imported = coord_here("import", str(old.folder / "1" / "data"), backup, *options)
    done = coord_here("restore", backup, str(folder / "new" / "1" / "coord.toml"))
    assert (imported.returncode, done.returncode) == (0, 0)
    return new, imported.stderr, done.stderr


def test_passwords_survive_an_import_that_names_no_algorithm_and_the_way_back(old, tmp_path):
    new, said, _ = restored(old, tmp_path)
    assert "hashes of SHA3-256 or SHA-256" in said
    backup = str(tmp_path / "again")
    with new:
        only_bob_reads(new, "/bob")
        with logged_in(new) as bob:
            bob.create("/later", b"his", acl=MINE)
        who = run(*COORD, "shell", "--hosts", new.hosts, "whoami", COORD_AUTH="digest:bob:secret")
        assert who.stdout.count("bob") == 1
        taken = run(*COORD, "backup", backup, "--hosts", new.hosts, COORD_AUTH="digest:bob:secret")
        assert taken.returncode == 0, taken.stderr
    exported = coord_here("export", backup, str(tmp_path / "back" / "1" / "data"))
    assert "DigestAuthenticationProvider.digestAlg=" in exported.stdout
    with ZooKeeperEnsemble(tmp_path / "back", 1, jvm=SHA3) as back:
        only_bob_reads(back, "/later")


@pytest.mark.parametrize(
    ("options", "settings"),
    [(("--digest-algorithm", "sha3-256"), {}), ((), {"digest_algorithm": "SHA3-256"})],
)
def test_a_named_algorithm_is_the_only_one(old, tmp_path, options, settings):
    new, _, said = restored(old, tmp_path, *options, **settings)
    with new:
        only_bob_reads(new, "/bob")
        assert (said, algorithm_of(new)) == ("", "SHA3-256")


@pytest.mark.parametrize(
    ("imported_as", "settings"),
    [
        ("SHA1", {}),
        ("SHA3-256", {"digest_algorithm": "SHA-256"}),
        ("SHA3-256,SHA1", {"digest_algorithm": "SHA1"}),
    ],
)
def test_an_algorithm_that_fits_no_acl_is_warned_of(old, tmp_path, imported_as, settings):
    _, by_import, said = restored(old, tmp_path, "--digest-algorithm", imported_as, **settings)
    assert "coord settings --digest-algorithm" in said
    assert bool(by_import) == (imported_as == "SHA1")


@contextmanager
def writing(client, path):
    is_over = threading.Event()

    def write():
        while not is_over.wait(0.01):
            client.set(path, b"his")

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()


def test_a_migration_finds_the_algorithm_and_names_clients_that_bypass_it(
    old, tmp_path, monkeypatch
):
    monkeypatch.setitem(ENVIRONMENT, "COORD_AUTH", f"digest:{SUPER}")
    (port,) = reserve_ports(1)
    with (
        GuardedEnsemble(tmp_path, 1) as new,
        logged_in(old) as bob,
        migrating(old.hosts, new.hosts, port, LONG_QUIET) as ask,
    ):
        ask("now hashes passwords with SHA3-256, as the old one does")
        ask("znodes are there")
        own_port = bob._connection._socket.getsockname()[1]
        him = f"past the relay: 127.0.0.1:{own_port} (session 0x{bob.client_id[0]:x})\n"
        assert ask("past the relay").endswith(him)
        bob.create("/parent/child", makepath=True)
        with kazoo(f"127.0.0.1:{port}"), writing(bob, "/bob"):
            refusal = ask("switched", signal.SIGUSR2)
            assert "it changed /bob. " in refusal
            assert refusal.endswith(f"writing {him}")
        assert "switched in" in ask("switched", signal.SIGUSR2)
        assert ask("still work with ZooKeeper").endswith(him)
        bob.create("/late")
        assert "it changed /late after the switch" in ask("still writes")
        # The parent is not reported: it might have been a container.
        bob.delete("/parent", recursive=True)
        late = ask("still writes")
        assert "it changed /parent/child after the switch" in late
        assert late.endswith(him)
        only_bob_reads(new, "/bob")
        assert algorithm_of(new) == "SHA3-256"
        assert sorted(bob.get_children("/zookeeper")) == ["config", "quota"]


def test_a_migration_that_may_not_probe_goes_by_the_length_of_hashes(old, tmp_path, monkeypatch):
    monkeypatch.setitem(ENVIRONMENT, "COORD_AUTH", f"digest:{SUPER}")
    full = "/zookeeper/quota/zookeeper"  # a hard quota refuses the super user, too
    with GuardedEnsemble(tmp_path, 1) as new, logged_in(old, SUPER) as zk:
        zk.create(f"{full}/zookeeper_limits", b"countHardLimit=1", makepath=True)
        zk.create(f"{full}/zookeeper_stats", b"count=9,bytes=0")
        try:
            with migrating(old.hosts, new.hosts, reserve_ports(1)[0]) as ask:
                assert "because the old one's ACLs hold such hashes" in ask("now hashes passwords")
                ask("znodes are there")
                assert "switched in" in ask("switched", signal.SIGUSR2)
        finally:
            zk.delete(full, recursive=True)
        only_bob_reads(new, "/bob")
        assert algorithm_of(new) == "SHA-1,SHA3-256,SHA-256,SHA-512/256"


def test_a_forgotten_super_password_is_replaced_by_way_of_one_replica(tmp_path):
    def settings(hosts, password, *options, typed=""):
        command = ("setsid", "-w", *COORD, "settings", "--hosts", hosts, *options)  # no terminal
        return run(*command, typed=typed, COORD_AUTH=f"digest:super:{password}")

    lost = {"super_digest": digest_id(b"super:lost"), "digest_algorithm": "SHA3-256"}
    with CoordEnsemble(tmp_path, **lost) as ensemble:
        assert algorithm_of(ensemble) == "SHA3-256"
        assert "super_users" in settings(ensemble.hosts, "new", "--ttl").stderr
        ensemble.kill(2)
        file = tmp_path / "2" / "coord.toml"
        file.write_text(f'super_users = ["digest:{digest_id(b"super:new")}"]\n{file.read_text()}')
        ensemble.restart(2)
        done = settings(ensemble.hosts_of([2]), "new", "--super-password", typed="new\nnew\n")
        assert done.returncode == 0, done.stderr
        assert settings(ensemble.hosts_of([1]), "new", "--ttl").returncode == 0
        assert settings(ensemble.hosts_of([1]), "lost", "--no-ttl").returncode == 1
