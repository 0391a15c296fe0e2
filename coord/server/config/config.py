"""Reads a replica's configuration into frozen classes, and reports all its faults at once."""

import logging
from collections.abc import Callable, Collection, Iterator
from functools import partial
from pathlib import Path
from types import UnionType
from typing import Any, get_args
lazy from difflib import get_close_matches

import attrs

from coord.base.frozen import frozen
from coord.base.text.duration import seconds_of
from coord.base.text.location import located
from coord.base.text.textfile import read_text, toml_of
from coord.base.wire.address import Address, certified_name
from coord.base.wire.connection import COMMANDS
from coord.base.wire.frames import FRAME_BYTES_MAX, REQUEST_BYTES_MAX
from coord.core.consensus.configuration import EnsembleMember, MemberRole
from coord.core.quorums import QuorumError, excerpt, parse
from coord.core.quorums.text import ignored_size
from coord.core.replica.clients.local_modes import MODES
from coord.core.state.genesis import ACCESS_MODES, OPEN
from coord.core.state.passwords import Algorithms, algorithms_in, digest_id, hash_size
from coord.core.state.recent_changes import CHANGES_BYTES_MAX
from coord.core.state.sites import Sites, preference_fault, site_name, site_names, spelling_fault
from coord.server.config.credentials import CLIENT_AUTH, CredentialError, CredentialFiles, contexts
from coord.server.config.sasl import NAMES, KeytabError, logins
from coord.server.config.zoo_cfg import ZooCfg, is_zoo_cfg
from coord.server.config.zoo_tls import with_store_names

LOG = logging.getLogger("coord.config")
ROLES = ("voter", "observer")
READMIT = ("auto", "manual")
TLS_PEERS = ("accept", "want", "need")
REPLICA_ID_MAX = 255
INT_MAX = (1 << 31) - 1
CONFIG_DIR_PREFIX = "$COORD_CONFIG_DIR/"
"""A path with this prefix is relative to the folder that contains the configuration file."""
_TAKEN = "is also the address of another key in this file; give each key its own port"
_ALSO_USERS = ("id", "replicas", "ttl", "audit", "history", "peer", "client")
"""Keys that may name SASL users. Each takes no string, or is required, so no slip goes unseen."""


class ConfigError(Exception):
    """The configuration is unusable. Each fault is one sentence that names its key."""

    def __init__(self, faults: list[str]) -> None:
        super().__init__("\n".join(faults))
        self.faults = faults


def _between(low: int, high: int) -> Any:
    def check(_instance: object, attribute: attrs.Attribute[int], value: int) -> None:
        if not low <= value <= high:
            raise ValueError(f"{attribute.name} must be between {low} and {high}, not {value}")

    return check


def _one_of(words: Collection[str]) -> Any:
    *others, last = (f'"{word}"' for word in words)
    allowed = f"{', '.join(others)} or {last}"

    def check(_instance: object, attribute: attrs.Attribute[str], value: str) -> None:
        if value not in words:
            raise ValueError(f"{attribute.name} must be {allowed}, not {value!r}")

    return check


def _accepted_by(parse_value: Callable[[Any], object]) -> Any:
    def check(_instance: object, attribute: attrs.Attribute[Any], value: object) -> None:
        try:
            if value:
                parse_value(value)
        except ValueError as error:
            raise ValueError(f"{attribute.name}: {error}") from None

    return check


@frozen
class ReplicaConfig:
    """One `[[replicas]]` table of the file."""

    id: int = attrs.field(validator=_between(1, REPLICA_ID_MAX))
    peer: Address
    client: Address | None
    """None only if a zoo.cfg omits it. The replica then listens at `Config.client_address`."""
    role: str = attrs.field(default="voter", validator=_one_of(ROLES))
    site: str = attrs.field(default="", validator=_accepted_by(site_name))


@frozen
class FileFacts:
    """What a configuration file says beyond the values of coord's keys."""

    is_zoo_cfg: bool = False
    writes_client_auth: bool = False
    """Whether `tls_client_auth` is written, and not just the default."""
    console_refusal: str = ""
    """Why `admin_address` serves no console; "" if it does."""
    lists_paths: bool = True
    """Whether `admin_address` answers the commands that name znodes."""
    login_flags: tuple[str, ...] = ()
    """A message for each flag of Java that restricts logins, which coord does not enforce."""
    unread_scripts: tuple[str, ...] = ()
    """A message for each script that cannot be read, and may hold such a flag."""
    flag_doubts: tuple[str, ...] = ()
    """A warning for each flag of Java that decides who is admitted, and may not have counted."""
    distrust: str = ""
    """Why peers would have refused the certificate when the file was read; "" if they would not."""
    plans_tls_peers: bool = True
    """False for a zoo.cfg that has neither sslQuorum nor portUnification."""


@frozen
class Config:
    """A replica's configuration file. docs/reference/configuration.md explains each key.

    `replicas`, `quorums`, `ttl`, `access`, `super_digest`, `digest_algorithm`, `leader_sites` and
    `leader_by_links` count only when a new ensemble first starts. Afterwards the configuration
    in the replicated log overrides them.
    """

    id: int = attrs.field(validator=_between(1, REPLICA_ID_MAX))
    data_dir: Path
    replicas: tuple[ReplicaConfig, ...]
    client_address: Address | None = None
    peer_address: Address | None = attrs.field(default=None, kw_only=True)
    admin_address: Address | None = None
    metrics_address: Address | None = attrs.field(default=None, kw_only=True)
    console_editors: tuple[str, ...] = attrs.field(default=(), kw_only=True)
    console_hosts: tuple[str, ...] = attrs.field(default=(), kw_only=True)
    console_history: Path | None = attrs.field(default=None, kw_only=True)
    tls_client_address: Address | None = None
    tls_certificate: Path | None = None
    tls_key: Path | None = None
    tls_authority: Path | None = None
    tls_client_auth: str = attrs.field(default="need", validator=_one_of(CLIENT_AUTH))
    tls_peers: str | None = attrs.field(
        default=None, kw_only=True, validator=attrs.validators.optional(_one_of(TLS_PEERS))
    )
    """None acts like "need", but is also allowed without `tls_authority`."""
    tls_common_name: bool = attrs.field(default=False, kw_only=True)
    tick_ms: int = attrs.field(default=2000, validator=_between(20, 600_000))
    session_min_ms: int = attrs.field(default=0, validator=_between(0, INT_MAX))
    session_max_ms: int = attrs.field(default=0, validator=_between(0, INT_MAX))
    """0 means 20 ticks."""
    heartbeat_ms: int = attrs.field(default=100, validator=_between(5, 60_000))
    election_ms: int = attrs.field(default=1000, validator=_between(20, 600_000))
    quorums: str = "majority"
    leader_sites: tuple[str, ...] = attrs.field(
        default=(), kw_only=True, validator=_accepted_by(site_names)
    )
    leader_by_links: bool | None = attrs.field(default=None, kw_only=True)
    """Whether the leader is placed by measured round trips. If unset (None), a new ensemble turns
    this on, and the file is not compared with an existing ensemble's setting."""
    readmit: str = attrs.field(default="auto", validator=_one_of(READMIT))
    join: str = ""
    ttl: bool = False
    access: str | None = attrs.field(
        default=None, kw_only=True, validator=attrs.validators.optional(_one_of(ACCESS_MODES))
    )
    """The access mode. If unset (None), a new ensemble is open where `may_found` allows one, and
    the file is not compared with the mode of an existing ensemble or a backup."""
    super_digest: str = ""
    super_password_file: Path | None = attrs.field(default=None, kw_only=True)
    """`structure` reads this file, and sets `super_digest` from it."""
    digest_algorithm: str = attrs.field(default="", kw_only=True)
    super_users: tuple[str, ...] = ()
    require_auth: tuple[str, ...] = ()
    local_sessions: str = attrs.field(default=MODES[0], validator=_one_of(MODES))
    read_only_mode: bool = attrs.field(default=True, kw_only=True)
    outstanding_max: int = attrs.field(default=0, validator=_between(0, 1_000_000_000))
    write_shares: bool = attrs.field(default=True, kw_only=True)
    request_bytes_max: int = attrs.field(
        default=FRAME_BYTES_MAX, validator=_between(FRAME_BYTES_MAX, REQUEST_BYTES_MAX)
    )
    connects_max: int = attrs.field(default=0, validator=_between(0, 1_000_000_000))
    connects_per_s: int = attrs.field(default=1000, validator=_between(1, 1_000_000_000))
    connections_per_host: int = attrs.field(default=0, validator=_between(0, 1_000_000_000))
    changes_bytes_max: int = attrs.field(
        default=CHANGES_BYTES_MAX, kw_only=True, validator=_between(1 << 16, 1 << 30)
    )
    four_letter_words: tuple[str, ...] = ("*",)
    audit: bool = False
    history: bool = attrs.field(default=False, kw_only=True)
    history_bytes_max: int = attrs.field(
        default=512 << 20, kw_only=True, validator=_between(1 << 20, 1 << 50)
    )
    sasl_users: dict[str, str] = attrs.field(factory=dict, repr=False)
    sasl_keytab: Path | None = None
    sasl_names: str = attrs.field(default=NAMES[0], validator=_one_of(NAMES))
    file: FileFacts = attrs.field(factory=FileFacts, kw_only=True, eq=False)
    """Not a key: `load` and `structure` set it."""

    @property
    def is_alone(self) -> bool:
        """Whether the file names no other replica, and joins no ensemble."""
        return len(self.replicas) == 1 and not self.join

    @property
    def may_have_grown(self) -> bool:
        """Whether the file names no other replica, but other hosts could be members by now."""
        return self.is_alone and not self.own.peer.is_loopback

    @property
    def may_found(self) -> bool:
        """Whether the file says who may use a new ensemble, or only this host can reach its data.

        A zoo.cfg means what it means to ZooKeeper: the ensemble is open.
        """
        places = (place for key, place in self.places.items() if key != "metrics_address")
        return bool(self.access) or self.file.is_zoo_cfg or all(it.is_loopback for it in places)

    @property
    def session_timeouts_ms(self) -> tuple[int, int]:
        """The shortest and the longest timeout that a client gets."""
        least_ms = max(self.session_min_ms, 2 * self.tick_ms)
        return least_ms, max(self.session_max_ms or 20 * self.tick_ms, least_ms)

    @property
    def heartbeat_in_force_ms(self) -> int:
        """The time between heartbeats. Each renews a replica's lease, which lasts half a tick.

        With longer gaps, a leader would seem paused all the time, and expire no session.
        """
        return min(self.heartbeat_ms, self.tick_ms // 3)

    @property
    def digest_algorithms(self) -> Algorithms:
        """The algorithms that the file names; raises ValueError."""
        return algorithms_in(self.digest_algorithm) if self.digest_algorithm else ()

    @property
    def login_schemes(self) -> set[str]:
        """The schemes by which a client can log in at this replica."""
        asks = self.tls_client_address and self.tls_authority and self.tls_client_auth != "none"
        works = {"digest": True, "sasl": self.sasl_users or self.sasl_keytab, "x509": asks}
        return {scheme for scheme, does in works.items() if does}

    @property
    def super_schemes(self) -> set[str]:
        """The authentication schemes through which a configured super user can log in."""
        named = {user.partition(":")[0] for user in self.super_users} & self.login_schemes
        return named | {"digest"} if hash_size(self.super_digest) else named

    @property
    def own(self) -> ReplicaConfig:
        """This replica's table in `replicas`."""
        return next(replica for replica in self.replicas if replica.id == self.id)

    @property
    def reached(self) -> tuple[str, str] | None:
        """The peer and client address to tell other replicas; None if `peer` is a wildcard."""
        peer = self.own.peer
        client = self.own.client
        if peer.is_wildcard and not self.is_alone:
            return None
        return str(peer), "" if client is None or client.is_wildcard else str(client)

    @property
    def listen(self) -> Address | None:
        """The address for clients without TLS; None if there is none."""
        tls = self.tls_client_address
        told = self.own.client
        if self.client_address is None and tls and told and tls.port == told.port:
            return None
        return self.client_address or told

    def client_of(self, replica: ReplicaConfig) -> Address | None:
        """Return where to ask a replica for its status; None if that is unknown.

        A zoo.cfg names only its own secure port. Other hosts usually have the same ports.
        """
        if replica.client or self.tls_client_address is None or replica.peer.is_wildcard:
            return replica.client
        if replica.id != self.id and replica.peer.host == self.own.peer.host:
            return None
        return Address(replica.peer.host, (self.listen or self.tls_client_address).port)

    @property
    def console_address(self) -> Address | None:
        """Where the console is served; None if nowhere."""
        return None if self.file.console_refusal else self.admin_address

    @property
    def places(self) -> dict[str, Address]:
        """The listening addresses, by their keys."""
        found = {
            "client_address" if self.client_address else "client": self.listen,
            "tls_client_address": self.tls_client_address,
            "admin_address": self.admin_address,
            "metrics_address": self.metrics_address,
        }
        if not self.is_alone:
            key, place = self.peer_place
            found[key] = place
        return {key: address for key, address in found.items() if address is not None}

    @property
    def peer_place(self) -> tuple[str, Address]:
        """The key and the value of the address at which this replica listens for peers."""
        if self.peer_address is not None:
            return "peer_address", self.peer_address
        return "peer", self.own.peer

    @property
    def doubts(self) -> list[str]:
        """A warning for each setting that is valid, but probably a mistake.

        This replica's own address may be a wildcard, such as 0.0.0.0, because the other replicas'
        files can give the real one. A replica that runs alone has no such help.
        """
        text = (
            '{0} = "{1}" of replica {2} is published, but nobody can dial it: write an address that'
            " other hosts can reach (in a zoo.cfg, in the line server.{2}). To keep listening at"
            ' the wildcard, add {0}_address = "{1}"'
        )
        found = [
            text.format(key, address, item.id)
            for item in self.replicas
            if item.id != self.id or self.is_alone
            for key, address in (("peer", item.peer), ("client", item.client))
            if address and address.is_wildcard and (key == "client" or not self.is_alone)
        ]
        if self.super_digest and not hash_size(self.super_digest):
            found.append(
                'super_digest is not "super:" and the base64 of a hash, so nobody can log in as'
                " the super user: correct it. If the ensemble has already started with this value,"
                ' also follow "A forgotten super password" in docs/operating/access.md'
            )
        if self.file.distrust and self.file.plans_tls_peers:
            found.append(
                "the certificate serves clients, but TLS between replicas would fail with it:"
                f" {self.file.distrust}"
            )
        return found

    @property
    def tls(self) -> CredentialFiles | None:
        """The certificate files; None without TLS."""
        if self.tls_certificate is None or self.tls_key is None:
            return None
        return CredentialFiles(
            self.tls_certificate,
            self.tls_key,
            self.tls_authority,
            self.tls_client_auth,
            self.tls_common_name,
            is_foreign=bool(self.file.distrust) and self.has_tls_only_for_clients,
        )

    @property
    def has_tls_only_for_clients(self) -> bool:
        """Whether this replica serves TLS clients, and dials no replica with TLS."""
        return self.tls_client_address is not None and (self.is_alone or self.dials_in_clear)

    @property
    def is_verified_by_peers(self) -> bool:
        """Whether other replicas look for this replica's host in its certificate."""
        lacks_ssl_quorum = self.file.is_zoo_cfg and self.dials_in_clear
        return self.has_tls_peers and not (self.is_alone or lacks_ssl_quorum)

    @property
    def certified_host(self) -> str:
        """The name that other replicas look for; "" if they do not, or if it is unknown."""
        is_known = self.is_verified_by_peers and not self.own.peer.is_wildcard
        return certified_name(self.own.peer.host) if is_known else ""

    @property
    def has_tls_peers(self) -> bool:
        """Whether links between replicas may use TLS, with certificates on both sides."""
        return self.tls_authority is not None

    @property
    def takes_plain_peers(self) -> bool:
        """Whether this replica accepts links without TLS."""
        return not self.has_tls_peers or self.tls_peers in ("accept", "want")

    @property
    def dials_in_clear(self) -> bool:
        """Whether this replica dials without TLS."""
        return not self.has_tls_peers or self.tls_peers == "accept"

    @property
    def voters(self) -> tuple[int, ...]:
        """The voters' ids, ascending."""
        return tuple(sorted(item.id for item in self.replicas if item.role == "voter"))

    @property
    def has_other_voters(self) -> bool:
        """Whether another replica can lead, and send this one a snapshot."""
        return bool(self.join or set(self.voters) - {self.id})

    @property
    def members(self) -> tuple[EnsembleMember, ...]:
        """The replicas as consensus lists them. The file has no disk ids, so those are 0."""
        roles = {"voter": MemberRole.VOTER, "observer": MemberRole.OBSERVER}
        return tuple(
            EnsembleMember(item.id, 0, roles[item.role], str(item.peer), str(item.client or ""))
            for item in sorted(self.replicas, key=lambda item: item.id)
        )

    @property
    def sites(self) -> Sites:
        """The configured site of each replica, and the settings for placing the leader."""
        site_of = {item.id: item.site for item in self.replicas if item.site}
        return Sites(site_of, self.leader_sites, self.leader_by_links)

    @property
    def shown(self) -> tuple[tuple[str, str], ...]:
        """The answer to the four-letter word `conf`, under ZooKeeper's names where it has them."""
        places = {"clientPort": self.listen, "secureClientPort": self.tls_client_address}
        least_ms, greatest_ms = self.session_timeouts_ms
        return (
            *((key, str(place.port)) for key, place in places.items() if place is not None),
            ("dataDir", str(self.data_dir)),
            ("tickTime", str(self.tick_ms)),
            ("maxClientCnxns", str(self.connections_per_host)),
            ("minSessionTimeout", str(least_ms)),
            ("maxSessionTimeout", str(greatest_ms)),
            ("serverId", str(self.id)),
            ("heartbeatMs", str(self.heartbeat_in_force_ms)),
            ("electionMs", str(self.election_ms)),
            ("quorums", self.quorums),
        )


def _checked(kind: type, expected: str, value: object) -> Any:
    if not isinstance(value, kind) or isinstance(value, bool) != (kind is bool):
        raise ValueError(f"the value must be {expected}, not {value!r}")
    return value


_text = partial(_checked, str, "a string in quotes")
_integer = partial(_checked, int, "a whole number")
_list = partial(_checked, list, "a list of strings")


def _tables(value: object) -> list[dict[str, Any]]:
    if isinstance(value, list) and all(isinstance(each, dict) for each in value):
        return value
    raise ValueError(
        "the value must be one table for each replica, each beginning with the line [[replicas]]"
    )


def _milliseconds(value: object) -> int:
    return round(1000 * seconds_of(value, "ms")) if isinstance(value, str) else int(_integer(value))


_READERS: dict[object, Callable[[object], object]] = {
    int: _integer,
    str: _text,
    bool: partial(_checked, bool, "true or false"),
    Path: lambda value: value if isinstance(value, Path) else located(_text(value)).absolute(),
    Address: Address.parse,
    tuple[str, ...]: lambda value: tuple(map(_text, _list(value))),
}


def keys_of(cls: type) -> dict[str, attrs.Attribute[Any]]:
    """Return the fields of a class that a file may set."""
    return {field.name: field for field in attrs.fields(cls) if field.type is not FileFacts}


def _record(cls: type, raw: dict[str, Any], where: str, faults: list[str]) -> Any:
    """Build `cls` from a table, or add to `faults` and return None. `where` is the table's key."""
    fields = keys_of(cls)
    values = {}
    before = len(faults)
    above = f"{where}." if where else ""
    for name, field in fields.items():
        if name in raw:
            try:
                values[name] = _value(field, raw[name], faults)
            except (ValueError, OverflowError, OSError) as error:
                faults.append(f"{above}{name}: {error}")
        elif field.default is attrs.NOTHING:
            faults.append(
                f"{above}{name}: is missing; add this required key to the configuration file"
            )
    unknown = sorted(raw.keys() - fields.keys())
    faults += (f"{above}{key}: unknown key; {_instead(key, fields)}" for key in unknown)
    for name, value in values.items():
        try:
            if (check := fields[name].validator) is not None:
                check(None, fields[name], value)
        except ValueError as error:
            faults.append(f"{where}: {error}" if where else str(error))
    return cls(**values) if len(faults) == before else None


def _instead(key: str, known: Collection[str]) -> str:
    if key == "site":
        return (
            "write it into each replica's [[replicas]] table. Once the ensemble has started, a site"
            " also needs `coord member site`"
        )
    if key in ("leader_sites", "leader_by_links"):
        return (
            "move it above the first [[replicas]] table. Once the ensemble has started, the setting"
            " also needs `coord settings`"
        )
    if key in keys_of(Config):
        return "move it above the first [[replicas]] table"
    close = get_close_matches(key.lower(), known, 1, 0.7)
    return (
        f"did you mean {close[0]}?"
        if close
        else (f"the known keys are {', '.join(known)}. Correct or remove it")
    )


def _value(field: attrs.Attribute[Any], value: object, faults: list[str]) -> object:
    """Convert a field's value; raises ValueError. Faults in nested tables go to `faults`."""
    kind: object = field.type
    if kind == tuple[ReplicaConfig, ...]:
        return tuple(
            _record(ReplicaConfig, table, f"{field.name}.[{place}]", faults)
            for place, table in enumerate(_tables(value))
        )
    if kind == dict[str, str]:
        return _table_of_users(value, field.name, faults)
    if isinstance(kind, UnionType):  # X | None
        return None if value is None else _READERS[get_args(kind)[0]](value)
    return _milliseconds(value) if field.name.endswith("_ms") else _READERS[kind](value)


def _table_of_users(value: object, where: str, faults: list[str]) -> dict[str, str]:
    if not isinstance(value, dict):
        raise ValueError('the value must be a table in TOML, such as {name = "text"}')  # noqa: TRY004
    for key, each in value.items():
        if _is_setting(key, each):
            faults.append(
                f"{where}.[{key}]: this key stands below the line [{where}], so it would name a"
                " user and set nothing. Move that table, with only its users, to the end of the"
                f" file. If {key} is a user, give it another name"
            )
        elif not isinstance(each, str):
            faults.append(f"{where}.[{key}]: the value must be a string in quotes, not {each!r}")
    return dict(value)


def _is_setting(key: str, value: object) -> bool:
    """Whether a line in a table of users is a setting: TOML ends a table only at the next one."""
    name = key.lower().replace("-", "_")
    is_key = name in keys_of(Config) or name in keys_of(ReplicaConfig)
    is_password = isinstance(value, str) and value.lower() not in ("true", "false")
    return is_key and not (name in _ALSO_USERS and is_password)


def load(path: Path) -> Config:
    """Read a replica's configuration; raises ConfigError with every fault found."""
    try:
        text = read_text(path)
        if is_zoo_cfg(text):
            return _translated(ZooCfg(text, path.parent))
        raw = toml_of(text)
    except OSError as error:
        where = "" if error.filename in (None, str(path)) else f"{error.filename} "
        raise ConfigError(
            [
                f"{where}cannot be read: {error.strerror}; check the configuration file's path and"
                " permissions"
            ]
        ) from None
    except ValueError as error:
        raise ConfigError([str(error)]) from None
    for key, field in attrs.fields_dict(Config).items():
        if field.type in (Path, Path | None) and str(raw.get(key)).startswith(CONFIG_DIR_PREFIX):
            raw[key] = path.absolute().parent / raw[key].removeprefix(CONFIG_DIR_PREFIX)
    return structure(raw)


def _translated(found: ZooCfg) -> Config:
    if found.faults:
        faults = [f"read as a zoo.cfg of ZooKeeper: {each}" for each in found.faults]
        raise ConfigError(faults + found.flag_doubts)
    if found.unused:
        ignored = ", ".join(sorted(found.unused))
        LOG.warning(
            "the configuration file is read as a zoo.cfg of ZooKeeper; coord does not use these"
            " keys: %s. It starts without them, and you may remove them",
            ignored,
        )
    if found.ignored_flags:
        LOG.warning(
            "ignored settings of ZooKeeper among Java's flags: %s. Write those that you need into"
            " the configuration file",
            ", ".join(found.ignored_flags),
        )
    for warning in found.warnings:
        LOG.warning("%s", warning)
    try:
        config = structure(found.settings)
    except ConfigError as error:
        faults = [*dict.fromkeys(map(with_store_names, error.faults))]
        raise ConfigError(faults + found.flag_doubts) from None
    facts = FileFacts(
        is_zoo_cfg=True,
        console_refusal=found.console_refusal,
        lists_paths=found.lists_paths,
        login_flags=tuple(found.login_flags.values()),
        unread_scripts=tuple(found.unread_scripts),
        flag_doubts=tuple(found.flag_doubts),
        distrust=with_store_names(config.file.distrust),
        plans_tls_peers=found.has_tls_peers,
    )
    return attrs.evolve(config, file=facts)


def structure(raw: dict[str, Any]) -> Config:
    """Build a `Config` from parsed TOML; raises ConfigError with every fault found."""
    faults: list[str] = []
    # An explicit `outstanding_max`, even 0, turns off the default limit on queued writes
    # (`write_shares`), unless the file sets that key too.
    if "outstanding_max" in raw:
        raw = {"write_shares": False, **raw}
    config: Config = _record(Config, raw, "", faults)
    if not faults:
        try:
            config = _with_super_password(config)
        except ValueError as error:
            faults.append(f"super_password_file = {config.super_password_file}: {error}")
        facts = FileFacts(writes_client_auth="tls_client_auth" in raw, distrust=_distrust(config))
        config = attrs.evolve(config, file=facts)
        faults += _contradictions(config)
    if faults:
        raise ConfigError(faults)
    quorums = parse(config.quorums, config.voters).text
    if ignored := ignored_size(config.quorums):
        LOG.warning("quorums = %s is read as %r: %s", excerpt(config.quorums), quorums, ignored)
    return attrs.evolve(config, quorums=quorums)


def _distrust(config: Config) -> str:
    """Return why peers would refuse a certificate that only clients see; "" if they would not."""
    try:
        if config.tls is not None and config.has_tls_only_for_clients:
            contexts(config.tls)
    except CredentialError as error:
        return str(error) if error.is_distrusted else ""
    return ""


def _with_super_password(config: Config) -> Config:
    """Set `super_digest` from `super_password_file`, if there is one; raises ValueError."""
    if config.super_password_file is None:
        return config
    if config.super_digest:
        raise ValueError("super_digest is set too; remove one of the two keys")
    try:
        password = read_text(config.super_password_file).rstrip("\n")
    except OSError as error:
        raise ValueError(
            f"cannot be read: {error.strerror}; check its path and permissions"
        ) from None
    if not password or "\n" in password:
        raise ValueError("it must hold one line with only the super user's password")
    return attrs.evolve(config, super_digest=digest_id(f"super:{password}".encode()))


def _contradictions(config: Config) -> Iterator[str]:
    ids = [replica.id for replica in config.replicas]
    for number in sorted({number for number in ids if ids.count(number) > 1}):
        yield (
            f"replicas: id {number} appears {ids.count(number)} times; give each replica its own id"
        )
    if config.id not in ids:
        listed = ", ".join(map(str, ids)) or "none"
        yield (
            f"id = {config.id} is not among the replicas (listed: {listed}); correct it, or add a"
            " [[replicas]] table for it"
        )
    places = [str(place) for item in config.replicas for place in (item.peer, item.client) if place]
    for place in sorted({place for place in places if places.count(place) > 1}):
        yield (
            f"replicas: address {place} appears more than once; give each peer and client its own"
            " port"
        )
    yield from _shared_addresses(config, places, is_member=config.id in ids)
    yield from _tls_faults(config)
    yield from _client_faults(config)
    yield from _user_faults(config)
    yield from _console_faults(config)
    yield from _site_faults(config)
    if config.election_ms < 2 * config.heartbeat_ms:
        yield (
            f"election_ms must be at least twice heartbeat_ms ({config.heartbeat_ms}), not"
            f" {config.election_ms}; otherwise a healthy leader would be deposed"
        )
    if not config.voters:
        yield 'replicas: at least one replica must have role = "voter", but none has'
    else:
        try:
            parse(config.quorums, config.voters)
        except QuorumError as error:
            yield f"quorums = {excerpt(config.quorums)}: {error}"


def _site_faults(config: Config) -> Iterator[str]:
    site_of = config.sites.site_of
    if fault := spelling_fault(site_of.values()):
        yield f"replicas: {fault}"
    # Skip the check of `leader_sites` for a joining replica: its file need not list all voters.
    if not config.join and (fault := preference_fault(config.leader_sites, site_of, config.voters)):
        yield fault


def _client_faults(config: Config) -> Iterator[str]:
    if 0 < config.session_max_ms < config.session_min_ms:
        yield (
            f"session_max_ms must be at least session_min_ms ({config.session_min_ms}), not"
            f" {config.session_max_ms}"
        )
    for scheme in config.require_auth:
        if scheme not in ("sasl", "digest", "x509"):
            yield f'require_auth: a scheme must be "sasl", "digest" or "x509", not {scheme!r}'
    for word in config.four_letter_words:
        if word != "*" and word.encode() not in COMMANDS:
            yield (
                f'four_letter_words: {word!r} is unknown; write words such as "ruok" and "mntr", or'
                ' "*" for all'
            )


def _user_faults(config: Config) -> Iterator[str]:
    for user in config.super_users:
        if not user.startswith(("x509:", "sasl:", "digest:")):
            yield (
                f'super_users: a user must begin with "x509:", "sasl:" or "digest:", but {user!r}'
                " does not"
            )
        elif user.startswith("digest:") and not hash_size(user.removeprefix("digest:")):
            yield (
                'super_users: a digest user must be "digest:USER:HASH", where HASH is the base64'
                " of a hash of USER:PASSWORD"
            )
    has_super_user = config.super_schemes or config.super_password_file
    if config.access not in (None, OPEN) and not (has_super_user or config.join):
        yield (
            f'access = "{config.access}" needs a super user, or nobody could add users: add a'
            " super_digest, or super_users that can log in here. If the ensemble is founded"
            " already, you may remove `access` instead"
        )
    try:
        _ = config.digest_algorithms
    except ValueError as error:
        yield f"digest_algorithm: {error}"
    try:
        logins({}, config.sasl_keytab)
    except KeytabError as error:
        yield f"sasl_keytab: {error}"


def _console_faults(config: Config) -> Iterator[str]:
    for user in config.console_editors:
        scheme, _, who = user.partition(":")
        if user != "*" and not (scheme == "digest" and who and (":" not in who or hash_size(who))):
            yield (
                'console_editors: an editor must be "*" or "digest:USER:HASH", where HASH is the'
                ' base64 of a hash of USER:PASSWORD, or "digest:USER" for a user of `coord user`'
            )
    if config.console_editors and config.admin_address is None:
        yield (
            "admin_address: is missing, but console_editors needs it; add the address of the"
            " console"
        )
    if config.console_history and not config.console_editors:
        yield (
            "console_editors: is missing, but only editors see console_history; add them, or remove"
            " that key"
        )
    for host in config.console_hosts:
        if "/" in host or ":" in host:
            yield (f"console_hosts: {host!r} is not a host name; leave out the scheme and the port")


def _shared_addresses(config: Config, places: list[str], *, is_member: bool) -> Iterator[str]:
    taken = {*places, str(config.client_address)}
    tls = config.tls_client_address
    admin = config.admin_address
    metrics = config.metrics_address
    if tls is not None and tls == config.client_address:
        yield (
            f"tls_client_address = {tls} is also the address of another key in this file,"
            " client_address, which has no TLS. To accept only TLS, remove client_address, and give"
            " `client` this port. To accept clients without TLS too, give each key its own port"
        )
    elif tls is not None and str(tls) in taken:
        # This replica's `client` may name its TLS address, unless it also listens there in clear.
        is_told = is_member and str(tls) == str(config.own.client) != str(config.listen)
        if not is_told:
            yield f"tls_client_address = {tls} {_TAKEN}"
    if admin is not None and str(admin) in {*taken, str(tls)}:
        yield f"admin_address = {admin} {_TAKEN}"
    if metrics is not None and str(metrics) in {*taken, str(tls), str(admin)}:
        yield f"metrics_address = {metrics} {_TAKEN}"
    clients = config.listen if is_member else config.client_address
    if config.peer_address is not None and config.peer_address in (clients, tls, admin, metrics):
        yield f"peer_address = {config.peer_address} {_TAKEN}"


def _tls_faults(config: Config) -> Iterator[str]:
    keys = ("tls_client_address", "tls_certificate", "tls_key", "tls_authority")
    given = [key for key in keys if getattr(config, key) is not None]
    missing = [key for key in ("tls_certificate", "tls_key") if key not in given]
    if given and missing:
        yield (
            f"{', '.join(missing)}: is missing, but is needed with {', '.join(given)}; add it to"
            " the configuration file"
        )
    elif given and len(given) == 2:
        yield (
            "tls_certificate has no effect: add tls_client_address (for clients), tls_authority"
            " (for links between replicas and for clients' certificates), or both"
        )
    if config.tls_peers and not config.has_tls_peers:
        yield (
            f'tls_authority: is missing, but is needed with tls_peers = "{config.tls_peers}"; add'
            " it to the configuration file"
        )
    if config.tls is not None:
        try:
            contexts(config.tls)
        except CredentialError as error:
            yield from () if error.is_early else error.faults
