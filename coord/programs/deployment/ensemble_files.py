"""Lays out a new ensemble on its hosts, and makes the text of its files. It dials no host."""

import json
import secrets
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from importlib import resources
from itertools import count
from pathlib import Path, PurePosixPath
from shlex import quote
from typing import Final

import attrs

from coord.base.wire.address import Address
from coord.core.state.genesis import CLOSED, OPEN
from coord.core.state.passwords import digest_id
from coord.core.state.sites import Sites, site_name
from coord.programs.certificates.names import (
    AUTHORITY,
    AUTHORITY_KEY,
    CERTIFICATE,
    HTTP_AUTHORITY,
    HTTP_AUTHORITY_KEY,
    HTTP_CERTIFICATE,
    HTTP_SUBJECT,
    TRUSTED,
)
from coord.server.config.config import CONFIG_DIR_PREFIX
lazy from coord.programs.certificates.authority import Authority

CLIENT_PORT: Final = 2181
OFFSETS: Final = {"peer": 2888 - CLIENT_PORT, "admin": 8181 - CLIENT_PORT}
"""How far a replica's other ports lie above its client port, unless an option names them."""
PROGRAM: Final = "/opt/coord/bin/coord"
DATA_DIR: Final = "/var/lib/coord"
"""These two are the paths in `coord.service`."""
OUTPUT: Final = "coord-ensemble"
SECRET: Final = "super.env"
INSTALL_CERTIFICATES: Final = (
    f"install -m 640 -g coord {CERTIFICATE} /etc/",
    f"install -m 644 {TRUSTED} /etc/",
)
HTTP_OFFSET: Final = 2000
HTTP_UNIT: Final = "coord-http.service"
INSTALL_HTTP_CERTIFICATE: Final = f"install -m 640 -g coord-http {HTTP_CERTIFICATE} /etc/"
INSTALL: Final = "install.sh"
METRICS_OFFSET: Final = 7000 - CLIENT_PORT
BACKUP_VARIABLES: Final = "coord-backup"
BACKUP_UNITS: Final = ("coord-backup.service", "coord-rehearsal.service", "coord-rehearsal.timer")
DAYS: Final = 730
"""How long a host's certificate is valid. Apple's systems refuse more than 825 days."""
_NO_PORT: Final = 0
_quoted = partial(json.dumps, ensure_ascii=False)  # TOML quotes a string as JSON does


@attrs.frozen
class PlannedReplica:
    """Where one replica listens."""

    id: int
    client: Address
    peer: Address
    admin: Address

    @property
    def folder(self) -> str:
        """The name of the output folder for this replica's host."""
        return folder_of(self.client)

    @property
    def metrics(self) -> Address:
        """Where this replica serves its metrics, with --metrics."""
        return Address(self.client.host, self.client.port + METRICS_OFFSET)


def folder_of(place: Address) -> str:
    """Return the name of a host's output folder. It has no colon, which `scp` would misparse."""
    return "localhost" if place.is_loopback else _host(place).replace(":", "_")


def names_of(places: Iterable[Address]) -> Iterator[str]:
    """Yield the subject alternative names that a certificate needs for these addresses."""
    for place in places:
        yield place.host
        if place.is_loopback:
            yield from ("localhost", "127.0.0.1", "::1")


def tls_lines(client: Address) -> list[str]:
    """Return the configuration lines that make a replica accept only TLS connections."""
    return [
        f'tls_client_address = "{Address(client.host, client.port or CLIENT_PORT)}"'
        "  # equal to `client`, so no port is without TLS",
        f'tls_certificate = "{CONFIG_DIR_PREFIX}{CERTIFICATE}"',
        f'tls_key = "{CONFIG_DIR_PREFIX}{CERTIFICATE}"',
        f'tls_authority = "{CONFIG_DIR_PREFIX}{TRUSTED}"',
        'tls_client_auth = "none"  # clients log in with passwords',
    ]


def places_in(texts: Sequence[str]) -> list[Address]:
    """Parse each HOST[:PORT], with the port 0 if it has none; raises ValueError."""
    return [_address(each) for text in texts for each in text.replace(",", " ").split()]


def hosts_in_sites(texts: Sequence[str]) -> list[tuple[str, str]]:
    """Parse each SITE=HOST,HOST into pairs of a host and its site; raises ValueError."""
    pairs = []
    for text in texts:
        site, _, listed = text.partition("=")
        hosts = listed.replace(",", " ").split()
        if not hosts:
            raise ValueError(f"{text!r} is not a site with its hosts: write fra=10.0.0.1,10.0.0.2")
        pairs += [(host, site_name(site)) for host in hosts]
    return pairs


def planned(hosts: Sequence[str], first_ports: dict[str, int | None]) -> list[PlannedReplica]:
    """Give each HOST[:PORT] an id and its ports; raises ValueError.

    `first_ports` has, for each key of OFFSETS, the port of a host's first replica, or None.
    """
    given = places_in(hosts)
    if not given:
        raise ValueError("no host is given: name one for each replica, usually three")
    if len({each.is_loopback for each in given}) > 1:
        local = next(each.host for each in given if each.is_loopback)
        raise ValueError(f"the other hosts cannot reach {local}: give that host's real address")
    replicas: list[PlannedReplica] = []
    for number, place in enumerate(given, 1):
        before = [each.client for each in replicas if _host(each.client) == _host(place)]
        taken = {each.port for each in (*given, *before) if _host(each) == _host(place)}
        port = place.port or next(each for each in count(CLIENT_PORT) if each not in taken)
        ports = {
            kind: first + len(before) if first else port + OFFSETS[kind]
            for kind, first in first_ports.items()
        }
        admin = Address(place.host if place.is_loopback else "127.0.0.1", ports["admin"])
        client = Address(place.host, port)
        peer = Address(place.host, ports["peer"])
        replicas.append(PlannedReplica(number, client, peer, admin))
    _refuse_bad_ports(replicas)
    return replicas


def planned_gateways(replicas: Sequence[PlannedReplica]) -> list[Address]:
    """Return one HTTP gateway address per host.

    Its port is the replica's client port plus HTTP_OFFSET, or the next port that no replica uses.
    """
    gateways = []
    for folder in dict.fromkeys(each.folder for each in replicas):
        own = [each for each in replicas if each.folder == folder]
        taken = {place.port for each in own for place in (each.client, each.peer, each.admin)}
        port = next(each for each in count(own[0].client.port + HTTP_OFFSET) if each not in taken)
        if port > 65535:
            raise ValueError(f"the gateway's port would be {port}: give a lower port as HOST:PORT")
        gateways.append(Address(own[0].client.host, port))
    return gateways


def refuse_bad_metrics_ports(
    replicas: Sequence[PlannedReplica], gateways: Sequence[Address]
) -> None:
    """Raise ValueError if a replica's port for metrics is too high, or has another use."""
    taken = {(folder_of(each), each.port) for each in gateways}
    taken |= {(it.folder, at.port) for it in replicas for at in (it.client, it.peer, it.admin)}
    for each in replicas:
        port = each.metrics.port
        if port > 65535 or (each.folder, port) in taken:
            why = "is too high" if port > 65535 else "has another use on that host"
            raise ValueError(
                f"the metrics port of replica {each.id} would be {port}, which {why}: give another"
                " port as HOST:PORT"
            )


def _address(text: str) -> Address:
    is_bare_ipv6 = Address(text, _NO_PORT).ip is not None and ":" in text
    place = Address.parse(f"[{text}]" if is_bare_ipv6 else text, _NO_PORT)
    if place.is_wildcard or place.host == "0":
        raise ValueError(f"nobody can connect to {place.host}: give the host's name or address")
    return place


def _host(place: Address) -> str:
    """Return the same text for all spellings of a host."""
    if place.ip is not None:
        return str(place.ip)
    return "127.0.0.1" if place.is_loopback else place.host.lower().rstrip(".")


def _refuse_bad_ports(replicas: Sequence[PlannedReplica]) -> None:
    uses: dict[tuple[str, int], str] = {}
    for replica in replicas:
        for kind in ("client", *OFFSETS):
            port = getattr(replica, kind).port
            use = f"the {kind} port of replica {replica.id}"
            way = "give another port as HOST:PORT" if kind == "client" else f"set --{kind}-port"
            if not 1024 <= port <= 65535:
                raise ValueError(f"{use} would be {port}, but must be 1024 to 65535: {way}")
            if (other := uses.setdefault((_host(replica.client), port), use)) != use:
                raise ValueError(
                    f"{replica.client.host} needs {port} as {other} and {use}, but each needs its"
                    f" own port: {way}"
                )


@attrs.frozen
class EnsembleFiles:
    """The files of a new ensemble."""

    replicas: Sequence[PlannedReplica]
    quorums: str
    data_dir: PurePosixPath
    program: PurePosixPath
    password: str = attrs.field(repr=False)
    authority: "Authority | None" = None  # noqa: UP037 - or the class would import cryptography
    """None with --open. Otherwise the ensemble uses TLS and enforces grants."""
    gateways: Sequence[Address] = ()
    http_authority: "Authority | None" = None  # noqa: UP037
    sites: Sites = attrs.field(factory=Sites)
    has_metrics: bool = False
    backup_folder: str | None = None
    """The folder of the host that keeps the followed backup."""
    image: str | None = None
    """The image of --compose. If set, the files are for containers, and there are no units."""

    @property
    def hosts(self) -> str:
        """The connection string."""
        return ",".join(str(each.client) for each in self.replicas)

    @property
    def shares_hosts(self) -> bool:
        """Whether a host has several replicas. All files and units then carry their ids."""
        return len(self.folders) < len(self.replicas)

    @property
    def folders(self) -> list[str]:
        """The name of each host's folder."""
        return [*dict.fromkeys(each.folder for each in self.replicas)]

    def replicas_in(self, folder: str) -> list[PlannedReplica]:
        """Return the replicas of one host."""
        return [each for each in self.replicas if each.folder == folder]

    def gateways_in(self, folder: str) -> list[Address]:
        """Return the address of a host's gateway, or [] if it has none."""
        return [each for each in self.gateways if folder_of(each) == folder]

    def name_of(self, own: PlannedReplica) -> str:
        """Return the name of a replica's configuration and unit, without the suffix."""
        return f"coord-{own.id}" if self.shares_hosts else "coord"

    def texts(self, output: Path) -> Iterator[tuple[str, str, int]]:
        """Yield the path below `output`, the text and the mode of each file."""
        yield SECRET, self._variables(str(output.absolute() / AUTHORITY)), 0o600
        if self.authority is not None:
            yield AUTHORITY_KEY, self.authority.key_pem, 0o600
            yield AUTHORITY, self.authority.certificate_pem, 0o644
        if self.http_authority is not None:
            yield HTTP_AUTHORITY_KEY, self.http_authority.key_pem, 0o600
            yield HTTP_AUTHORITY, self.http_authority.certificate_pem, 0o644
        for folder in self.folders:
            for name, text, mode in self._texts_in(folder):
                yield f"{folder}/{name}", text, mode

    def _texts_in(self, folder: str) -> Iterator[tuple[str, str, int]]:
        """Yield the name, the text and the mode of each file in one host's folder."""
        own = self.replicas_in(folder)
        mark = f"# folder {secrets.token_hex(6)}: {INSTALL} knows its own file by this line\n"
        for each in own:
            text = self.configuration(each)
            yield f"{self.name_of(each)}.toml", text if self.image else mark + text, 0o600
        if self.authority is not None:
            yield CERTIFICATE, self.authority.issue(names_of(it.client for it in own), DAYS), 0o600
            yield TRUSTED, self.authority.certificate_pem, 0o644
        if self.http_authority is not None:
            for place in self.gateways_in(folder):
                issued = self.http_authority.issue(names_of([place]), DAYS, HTTP_SUBJECT)
                yield HTTP_CERTIFICATE, issued, 0o600
        if folder == self.backup_folder:
            authority = TRUSTED if self.image else f"/etc/{TRUSTED}"
            yield BACKUP_VARIABLES, self._variables(authority), 0o600
        if not self.image:
            yield from self._units_in(folder)

    def _units_in(self, folder: str) -> Iterator[tuple[str, str, int]]:
        """Like `_texts_in`, for the files that only a host with systemd needs."""
        yield INSTALL, shipped(INSTALL), 0o755
        for each in self.replicas_in(folder):
            name = self.name_of(each)
            yield f"{name}.service", self._unit(name, self._data_dir_of(each)), 0o644
        for place in self.gateways_in(folder):
            yield HTTP_UNIT, self._gateway_unit(place), 0o644
        if folder == self.backup_folder:
            for unit in BACKUP_UNITS:
                yield unit, shipped(unit).replace(PROGRAM, _in_unit(self.program)), 0o644

    def _variables(self, authority: str) -> str:
        """Return the super user's variables, with this path of the authority's certificate."""
        text = f"COORD_HOSTS={self.hosts}\nCOORD_AUTH=digest:super:{self.password}\n"
        return text if self.authority is None else f"{text}COORD_TLS_CA={quote(authority)}\n"

    def _gateway_unit(self, place: Address) -> str:
        text = shipped(HTTP_UNIT)
        options = f"--hosts {self.hosts} --listen {place}".replace("%", "%%")
        if self.http_authority is not None:
            options += f" --certificate /etc/{HTTP_CERTIFICATE}"
            text = text.replace(
                "ExecStart=", f"Environment=COORD_TLS_CA=/etc/{TRUSTED}\nExecStart="
            )
        text = text.replace(f"{PROGRAM} http", f"{PROGRAM} http {options}")
        return text.replace(PROGRAM, _in_unit(self.program))

    def configuration(self, own: PlannedReplica) -> str:
        """Return the text of a replica's configuration."""
        digest = digest_id(f"super:{self.password}".encode())
        is_secure = self.authority is not None
        caveat = "has no TLS, so keep it on loopback" if is_secure else "needs no login"
        metrics = f'metrics_address = "{own.metrics}"  # has no TLS, and needs no login'
        lines = [
            f"id = {own.id}",
            f"data_dir = {_quoted(str(self._data_dir_of(own)))}",
            f'admin_address = "{own.admin}"  # console, metrics and health checks; {caveat}',
            *([metrics] if self.has_metrics else []),
            "history = true  # keep past versions of znodes, for `coord history`",
            *(["", *tls_lines(own.client)] if is_secure else []),
            "",
            "# The rest counts only at the first start. Later, change it with `coord quorum set`,",
            "# `coord settings` and `coord member`. Put further keys above this comment, and",
            "# further tables, such as [sasl_users], at the end of the file.",
            f"quorums = {_quoted(self.quorums)}",
            f'super_digest = "{digest}"',
            f'access = "{CLOSED if is_secure else OPEN}"',
        ]
        if self.sites.leader_sites:
            lines.append(f"leader_sites = {_quoted(self.sites.leader_sites)}")
        for each in self.replicas:
            lines += ["", "[[replicas]]", f"id = {each.id}", f'peer = "{each.peer}"']
            lines.append(f'client = "{each.client}"')
            if site := self.sites.site_of.get(each.id):
                lines.append(f'site = "{site}"')
        return "\n".join(lines) + "\n"

    def _data_dir_of(self, own: PlannedReplica) -> PurePosixPath:
        if self.image:
            return PurePosixPath(DATA_DIR)  # compose.yaml mounts the host's folder there
        return self.data_dir / f"replica-{own.id}" if self.shares_hosts else self.data_dir

    def _unit(self, name: str, data_dir: PurePosixPath) -> str:
        text = shipped("coord.service")
        text = text.replace("/coord.service\n", f"/{name}.service\n")
        text = text.replace(" /etc/coord.toml\n", f" /etc/{name}.toml\n")
        mounted = " ".join(map(_in_unit, (data_dir, data_dir / "log", self.program)))
        text = text.replace(f"={DATA_DIR} {DATA_DIR}/log {PROGRAM}\n", f"={mounted}\n")
        if str(self.data_dir) != DATA_DIR:
            text = text.replace("StateDirectory=coord", f"ReadWritePaths={_in_unit(self.data_dir)}")
        return text.replace(f"ExecStart={PROGRAM}", f"ExecStart={_in_unit(self.program)}")


def shipped(name: str) -> str:
    """Return the text of a file that is installed with coord."""
    return resources.files("coord.programs.deployment").joinpath(name).read_text(encoding="utf-8")


def unit_path(text: str) -> PurePosixPath:
    """Parse a path that a unit and a configuration can hold; raises ValueError."""
    path = PurePosixPath(text)
    if not path.is_absolute() or ".." in path.parts or not path.name:
        raise ValueError(f"{text!r} is a path on the hosts: it must begin with / and have no ..")
    if not text.isprintable() or set(text) & set("\"'\\$"):
        raise ValueError(f"the path {text!r} must not contain quotes, \\, $ or control characters")
    return path


def _in_unit(path: PurePosixPath) -> str:
    text = str(path).replace("%", "%%")
    return f'"{text}"' if " " in text else text
