"""Ensembles that speak TLS: coord as `coord init --secure` sets it up, and ZooKeeper beside it.

Both have `authority` (a file), `tls` (a client's context) and `add_user`. Their `address` and
`hosts` name the TLS ports.
"""

import os
import secrets
import ssl
import subprocess
import sys
import tomllib
from collections.abc import Sequence
from functools import cached_property
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives import serialization

from tests.support.certificates import Authority
from tests.support.processes import PATIENCE_S, four_letter_word, reserve_ports
from tests.support.servers import JVM_BENCHMARK, CoordEnsemble, ZooKeeperEnsemble, zookeeper_jars

COORD = (sys.executable, "-m", "coord")
TICK_MS = 2000
"""The default tick length of both coord and ZooKeeper."""
PLACEHOLDER_PORTS = ("--peer-port=2000", "--admin-port=3000")
"""Options of `coord init`, for ports that a test then replaces in the files.

They lie below the ports that tests reserve. The defaults do not, because they follow from the
client ports: one could be another replica's port, or the replacement of another placeholder.
"""
NETTY_PARTS = ("codec", "resolver", "transport-native-unix-common")
"""Netty jars that ZooKeeper needs for TLS, but that are missing from Debian's class path."""


class SecureCoordEnsemble(CoordEnsemble):
    """Replicas that use the configuration that `coord init --secure` writes, but on free ports.

    `spare_ports` are those of the console, the metrics and the health checks.
    """

    program: Sequence[str] = COORD
    """The command `coord`, for the replicas and for all other commands."""
    init_options: Sequence[str] = ()

    def __init__(self, folder: Path, size: int = 3, *, quorums: str = "majority") -> None:
        self._output = folder.resolve() / "init"
        self.authority = self._output / "authority.pem"
        super().__init__(folder.resolve(), size, tick_ms=TICK_MS, quorums=quorums)
        self.tls = ssl.create_default_context(cafile=self.authority)

    def command(self, replica: int) -> Sequence[str]:
        file, text = self._written_by_init[replica]
        file.write_text(self.adapted(replica, text))
        return [*self.program, "serve", str(file)]

    def adapted(self, replica: int, text: str) -> str:
        """Return a replica's configuration from `coord init`, with this test's ports filled in."""
        written = tomllib.loads(text)
        ports = {**self.peer_ports, **self.relay_ports}
        moved = {each["peer"]: ports[each["id"]] for each in written["replicas"]}
        moved[written["admin_address"]] = self.spare_ports[replica]
        for address, port in moved.items():
            text = text.replace(f'"{address}"', f'"127.0.0.1:{port}"')
        if self.relay_ports:
            text = f'peer_address = "127.0.0.1:{self.peer_ports[replica]}"\n{text}'
        return text

    @cached_property
    def _written_by_init(self) -> dict[int, tuple[Path, str]]:
        """Each replica's configuration file, and its original text."""
        self.folder.mkdir(parents=True, exist_ok=True)
        options = [f"--output={self._output}", f"--data-dir={self.folder / 'data'}"]
        options += [*PLACEHOLDER_PORTS, f"--quorums={self.quorums}"]
        self._run(["init", "--secure", *self.init_options, *options, *self.hosts.split(",")], {})
        texts = {file: file.read_text() for file in self._output.glob("*/*.toml")}
        return {tomllib.loads(text)["id"]: (file, text) for file, text in texts.items()}

    @property
    def super_variables(self) -> dict[str, str]:
        """COORD_HOSTS, COORD_AUTH and COORD_TLS_CA of the super user."""
        lines = (self._output / "super.env").read_text().splitlines()
        return dict(line.split("=", 1) for line in lines)

    def coord(self, *arguments: str) -> str:
        """Run a command as the super user and return its output; RuntimeError if it fails."""
        return self._run(arguments, self.super_variables)

    def add_user(self, name: str, *writable: str) -> str:
        """Add a user who may write these subtrees, which are created. Return NAME:PASSWORD."""
        password = secrets.token_hex(16)
        grants = [f"--write={path}" for path in writable]
        arguments = ["user", "add", name, "--password-stdin", *grants]
        self._run(arguments, self.super_variables, password)
        return f"{name}:{password}"

    def _run(self, arguments: Sequence[str], variables: dict[str, str], stdin: str = "") -> str:
        inherited = {key: text for key, text in os.environ.items() if not key.startswith("COORD_")}
        done = subprocess.run(
            [*self.program, *arguments],
            cwd=self.folder,
            env=inherited | self.environment() | variables,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=PATIENCE_S,
            check=False,
        )
        if done.returncode:
            raise RuntimeError(f"`coord {' '.join(arguments)}` failed: {done.stdout}{done.stderr}")
        return done.stdout

    def send_word(self, replica: int, word: str, seconds: float) -> str:
        return four_letter_word(self.address(replica), word, seconds, self.tls)


class SecureZooKeeperEnsemble(ZooKeeperEnsemble):
    """ZooKeeper with TLS for clients and between servers, with the same kind of key as coord's.

    Unlike coord, it requires no login. Its plaintext port is used only for four-letter words.
    """

    jars: Sequence[Path] = zookeeper_jars("servlet-api", *(f"netty-{each}" for each in NETTY_PARTS))

    def __init__(
        self,
        folder: Path,
        size: int = 3,
        *,
        jvm: Sequence[str] = JVM_BENCHMARK,
        jars: Sequence[Path] = (),
    ) -> None:
        folder = folder.resolve()
        folder.mkdir(parents=True, exist_ok=True)
        authority = Authority(folder)
        self.authority = authority.path
        self.tls = authority.context()
        self._key_store = key_store(authority, "server")
        self._plain_ports = dict(enumerate(reserve_ports(size), 1))
        super().__init__(folder, size, tick_ms=TICK_MS, jvm=jvm, jars=jars)

    def settings(self, replica: int) -> dict[str, str]:
        settings = super().settings(replica) | {
            "clientPort": str(self._plain_ports[replica]),
            "secureClientPort": str(self.client_ports[replica]),
            "secureClientPortAddress": "127.0.0.1",
            "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
            "ssl.clientAuth": "none",
            "sslQuorum": "true",
        }
        for prefix in ("ssl", "ssl.quorum"):
            settings[f"{prefix}.keyStore.location"] = str(self._key_store)
            settings[f"{prefix}.trustStore.location"] = str(self.authority)
        return settings

    def add_user(self, name: str, *_writable: str) -> str:
        """Return NAME:PASSWORD. ZooKeeper accepts any digest login, and no path is created."""
        return f"{name}:{secrets.token_hex(16)}"

    def send_word(self, replica: int, word: str, seconds: float) -> str:
        return four_letter_word(("127.0.0.1", self._plain_ports[replica]), word, seconds)


def key_store(authority: Authority, name: str, *hosts: str, **options: Any) -> Path:
    """Return a new file with a key and its certificate, as ZooKeeper reads them."""
    certificate, key = authority.sign(name, *hosts, **options)
    certificate.write_bytes(as_pkcs8(key) + certificate.read_bytes())
    return certificate


def as_pkcs8(key: Path) -> bytes:
    """Return a private key as PKCS #8 in PEM, which ZooKeeper reads."""
    return serialization.load_pem_private_key(key.read_bytes(), None).private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


SecureEnsemble = SecureCoordEnsemble | SecureZooKeeperEnsemble
