"""The replicated users and grants, and the one function that says what they allow: `Rights.allow`.

Rules

1. A *grantee* is a user, an `x509:` or `sasl:` identity, or `anyone`. A grant lets it read, or
   read and write, a path with all below it, and the two siblings that recipes put beside a path.
2. A grantee may ask whether the znodes *on the way* to its grants exist. Everybody may ask that of
   the root, and may read /zookeeper/config.
3. A grant on the root does not let anybody write below /zookeeper, where the quotas are.
4. A *proven* login names its user and the number of its password: see `coord.state.passwords`.
   Once that password is removed, the login is *stale*, and its client may do nothing.
"""

import hmac
from collections.abc import Iterator
from hashlib import blake2b
from typing import Final

from coord import jute
from coord.state.access_rows import GrantRow, Password, UserRow
from coord.state.genesis import CLOSED, CONFIG_PATH, OPEN
from coord.state.passwords import SALT_BYTES, Proof, proven_id, proven_in, salted
from coord.state.paths import ROOT
from coord.state.permissions import SASL, SUPER, identities_of
from coord.state.store import Table
from coord.state.tree import DataTree
from coord.wire.numbers import ABILITIES_PATH
from coord.wire.records import Id

# The rights on a path. Each includes those before it.
NO_RIGHT: Final = 0
TO_EXIST: Final = 1
"""To ask whether the znode exists."""
TO_READ: Final = 2
TO_WRITE: Final = 4

EVERYBODY: Final = "anyone"
CERTIFIED: Final = ("x509", SASL)
"""The schemes whose identities a replica has verified without the users' passwords."""
REPORTS: Final = b".coord-readers"
_SIBLINGS: Final = (REPORTS, b"-__lock__")
"""The reports of a configuration's readers, and the lock of kazoo's semaphore."""
PATH_BYTES_MAX: Final = 512
"""For the path of a grant. It bounds the work of `Rights.allow`, however long a request's path."""
_COVERED_BYTES_MAX: Final = PATH_BYTES_MAX + len(REPORTS)
_OWN: Final = b"/zookeeper"
_PUBLIC: Final = {
    ROOT: TO_EXIST,
    _OWN: TO_EXIST,
    CONFIG_PATH: TO_READ,
    ABILITIES_PATH.encode(): TO_READ,
}
_CACHED: Final = 4096
_USER, _GRANT, _USED = b"u", b"g", b"!"


class Grants:
    """The grants of one grantee."""

    def __init__(self) -> None:
        self.paths: dict[bytes, int] = {}
        """Path -> TO_READ, TO_WRITE, or their sum if both were granted."""
        self.on_the_way: dict[bytes, int] = {}
        """Path -> how many of the grants lie below it."""

    def covering(self, path: bytes, right: int) -> int:
        """Return the length of a prefix of `path` on which the right is granted; 0: none is."""
        paths, size, end = self.paths, len(path), 0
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
    """What some identities may do, until the next change of users, grants or access."""

    def __init__(self, access: "AccessTable", identities: tuple[Id, ...]) -> None:
        self.identities = identities
        self.version = access.version
        self.is_stale = any(access.is_stale(each) for each in identities)
        self.is_super = SUPER in identities
        self.grantees = [name for name in map(grantee_of, identities) if name]
        found = [access.grants.get(name) for name in (*self.grantees, EVERYBODY)]
        self._grants = [each for each in found if each is not None]
        self._on_root = max([0, *(each.paths.get(ROOT, NO_RIGHT) for each in self._grants)])
        # The subtrees of the last requests that were allowed: the next is usually there too.
        self._read_below = self._written_below = b""

    def allow(self, path: bytes, right: int) -> bool:
        """Tell whether the grants give a right on a path, which may be anything a client sends."""
        below = self._written_below if right == TO_WRITE else self._read_below
        if below and path.startswith(below):
            return True
        if self.is_stale or self.is_super:
            return not self.is_stale
        if self._on_root >= right and (right != TO_WRITE or not _is_own(path)):
            return True
        for grants in self._grants:
            if end := grants.covering(path, right):
                if right == TO_WRITE:
                    self._written_below = path[:end] + ROOT
                else:
                    self._read_below = path[:end] + ROOT
                return True
        if right == TO_EXIST and self.is_on_the_way(path):
            return True
        return _PUBLIC.get(path or ROOT, NO_RIGHT) >= right

    def is_known_writable(self, path: bytes) -> bool:
        """Tell whether a path lies below the grant that allowed the last write."""
        below = self._written_below
        return len(below) > 0 and path.startswith(below)

    def is_on_the_way(self, path: bytes) -> bool:
        """Tell whether a path lies above one of the grants (rule 2)."""
        return any(path in grants.on_the_way for grants in self._grants)


class AccessTable:
    """The table ACCESS, with a copy in memory because every request is checked against it."""

    def __init__(self, tree: DataTree, mode: str) -> None:
        self._tree = tree
        self.mode = OPEN
        """One of `ACCESS_MODES`, as in the replicated settings."""
        self.is_open, self.is_closed = True, False
        self.is_used = False
        """False while access is open and there never was a user or a grant: nothing is checked."""
        self.version = 0
        """Rises with each change in this process."""
        self.narrowed = 0
        """The version of the last change that may have taken a right away."""
        self.passwords: dict[str, tuple[Password, ...]] = {}
        """By user; the newest is last."""
        self.grants: dict[str, Grants] = {}
        self.grant_count = 0
        self._on_the_way: dict[bytes, int] = {}
        self._proven: dict[bytes, bytes] = {}
        """Salted hash -> the proof that has matched it. Later logins need no slow hash."""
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

    # Questions.

    def rights_of(self, identities: tuple[Id, ...]) -> Rights:
        """Return what some identities may do."""
        return Rights(self, identities)

    def rights_in(self, encoded: bytes) -> Rights:
        """Return what the identities of an operation may do."""
        rights = self._rights.get(encoded)
        if rights is None:
            if len(self._rights) >= _CACHED:
                self._rights.clear()
            rights = self._rights[encoded] = Rights(self, identities_of(encoded))
        return rights

    def serves(self, rights: Rights, path: bytes, right: int) -> bool:
        """Tell whether access is open to a request, or the grants allow it. Nothing is counted."""
        return rights.allow(path, right) if self.is_closed else not rights.is_stale

    def is_stale(self, who: Id) -> bool:
        """Tell whether an identity was proven by a password that is removed."""
        name, number = proven_in(who)
        return bool(number) and all(each.number != number for each in self.passwords.get(name, ()))

    def recognise(self, proof: Proof) -> Id | None:
        """Return the identity that a proof has had before, without a slow hash."""
        for each in self.passwords.get(proof.name, ()):
            if hmac.compare_digest(self._proven.get(each.hashed, b""), proof.secret):
                return proven_id(proof.name, each.number)
        return None

    def prove(self, proof: Proof) -> Id | None:
        """Return a user's identity if the password is one of its own; it may take slow hashes."""
        if (known := self.recognise(proof)) is not None:
            return known
        for each in self.passwords.get(proof.name, ()):
            if each.hashed not in self._proven and hmac.compare_digest(
                salted(proof, each.hashed[:SALT_BYTES]), each.hashed
            ):
                self._proven[each.hashed] = proof.secret
                return proven_id(proof.name, each.number)
        return None

    def subtree_of(self, path: bytes) -> bytes:
        """Return the first part of a path that is on the way to nobody's grant."""
        end = path.find(ROOT, 1)
        while end > 0 and path[:end] in self._on_the_way:
            end = path.find(ROOT, end + 1)
        return (path[:end] if end > 0 else path)[:PATH_BYTES_MAX] or ROOT

    # Changes.

    def set_mode(self, mode: str) -> None:
        """Follow the replicated setting."""
        is_changed = mode != self.mode
        self.mode, self.is_open, self.is_closed = mode, mode == OPEN, mode == CLOSED
        self.is_used = self._has_rows or not self.is_open
        if is_changed:
            self._changed(narrows=True)

    def put_user(self, name: str, passwords: tuple[Password, ...]) -> None:
        """Set the passwords of a user; without any, remove the user."""
        dropped = [each for each in self.passwords.pop(name, ()) if each not in passwords]
        for each in dropped:
            self._proven.pop(each.hashed, None)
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
            for counts in (grants.on_the_way, self._on_the_way):
                if count := counts.pop(above, 0) + more:
                    counts[above] = count

    def _write(self, key: bytes, row: bytes) -> None:
        if not self._has_rows:
            # This row stays when the last user is removed, whose stale logins must still fail.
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


def _is_own(path: bytes) -> bool:
    return path.startswith(_OWN) and path[len(_OWN) : len(_OWN) + 1] in (b"", ROOT)
