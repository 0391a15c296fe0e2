"""Lays out a new ensemble on its hosts, and makes the text of its files. It dials no host."""

import json
from collections.abc import Iterator, Sequence
from functools import partial
from importlib import resources
from itertools import count
from pathlib import PurePosixPath
from typing import Final

import attrs

from coord.state.passwords import digest_id
from coord.wire.address import Address

CLIENT_PORT: Final = 2181
OFFSETS: Final = {"peer": 2888 - CLIENT_PORT, "admin": 8181 - CLIENT_PORT}
"""How far a replica's other ports lie above its client port, unless an option names them."""
PROGRAM: Final = "/opt/coord/bin/coord"
DATA_DIR: Final = "/var/lib/coord"
"""These two are the paths in `coord.service`."""
SECRET: Final = "super.env"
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
        """The folder for its host's files. `scp` would take a colon for the end of a host."""
        return "localhost" if self.client.is_loopback else _host(self.client).replace(":", "_")


def planned(hosts: Sequence[str], first_ports: dict[str, int | None]) -> list[PlannedReplica]:
    """Give each HOST[:PORT] an id and its ports; raises ValueError.

    `first_ports` has, for each key of OFFSETS, the port of a host's first replica, or None.
    """
    given = [_address(each) for text in hosts for each in text.replace(",", " ").split()]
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
        client, peer = Address(place.host, port), Address(place.host, ports["peer"])
        replicas.append(PlannedReplica(number, client, peer, admin))
    _refuse_bad_ports(replicas)
    return replicas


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
            port, use = getattr(replica, kind).port, f"the {kind} port of replica {replica.id}"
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

    @property
    def hosts(self) -> str:
        """The connection string."""
        return ",".join(str(each.client) for each in self.replicas)

    @property
    def shares_hosts(self) -> bool:
        """Whether a host has several replicas. All files and units then carry their ids."""
        return len({each.folder for each in self.replicas}) < len(self.replicas)

    def texts(self) -> Iterator[tuple[str, str, int]]:
        """Yield the relative path, the text and the mode of each file."""
        yield SECRET, f"COORD_HOSTS={self.hosts}\nCOORD_AUTH=digest:super:{self.password}\n", 0o600
        for each in self.replicas:
            name = f"coord-{each.id}" if self.shares_hosts else "coord"
            yield f"{each.folder}/{name}.toml", self.configuration(each), 0o600
            yield f"{each.folder}/{name}.service", self._unit(name, self._data_dir_of(each)), 0o644

    def configuration(self, own: PlannedReplica) -> str:
        """Return the text of a replica's configuration."""
        digest = digest_id(f"super:{self.password}".encode())
        lines = [
            f"id = {own.id}",
            f"data_dir = {_quoted(str(self._data_dir_of(own)))}",
            f'admin_address = "{own.admin}"  # console, metrics and health checks; needs no login',
            "history = true  # keep past versions of znodes, for `coord history`",
            "",
            "# The rest counts only at the first start. Later, change it with `coord quorum set`,",
            "# `coord settings` and `coord member`. Put further keys above this comment.",
            f"quorums = {_quoted(self.quorums)}",
            f'super_digest = "{digest}"',
        ]
        for each in self.replicas:
            lines += ["", "[[replicas]]", f"id = {each.id}", f'peer = "{each.peer}"']
            lines.append(f'client = "{each.client}"')
        return "\n".join(lines) + "\n"

    def _data_dir_of(self, own: PlannedReplica) -> PurePosixPath:
        return self.data_dir / f"replica-{own.id}" if self.shares_hosts else self.data_dir

    def _unit(self, name: str, data_dir: PurePosixPath) -> str:
        text = resources.files("coord.cli").joinpath("coord.service").read_text(encoding="utf-8")
        text = text.replace("/coord.service\n", f"/{name}.service\n")
        text = text.replace(" /etc/coord.toml\n", f" /etc/{name}.toml\n")
        mounted = " ".join(map(_in_unit, (data_dir, data_dir / "log", self.program)))
        text = text.replace(f"={DATA_DIR} {DATA_DIR}/log {PROGRAM}\n", f"={mounted}\n")
        if str(self.data_dir) != DATA_DIR:
            text = text.replace("StateDirectory=coord", f"ReadWritePaths={_in_unit(self.data_dir)}")
        return text.replace(f"ExecStart={PROGRAM}", f"ExecStart={_in_unit(self.program)}")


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
