"""Clients and commands reach ensembles over IPv6, and by name behind forwarded ports."""

import pytest

from coord.client import blocking
from tests.ensemble.support import zkcli
from tests.ensemble.support.c_compiler import needs_compiler
from tests.support.commands import coord_here
from tests.support.machine import slow_links
from tests.support.processes import has_ipv6, reserve_ports
from tests.support.servers import CoordEnsemble, kazoo


class PublishedEnsemble(CoordEnsemble):
    """Replicas that advertise `localhost` and other ports than those on which they listen."""

    def __init__(self, folder):
        self.published = dict(zip((1, 2, 3), reserve_ports(3), strict=True))
        super().__init__(folder)

    @property
    def ports(self):
        clients = {self.published[i]: self.client_ports[i] for i in self.ids}
        return clients | {self.spare_ports[i]: self.peer_ports[i] for i in self.ids}

    def hosts_of(self, replicas):
        return ",".join(f"localhost:{self.published[i]}" for i in replicas)

    def peer(self, replica):
        return f"localhost:{self.spare_ports[replica]}"

    def listens(self, replica):
        return {
            "client_address": f"0.0.0.0:{self.client_ports[replica]}",
            "peer_address": f"127.0.0.1:{self.peer_ports[replica]}",
        }


def everybody_finds(hosts, path):
    """Check `hosts` with kazoo, coord's client, `coord status` and, if installed, zkCli.sh."""
    with kazoo(hosts) as zk:
        zk.create(path, b"found")
        told = zk.get("/zookeeper/config")[0].decode()
    with blocking.connect(hosts) as ours:
        assert ours.get(path).data == b"found"
    status = coord_here("status", "--hosts", hosts)
    assert status.returncode == 0, status.stdout
    for address in hosts.split(","):
        assert address in status.stdout
        assert address.rpartition(":")[2] in told
    if zkcli.SHELL.exists():
        assert zkcli.run(hosts, arguments=("get", path)).lines[-1] == "found"


@pytest.mark.skipif(not has_ipv6(), reason="there is no IPv6 here")
def test_an_ensemble_is_found_over_ipv6(coord):
    everybody_finds(",".join(f"[::1]:{port}" for port in coord.client_ports.values()), "/six")


@needs_compiler
def test_an_ensemble_is_found_by_name_behind_published_ports(tmp_path):
    """A TCP relay forwards the advertised ports, as `docker run --publish` does."""
    ensemble = PublishedEnsemble(tmp_path)
    with slow_links(tmp_path, 0, ensemble.ports), ensemble:
        everybody_finds(ensemble.hosts, "/published")
