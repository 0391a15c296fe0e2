"""Decides what the log advises about a request that lacks its grant.

Operators paste the commands that the log names, and any client can cause a line. So the advice is a
command only if that command cannot open one user's subtree to another.
"""

import shlex
from typing import Final

from coord.core.state.access import (
    PATH_BYTES_MAX,
    REPORTS,
    TO_WRITE,
    AccessTable,
    Rights,
    ancestors_of,
)
from coord.core.state.passwords import proven_in
from coord.core.state.paths import ROOT

ADVISED_MAX: Final = 10_000
"""The most suggested grants to remember. Beyond that, log lines suggest no new grant command."""
_CHECK: Final = "Check the client's path, and compare it with `coord user list`"


class _Subtrees:
    """An index of subtrees and their grantees. Lookup time does not grow with its size."""

    def __init__(self) -> None:
        self._at: dict[bytes, set[str]] = {}
        self._below: dict[bytes, set[str]] = {}

    def add(self, grantee: str, path: bytes) -> None:
        path = _without_siblings(path)
        self._at.setdefault(path, set()).add(grantee)
        for above in ancestors_of(path):
            self._below.setdefault(above, set()).add(grantee)

    def has_other(self, grantee: str, path: bytes) -> bool:
        """Tell whether another grantee has a subtree at, above or below a path."""
        path = _without_siblings(path)
        found = [self._at.get(each, set()) for each in (ROOT, *ancestors_of(path), path)]
        found.append(self._below.get(path, set()))
        return any(name != grantee for names in found for name in names)


class GrantAdvice:
    """Suggests `coord user grant` commands for one replica's log.

    It remembers its suggestions, because they must be safe even if an operator runs all of them.
    """

    def __init__(self) -> None:
        self._version = -1
        """The version of the access table that `_granted_writes` reflects."""
        self._granted_writes = _Subtrees()
        self._advised_reads = _Subtrees()
        self._advised_writes = _Subtrees()
        self._advised: set[tuple[str, bytes, str]] = set()

    def advise(self, access: AccessTable, rights: Rights, subtree: bytes, verb: str) -> str:
        """Return what to do about a client that may not "read" or "write" a subtree."""
        if has_failed_login(rights):
            return "Correct that client's login: its user name or password is wrong or outdated"
        if not rights.grantees:
            return "Give that client a login, as with COORD_AUTH=digest:USER:PASSWORD"
        # Several teams may share one certificate, so a login by password comes first.
        who = min(rights.grantees, key=lambda name: name.startswith("x509:"))
        if objection := self._objection(access, who, subtree, verb):
            return objection
        self._advised.add((who, subtree, verb))
        (self._advised_writes if verb == "write" else self._advised_reads).add(who, subtree)
        command = shlex.join(["coord", "user", "grant", who, f"--{verb}", subtree.decode()])
        return f"To allow that, run `{command}`"

    def _objection(self, access: AccessTable, who: str, subtree: bytes, verb: str) -> str:
        """Return the advice that replaces an unsafe command; "" if the command is safe."""
        if subtree == ROOT:
            return "A grant on / would cover every user's znodes: have the client name its own path"
        if (subtree + ROOT).startswith(b"/zookeeper/"):
            return "/zookeeper holds the ensemble's members and quotas: leave that to a super user"
        if not (_is_plain_path(subtree) and _is_plain(who)):
            return _CHECK
        if self._writes_in(access).has_other(who, subtree):
            return f"A grant there would overlap another user's write grant. {_CHECK}"
        if self._advised_writes.has_other(who, subtree) or (
            verb == "write" and self._advised_reads.has_other(who, subtree)
        ):
            return (
                f"An earlier line advised a grant on {subtree.decode()} for another user: decide"
                " which part belongs to whom before you grant either"
            )
        is_full = len(self._advised) >= ADVISED_MAX and (who, subtree, verb) not in self._advised
        return _CHECK if is_full else ""

    def _writes_in(self, access: AccessTable) -> _Subtrees:
        if self._version != access.version:
            self._version = access.version
            self._granted_writes = _Subtrees()
            for grantee, grants in access.grants.items():
                for path, granted in grants.paths.items():
                    if granted >= TO_WRITE:
                        self._granted_writes.add(grantee, path)
        return self._granted_writes


def has_failed_login(rights: Rights) -> bool:
    """Return whether a client's password was removed, or none of its passwords matches a user."""
    users = [proven_in(each)[0] for each in rights.identities]
    has_tried = any(each.scheme == "digest" for each in rights.identities)
    return rights.is_stale or (has_tried and not any(users))


def _without_siblings(path: bytes) -> bytes:
    """Strip `.coord-readers` and `-__lock__` from each name in a path.

    Recipes create such siblings next to a znode, and a grant on the znode covers them too.
    """
    names = path.split(ROOT)
    return ROOT.join(
        [name.removesuffix(REPORTS).removesuffix(b"-__lock__") or name for name in names]
    )


def _is_plain_path(path: bytes) -> bool:
    """Tell whether a path is well-formed, was not truncated, and can be printed as it is."""
    if not path.startswith(ROOT) or len(path) >= PATH_BYTES_MAX:
        return False
    has_odd_name = any(name in (b"", b".", b"..") for name in path.split(ROOT)[1:])
    return not has_odd_name and _is_plain(path.decode(errors="surrogateescape"))


def _is_plain(text: str) -> bool:
    return text.isprintable() and "`" not in text
