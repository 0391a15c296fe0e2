"""A client's elections, caches, watches and so on recover from mistakes with TLS, DNS or backups.

These cases extend tests/client/comeback with those that need a real replica.
"""

import shutil
import socket
from contextlib import contextmanager

import pytest

from coord import client
from coord.base.host import dns
from tests.client.comeback.table import Table, as_background_thread
from tests.ensemble.security.tls_ensembles import TlsEnsemble
from tests.support.certificates import LONG_AGO, Authority
from tests.support.commands import coord_here
from tests.support.servers import PATIENT_MS


def restart(ensemble):
    """Restart the replica, so that clients reconnect and read certificates and DNS again."""
    ensemble.kill(1)
    ensemble.command(1)  # rewrites the configuration file
    ensemble.restart(1)


@contextmanager
def foreign_replica(ensemble):
    own, other = ensemble.identities[1], Authority(ensemble.folder, "other")
    ensemble.identities[1] = *other.sign("foreign"), other.path
    restart(ensemble)
    yield
    ensemble.identities[1] = own
    restart(ensemble)


@contextmanager
def missing_authority(ensemble):
    (ensemble.folder / "trusted.pem").unlink()
    restart(ensemble)
    yield
    shutil.copy(ensemble.authority.path, ensemble.folder / "trusted.pem")


@contextmanager
def expired_certificate(ensemble):
    ensemble.authority.sign("client", not_after=LONG_AGO)
    restart(ensemble)
    yield
    ensemble.authority.sign("client")


@contextmanager
def unknown_name(ensemble):
    async def look_up(_host):
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(dns, "look_up", look_up)
        restart(ensemble)
        yield


@contextmanager
def older_backup(ensemble):
    ensemble.kill(1)
    yield
    shutil.rmtree(ensemble.folder / "1" / "data")
    done = coord_here("restore", str(ensemble.folder / "backup"), ensemble.command(1)[-1])
    assert done.returncode == 0, done.stderr
    ensemble.restart(1)


@pytest.fixture
def ensemble(tmp_path):
    with TlsEnsemble(tmp_path, size=1, tick_ms=PATIENT_MS, ttl=True) as made:
        assert coord_here("backup", str(tmp_path / "backup"), "--hosts", made.hosts).returncode == 0
        yield made


@pytest.mark.parametrize(
    "mistake", [foreign_replica, missing_authority, expired_certificate, unknown_name, older_backup]
)
async def test_no_part_stays_alive_and_useless(ensemble, monkeypatch, mistake):
    trusted = shutil.copy(ensemble.authority.path, ensemble.folder / "trusted.pem")
    tls = client.Tls(trusted, *ensemble.authority.sign("client"))
    config = client.ClientConfig(f"localhost:{ensemble.spare_ports[1]}", tls=tls)
    async with as_background_thread(monkeypatch), client.connect(ensemble.hosts) as operator:
        table = Table(config, 3)
        async with table.running(operator):
            # Not in a worker thread: a replica dies with the thread that started it.
            with mistake(ensemble):
                table.made.set()
                with pytest.raises((client.Away, client.ClientConfigError)):
                    await client.connect(config, connect_timeout=1).__aenter__()
