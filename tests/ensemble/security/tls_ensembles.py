"""Real replicas, of this version or an earlier release, with a plain and a TLS client port."""

from pathlib import Path

from tests.ensemble.upgrade import OldEnsemble
from tests.support.certificates import Authority
from tests.support.processes import wait_for
from tests.support.servers import CLIENTS_AT, PEER_HOST, CoordEnsemble, kazoo


class TlsEnsemble(CoordEnsemble):
    """Each replica has a plain client port, and a TLS one (`spare_ports`). Peers use TLS too."""

    def __init__(self, folder, **settings):
        self.authority = Authority(folder)
        self.identities: dict[int, tuple[Path, Path, Path]] = {}
        """Maps a replica's id to its certificate, its key, and the authority that it trusts."""
        super().__init__(folder, **settings)

    def settings(self, replica):
        if replica not in self.identities:
            signed = self.authority.sign(f"replica-{replica}")
            self.identities[replica] = (*signed, self.authority.path)
        names = ("tls_certificate", "tls_key", "tls_authority")
        entrance = {"tls_client_address": f"{CLIENTS_AT}:{self.spare_ports[replica]}"}
        return entrance | dict(zip(names, map(str, self.identities[replica]), strict=True))

    def tls_hosts(self, *replicas):
        return ",".join(f"{PEER_HOST}:{self.spare_ports[i]}" for i in replicas)

    def tls_url(self, replica):
        """A connection string for coord's client, with a certificate."""
        certificate, key = self.authority.sign("client")
        files = f"tls_ca={self.authority.path}&tls_certificate={certificate}&tls_key={key}"
        return f"{self.tls_hosts(replica)}?{files}"

    def kazoo(self, certificate, *replicas, **options):
        path, key = map(str, certificate)
        return kazoo(
            self.tls_hosts(*replicas),
            use_ssl=True,
            ca=str(self.authority.path),
            certfile=path,
            keyfile=key,
            **options,
        )

    def uptime_ms(self, replica):
        return int(self.metrics(replica)["zk_uptime"])

    def lines(self, replica, text):
        """Return the lines of a replica's log that contain `text`, once there is at least one."""
        process = self.processes[replica]
        return wait_for(lambda: [it for it in process.output.splitlines() if text in it], text)


class OldTlsEnsemble(TlsEnsemble, OldEnsemble):
    """A `TlsEnsemble` of an earlier release. `upgrade` moves a replica to the current code."""
