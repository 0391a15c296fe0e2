"""The initial state of an ensemble, its replicated settings, and the format levels."""

from collections.abc import Sequence
from typing import Final

import attrs

from coord.base import jute
from coord.base.frozen import frozen
from coord.base.jute import Bool, Bytes, Int, Rest, Text
from coord.core.state.passwords import DEFAULT_ALGORITHMS, Algorithms
from coord.core.state.paths import ROOT
from coord.core.state.permissions import READ_ACL
from coord.core.state.record import (
    OPEN_ACL,
    STAT,
    NodeKind,
    acl_of,
    data_length_of,
    new_head,
    sealed,
    stat_of,
)
from coord.core.state.store import PATH_KEY, Table
from coord.core.state.tree import DataTree

FORMAT_LEVEL: Final = 15
"""The newest format level, the version of the rules for applying entries. There are 1 and 7 to 15.

Replicas compare their states, so the whole ensemble changes its rules at one entry of the log. The
leader appends that entry when all members know the new level: see
`coord.core.replica.peers.reconfiguration`.
"""

PEER_LEVEL_MIN: Final = 15
"""A peer must know this level, as releases do from 0.10 on. Data of all levels stay readable."""

# What each level has added. Each name is the first level at which its rule applies.
RECONFIGURATION_LEVEL: Final = 7
"""Replicas understand changes of members, quorums and the level. The first release has level 1."""
FAST_PATH_LEVEL: Final = 7
"""Replicas understand the fast path."""
WRITE_AHEAD_LEVEL: Final = 7
"""A replica may use its write-ahead file, which the first release would not read."""
ELECTION_PORTS_LEVEL: Final = 7
"""/zookeeper/config names two ports for each server, and the settings store election ports."""
LEADERS_TIME_LEVEL: Final = 7
"""Znodes get the leader's time of day, even after its clock was set back. The leader alone judges
when a container or TTL node is due."""
QUOTAS_LEVEL: Final = 7
"""Quotas count."""
SASL_ACLS_LEVEL: Final = 7
"""ACLs may name SASL users."""
PLACE_LEVEL: Final = 7
"""A migration may write znodes with their Stats."""
LOCAL_SESSIONS_LEVEL: Final = 7
"""Local sessions may write, until a client tries to resume them at another replica."""

HASH_ALGORITHMS_LEVEL: Final = 8
"""The settings name the hash algorithms for passwords: see `coord.core.state.passwords`."""
BOUNDED_ENTRIES_LEVEL: Final = 8
"""The work of one entry is limited: ending a large session or counting a large quota takes several,
and a multi changes at most 256 MiB."""
UPPER_COUNTS_LEVEL: Final = 8
"""The tree counts descendants for its upper levels only: see `coord.core.state.tree`."""

ROWS_BY_NAME_LEVEL: Final = 9
"""New rows of EPHEMERALS and REAPABLE sort by parent and name: see `coord.core.state.rows`."""

ATOMIC_SESSION_END_LEVEL: Final = 10
"""The end of a session is one moment for every client: see `coord.core.operations.sessions`."""
KEPT_CONTAINERS_LEVEL: Final = 10
"""A container stays while it holds data from a setData."""
LONG_WRITES_LEVEL: Final = 10
"""A write may be longer than 4 MiB: older followers may depose their leader while it arrives."""

ACCESS_LEVEL: Final = 11
"""Adds users and grants. Sessions record their client's address, host, pid and logins."""
FORGET_LEVEL: Final = 11
"""Adds `coord history forget`, which erases past values: see `coord.core.state.forget_marks`."""

RESERVATIONS_LEVEL: Final = 12
"""Adds reservations, which hold locks for a TTL: see `coord.core.operations.reservations`."""
CHECKED_MZXID_LEVEL: Final = 12
"""A check may demand an mzxid: see `coord.base.wire.numbers.AS_WRITTEN`."""

BOUNDED_REPORTS_LEVEL: Final = 13
"""A client with only a read grant may create status reports only next to a znode that can be a
configuration, and no quota counts them: see `coord.core.operations.grant_checks`."""
WITHDRAWAL_LEVEL: Final = 13
"""A waiting reservation counts its requests, and can be withdrawn: see
`coord.core.operations.reservations`."""
GRANT_EVENTS_LEVEL: Final = 13
"""When a waiting reservation acquires its lock, the data watches on its first znode fire."""
SITES_LEVEL: Final = 13
"""Adds sites to the settings, round-trip probes between replicas, and automatic leader transfer."""

LASTING_TIMEOUTS_LEVEL: Final = 14
"""Resuming a session never shortens its timeout: see `coord.core.replica.session_expiry`."""

PING_PROOFS_LEVEL: Final = 15
"""A ping's reply can prove a hold: see `coord.base.wire.pings`. Entries are applied as before."""

OPEN: Final = "open"
WARN: Final = "warn"
CLOSED: Final = "closed"
ACCESS_MODES: Final = (OPEN, WARN, CLOSED)
"""What happens to a request without a grant: `open` serves it, `warn` serves it but logs and counts
it, and `closed` rejects it."""

_DIGEST: Final = "digest"
_ACCESS: Final = "access"
_SITE: Final = "site."
_LEADER_SITES: Final = "leader_sites"
_LEADER_BY_LINKS: Final = "leader_by_links"


class NewerReleaseError(ValueError):
    """The data has a format level that this release does not know."""


@frozen
class Settings:
    """The replicated settings. They come with the log's first entry, which draws both keys."""

    format_level: Int
    """Which rules apply to the log from here on."""
    password_key: Bytes
    """Derives the passwords of sessions; 32 random bytes, a secret of the ensemble."""
    path_key: Bytes
    """Keys the hash of paths in the store; 16 random bytes."""
    super_digest: Text
    """"user:hash" of the super user, as `digest` identities are; null when there is none."""
    ttl_nodes: Bool
    """Whether createTTL is allowed. If not, it gets Unimplemented, as by ZooKeeper's default."""
    additions: Rest = b""
    """Settings of later levels, as words "key:value". Defaults are left out, so that they are
    encoded as older releases encode them."""

    @property
    def election_port_of(self) -> dict[int, int]:
        """Replica -> election port, where `reconfig` named an unusual one.

        coord does not listen there. It only shows the port in /zookeeper/config, because tools
        compare that text with their request.
        """
        return {int(key): int(port) for key, port in self._added.items() if key.isdecimal()}

    @property
    def digest_algorithms(self) -> Algorithms:
        """The hash algorithms for passwords."""
        named = self._added.get(_DIGEST)
        return tuple(named.split(",")) if named else DEFAULT_ALGORITHMS

    @property
    def access(self) -> str:
        """The access mode: "open", "warn" or "closed"."""
        return self._added.get(_ACCESS, OPEN)

    @property
    def was_opened(self) -> bool:
        """Whether access is open after another mode. Releases up to 0.18 did not record that."""
        return self._added.get(_ACCESS) == OPEN

    @property
    def site_of(self) -> dict[int, str]:
        """Replica -> site, for the replicas that have one."""
        return {
            int(key.removeprefix(_SITE)): site
            for key, site in self._added.items()
            if key.startswith(_SITE)
        }

    @property
    def leader_sites(self) -> tuple[str, ...]:
        """The sites that the leader should be in, the most preferred first."""
        named = self._added.get(_LEADER_SITES)
        return tuple(named.split(",")) if named else ()

    @property
    def leader_by_links(self) -> bool:
        """Whether a leader hands over when its links are much slower than another voter's."""
        return self._added.get(_LEADER_BY_LINKS) != "false"

    def with_site(self, replica: int, site: str) -> Settings:
        """Return a copy with a replica's site set, or removed if empty.

        This needs `SITES_LEVEL`.
        """
        return self._with(f"{_SITE}{replica}", site)

    def with_leader_sites(self, sites: Sequence[str]) -> Settings:
        """Return the settings with other preferred sites. This needs `SITES_LEVEL`."""
        return self._with(_LEADER_SITES, ",".join(sites))

    def with_leader_by_links(self, *, is_on: bool) -> Settings:
        """Return a copy with leader transfer for slow links on or off. This needs `SITES_LEVEL`."""
        return self._with(_LEADER_BY_LINKS, "" if is_on else "false")

    def with_access(self, mode: str) -> Settings:
        """Return the settings with another of `ACCESS_MODES`. This needs `ACCESS_LEVEL`."""
        was_always_open = mode == OPEN and _ACCESS not in self._added
        return self._with(_ACCESS, "" if was_always_open else mode)

    def with_election_port(self, replica: int, port: int | None) -> Settings:
        """Return the settings with a replica's election port; None: the usual one."""
        return self._with(str(replica), str(port or ""))

    def with_digest_algorithms(self, algorithms: Algorithms) -> Settings:
        """Return the settings with other algorithms. This needs `HASH_ALGORITHMS_LEVEL`."""
        return self._with(_DIGEST, "" if algorithms == DEFAULT_ALGORITHMS else ",".join(algorithms))

    @property
    def _added(self) -> dict[str, str]:
        pairs = (word.partition(":") for word in self.additions.decode().split())
        return {key: value for key, _, value in pairs}

    def _with(self, key: str, value: str) -> Settings:
        added = self._added | {key: value}
        keys = sorted(filter(added.get, added), key=lambda each: (len(each), each))  # 9 before 10
        return attrs.evolve(self, additions=" ".join(f"{k}:{added[k]}" for k in keys).encode())


SETTINGS_KEY: Final = b"settings"
CONFIG_PATH: Final = b"/zookeeper/config"
QUOTA_PATH: Final = b"/zookeeper/quota"
SPECIAL_PATHS: Final = frozenset((ROOT, b"/zookeeper", QUOTA_PATH, CONFIG_PATH))
"""The znodes that cannot be deleted."""

_UNFOUNDED: Final = Settings(FORMAT_LEVEL, b"", b"", super_digest=None, ttl_nodes=False)

_EMPTY: Final = bytes(4)
"""A jute buffer of no bytes; not null."""


def found(tree: DataTree, settings: Settings) -> None:
    """Put the keys and the first znodes into an empty tree."""
    begin(tree, settings)
    # As in ZooKeeper, these children do not count as created: the first sequence number below the
    # root is 0. Everywhere, cversion is 2 * creates - children.
    _place(tree, ROOT, OPEN_ACL, children=1)
    _place(tree, b"/zookeeper", OPEN_ACL, children=2)
    _place(tree, QUOTA_PATH, OPEN_ACL, children=0)
    place_configuration(tree)


def begin(tree: DataTree, settings: Settings) -> None:
    """Put the path key, then the settings, into an empty tree."""
    tree.put_row(Table.META, PATH_KEY, settings.path_key)
    put_settings(tree, settings)


def place_configuration(tree: DataTree) -> None:
    """Create an empty /zookeeper/config. The Stat of /zookeeper already counts it."""
    _place(tree, CONFIG_PATH, READ_ACL, children=0, version=-1)


def put_configuration(tree: DataTree, text: bytes) -> None:
    """Write the contents of /zookeeper/config; its version stays -1, as in ZooKeeper."""
    old = tree.store.get(CONFIG_PATH)
    assert old is not None, "a bug in coord: a founded tree must have its settings stored"
    stat = attrs.evolve(stat_of(old), mzxid=tree.zxid, mtime=tree.time_ms, data_length=len(text))
    head = new_head(NodeKind.PERSISTENT, 0, acl_of(old))
    data = len(text).to_bytes(4) + text
    new = sealed(CONFIG_PATH, head + data + jute.encode(stat))
    tree.replace(CONFIG_PATH, old, new)
    tree.data_bytes += len(text) - data_length_of(old)


def configuration_version(tree: DataTree) -> int:
    """Return the zxid of the last change of /zookeeper/config."""
    record = tree.store.get(CONFIG_PATH)
    return -1 if record is None else stat_of(record).mzxid


def put_settings(tree: DataTree, settings: Settings) -> None:
    """Write the replicated settings."""
    tree.put_row(Table.META, SETTINGS_KEY, jute.encode(settings))
    if settings.format_level >= UPPER_COUNTS_LEVEL:
        tree.count_upper_levels()
    if settings.format_level >= ROWS_BY_NAME_LEVEL:
        tree.list_by_name()
    if settings.format_level >= KEPT_CONTAINERS_LEVEL:
        tree.keep_containers()


def settings_of(tree: DataTree) -> Settings:
    """Return the replicated settings; empty ones before the first configuration was applied."""
    stored = tree.row(Table.META, SETTINGS_KEY)
    if stored is None:
        return _UNFOUNDED
    settings = jute.decode_all(Settings, stored)
    if settings.format_level > FORMAT_LEVEL:
        raise NewerReleaseError(
            f"the ensemble's data have format level {settings.format_level}, of a newer coord; "
            f"this one knows levels up to {FORMAT_LEVEL}: install the newer release"
        )
    if 1 < settings.format_level < RECONFIGURATION_LEVEL:
        raise NewerReleaseError(
            f"the ensemble's data have format level {settings.format_level}, of an unreleased "
            "coord: run the previous release on them first, which raises the level"
        )
    return settings


def _place(tree: DataTree, path: bytes, acl: bytes, *, children: int, version: int = 0) -> None:
    stat = STAT.pack(0, 0, 0, 0, version, -children, version, 0, 0, children, 0)
    tree.place(path, sealed(path, new_head(NodeKind.PERSISTENT, 0, acl) + _EMPTY + stat))
