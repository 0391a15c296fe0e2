"""The replicated users and grants, and the one function that says what they allow: `Rights.allow`.

Rules

1. A *grantee* is a user, an `x509:` or `sasl:` identity, or `anyone`. A grant lets it read, or
   read and write, a path with all below it, and the two siblings that recipes put beside a path.
2. A grantee may ask whether the ancestors of its granted paths exist. Everybody may ask that of
   the root, and may read /zookeeper/config.
3. A grant on the root does not let anybody write below /zookeeper, where the quotas are.
4. A *proven* login names its user and the number of its password: see `coord.core.state.passwords`.
   Once that password is removed, the login is *stale*, and its client may do nothing.
"""

import hmac
from collections.abc import Iterator
from hashlib import blake2b
from typing import Final

from coord.base import jute
from coord.base.wire.numbers import ABILITIES_PATH
from coord.base.wire.records import Id
from coord.core.state.access_rows import GrantRow, Password, UserRow
from coord.core.state.genesis import CLOSED, CONFIG_PATH, OPEN
from coord.core.state.passwords import SALT_BYTES, Proof, proven_id, proven_in, salted
from coord.core.state.paths import ROOT
from coord.core.state.permissions import SASL, SUPER, identities_of
from coord.core.state.store import Table
from coord.core.state.tree import DataTree

# The levels of access to a path. Each level includes the lower ones.
NO_RIGHT: Final = 0
TO_EXIST: Final = 1
"""The right to ask whether a znode exists."""
TO_READ: Final = 2
TO_WRITE: Final = 4

EVERYBODY: Final = "anyone"
CERTIFIED: Final = ("x509", SASL)
"""The auth schemes that TLS or SASL verifies. Their identities can have grants without a user."""
REPORTS: Final = b".coord-readers"
_SIBLINGS: Final = (REPORTS, b"-__lock__")
"""A grant on PATH also covers PATH plus these suffixes: the folder in which a configuration's
readers report their status, and the lock of kazoo's semaphore."""
PATH_BYTES_MAX: Final = 512
"""The longest path of a grant. This bounds the work of `Rights.allow` for any request."""
_COVERED_BYTES_MAX: Final = PATH_BYTES_MAX + len(REPORTS)
_SYSTEM_PATH: Final = b"/zookeeper"
_PUBLIC: Final = {
    ROOT: TO_EXIST,
    _SYSTEM_PATH: TO_EXIST,
    CONFIG_PATH: TO_READ,
    ABILITIES_PATH.encode(): TO_READ,
}
_CACHED: Final = 4096
_USER = b"u"
_GRANT = b"g"
_USED = b"!"


class Grants:
    """The grants of one grantee."""

    def __init__(self) -> None:
        self.paths: dict[bytes, int] = {}
        """Path -> TO_READ, TO_WRITE, or their sum if both were granted."""
        self.ancestors: dict[bytes, int] = {}
        """Maps each ancestor of a granted path to the number of grants below it."""

    def covering(self, path: bytes, right: int) -> int:
        """Return the length of the first prefix of `path` that has this right granted, or 0."""
        paths = self.paths
        size = len(path)
        end = 0
        while end < size:
            end = path.find(ROOT, end + 1, _COVERED_BYTES_MAX + 1)
            if end < 0:
                end = size
            if end > _COVERED_BYTES_MAX:
                break
            top = path[:end]
            if paths.get(top, NO_RIGHT) >= right:
                return end
            for suffix in _SIBLINGS:
                if top.endswith(suffix) and top != ROOT + suffix:
                    granted = paths.get(top[: -len(suffix)], NO_RIGHT)
                    if granted >= right:
                        return end
        return 0


class Rights:
    """The rights of one client, valid until users, grants or the access mode change."""

    def __init__(self, access: AccessTable, identities: tuple[Id, ...]) -> None:
        self.identities = identities
        self.version = access.version
        self.is_stale = any(access.is_stale(each) for each in identities)
        self.is_super = SUPER in identities
        self.grantees = [name for name in map(grantee_of, identities) if name]
        found = [access.grants.get(name) for name in (*self.grantees, EVERYBODY)]
        self._grants = [each for each in found if each is not None]
        self._on_root = max([0, *(each.paths.get(ROOT, NO_RIGHT) for each in self._grants)])
        # Cache the subtrees of the last allowed read and write: the next is usually there too.
        self._read_below = self._written_below = b""

    def allow(self, path: bytes, right: int) -> bool:
        """Return whether the grants give a right on a path. The path may be malformed."""
        below = self._written_below if right == TO_WRITE else self._read_below
        if below and path.startswith(below):
            return True
        if self.is_stale or self.is_super:
            return not self.is_stale
        if self._on_root >= right and (right != TO_WRITE or not _is_system_path(path)):
            return True
        for grants in self._grants:
            if end := grants.covering(path, right):
                if right == TO_WRITE:
                    self._written_below = path[:end] + ROOT
                else:
                    self._read_below = path[:end] + ROOT
                return True
        if right == TO_EXIST and self.is_ancestor_of_grant(path):
            return True
        return _PUBLIC.get(path or ROOT, NO_RIGHT) >= right

    def is_known_writable(self, path: bytes) -> bool:
        """Tell whether a path lies below the grant that allowed the last write."""
        below = self._written_below
        return len(below) > 0 and path.startswith(below)

    def is_ancestor_of_grant(self, path: bytes) -> bool:
        """Return whether a path is an ancestor of one of the granted paths."""
        return any(path in grants.ancestors for grants in self._grants)


class AccessTable:
    """The stored users and grants, cached in memory because every request is checked."""

    def __init__(self, tree: DataTree, mode: str) -> None:
        self._tree = tree
        self.mode = OPEN
        """One of `ACCESS_MODES`, as in the replicated settings."""
        self.is_open = True
        self.is_closed = False
        self.is_used = False
        """Whether requests need checks. False if access is open and no user or grant ever
        existed."""
        self.version = 0
        """Counts the changes of users, grants and access mode. It is local to this process."""
        self.narrowed = 0
        """The version of the last change that may have taken a right away."""
        self.passwords: dict[str, tuple[Password, ...]] = {}
        """Each user's passwords, oldest first."""
        self.grants: dict[str, Grants] = {}
        self.grant_count = 0
        self._grant_ancestors: dict[bytes, int] = {}
        self._verified: dict[bytes, bytes] = {}
        """Caches the secret that matched each salted hash, so that later logins skip the slow
        hash."""
        self._rights: dict[bytes, Rights] = {}
        self._has_rows = False
        for key, value in tree.store.rows(Table.ACCESS):
            self._has_rows = True
            if key.startswith(_USER):
                user = jute.decode_all(UserRow, value[4:])
                self.passwords[user.name] = user.passwords
            elif key.startswith(_GRANT):
                grant = jute.decode_all(GrantRow, value[4:])
                self._index(grant.grantee, grant.path, grant.rights)
        self.set_mode(mode)

    # Queries.

    def rights_of(self, identities: tuple[Id, ...]) -> Rights:
        """Return what some identities may do."""
        return Rights(self, identities)

    def rights_in(self, encoded: bytes) -> Rights:
        """Return the rights of a write's encoded identities, from a cache if possible."""
        rights = self._rights.get(encoded)
        if rights is None:
            if len(self._rights) >= _CACHED:
                self._rights.clear()
            rights = self._rights[encoded] = Rights(self, identities_of(encoded))
        return rights

    def serves(self, rights: Rights, path: bytes, right: int) -> bool:
        """Return whether the access mode and the grants allow a request, without logging it."""
        return rights.allow(path, right) if self.is_closed else not rights.is_stale

    def is_stale(self, who: Id) -> bool:
        """Return whether an identity logged in with a password that has since been removed."""
        name, number = proven_in(who)
        return bool(number) and all(each.number != number for each in self.passwords.get(name, ()))

    def recognise(self, proof: Proof) -> Id | None:
        """Return the user's identity if this password is in the cache of verified ones."""
        for each in self.passwords.get(proof.name, ()):
            if hmac.compare_digest(self._verified.get(each.hashed, b""), proof.secret):
                return proven_id(proof.name, each.number)
        return None

    def prove(self, proof: Proof) -> Id | None:
        """Verify a password, and return the user's identity or None. This may run slow hashes."""
        if (known := self.recognise(proof)) is not None:
            return known
        for each in self.passwords.get(proof.name, ()):
            if each.hashed not in self._verified and hmac.compare_digest(
                salted(proof, each.hashed[:SALT_BYTES]), each.hashed
            ):
                self._verified[each.hashed] = proof.secret
                return proven_id(proof.name, each.number)
        return None

    def subtree_of(self, path: bytes) -> bytes:
        """Return the shortest prefix of a path that is not an ancestor of any granted path."""
        end = path.find(ROOT, 1)
        while end > 0 and path[:end] in self._grant_ancestors:
            end = path.find(ROOT, end + 1)
        return (path[:end] if end > 0 else path)[:PATH_BYTES_MAX] or ROOT

    # Updates.

    def set_mode(self, mode: str) -> None:
        """Apply the access mode from the replicated settings."""
        is_changed = mode != self.mode
        self.mode = mode
        self.is_open = mode == OPEN
        self.is_closed = mode == CLOSED
        self.is_used = self._has_rows or not self.is_open
        if is_changed:
            self._changed(narrows=True)

    def put_user(self, name: str, passwords: tuple[Password, ...]) -> None:
        """Set the passwords of a user; without any, remove the user."""
        dropped = [each for each in self.passwords.pop(name, ()) if each not in passwords]
        for each in dropped:
            self._verified.pop(each.hashed, None)
        if passwords:
            self.passwords[name] = passwords
        row = jute.encode(UserRow(name, passwords)) if passwords else b""
        self._write(_USER + name.encode(), row)
        self._changed(narrows=bool(dropped))

    def put_grant(self, grantee: str, path: bytes, rights: int) -> None:
        """Set the rights of a grantee on a path; with none, remove the grant."""
        before = self.granted(grantee, path)
        if rights != before:
            self._index(grantee, path, rights)
            key = _GRANT + blake2b(grantee.encode() + b"\0" + path, digest_size=16).digest()
            self._write(key, jute.encode(GrantRow(grantee, path, rights)) if rights else b"")
            self._changed(narrows=rights < before)

    def granted(self, grantee: str, path: bytes) -> int:
        """Return the rights that were granted on exactly this path."""
        grants = self.grants.get(grantee)
        return NO_RIGHT if grants is None else grants.paths.get(path, NO_RIGHT)

    def _index(self, grantee: str, path: bytes, rights: int) -> None:
        grants = self.grants.get(grantee) or Grants()
        self.grants[grantee] = grants
        more = int(rights > 0) - int(grants.paths.pop(path, NO_RIGHT) > 0)
        if rights:
            grants.paths[path] = rights
        elif not grants.paths:
            del self.grants[grantee]
        self.grant_count += more
        for above in ancestors_of(path):
            for counts in (grants.ancestors, self._grant_ancestors):
                if count := counts.pop(above, 0) + more:
                    counts[above] = count

    def _write(self, key: bytes, row: bytes) -> None:
        if not self._has_rows:
            # This marker outlives the last user, so that removed users' logins are still rejected.
            self._tree.put_row(Table.ACCESS, _USED, b"")
            self._has_rows = self.is_used = True
        if row:
            self._tree.put_row(Table.ACCESS, key, row)
        else:
            self._tree.delete_row(Table.ACCESS, key)

    def _changed(self, *, narrows: bool) -> None:
        self.version += 1
        if narrows:
            self.narrowed = self.version
        self._rights.clear()


def grantee_of(who: Id) -> str:
    """Return the name under which an identity has grants; "" if it is not verified."""
    if who.scheme in CERTIFIED:
        return f"{who.scheme}:{who.id}"
    return proven_in(who)[0]


def ancestors_of(path: bytes) -> Iterator[bytes]:
    """Yield the ancestors of a path from the top down, without the root."""
    end = path.find(ROOT, 1)
    while end > 0:
        yield path[:end]
        end = path.find(ROOT, end + 1)


def _is_system_path(path: bytes) -> bool:
    return path.startswith(_SYSTEM_PATH) and path[len(_SYSTEM_PATH) : len(_SYSTEM_PATH) + 1] in (
        b"",
        ROOT,
    )
