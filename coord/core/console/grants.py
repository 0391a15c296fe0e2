"""Authenticates the console's visitors, and applies their grants (rights to subtrees).

`coord.server.driver.admin.console_logins` verifies a request's password before this module runs.
Here the password is only looked up in the cache of verified passwords, which needs no slow hash.

A visitor sees the znodes that it has a grant to read. Of an ancestor of a granted path, it sees
only the names of the children that lead to that path.
"""

from collections.abc import Sequence
from enum import StrEnum
from functools import cached_property
from typing import Any

from coord.base.wire.errors import AuthFailed
from coord.base.wire.records import Id
from coord.core.console.answers import NotShownError
from coord.core.operations.grant_advice import has_failed_login
from coord.core.operations.refusals import described
from coord.core.operations.users import grantees_in
from coord.core.replica.replica import Replica
from coord.core.state.access import EVERYBODY, REPORTS, TO_EXIST, TO_WRITE, ancestors_of
from coord.core.state.genesis import CONFIG_PATH
from coord.core.state.passwords import algorithms_of, proof_of, proven_in
from coord.core.state.paths import ROOT, child_of
from coord.core.state.permissions import SUPER, authenticate, digests_among
from coord.core.status.viewer import Viewer


def credential_in(authorization: bytes) -> bytes | None:
    """Return `user:password` from an Authorization header of the form `digest user:password`.

    Return None for other schemes, such as Basic: those headers are meant for a reverse proxy.
    """
    scheme, _, credential = authorization.partition(b" ")
    return credential if scheme == b"digest" else None


def identities_of(replica: Replica, authorization: bytes) -> tuple[Id, ...]:
    """Return the ACL identities of an Authorization header whose password was verified before.

    The result is empty if the header has no login, or the user name is too long.
    """
    if (credential := credential_in(authorization)) is None:
        return ()
    settings = replica.machine.settings
    own = settings.super_digest or replica.settings.super_digest
    supers = own, *digests_among(replica.settings.super_users)
    try:
        shown = authenticate(
            "digest", credential, (), *supers, algorithms=settings.digest_algorithms
        )
    except AuthFailed:
        return ()
    proven = replica.machine.access.recognise(proof_of(credential))
    return shown if proven is None else (*(each for each in shown if each == SUPER), proven)


class LoginVerdict(StrEnum):
    """What a replica can say of a name and password."""

    VERIFIED = "verified"
    WRONG = "wrong"
    """The name is that of a user, a super user or an editor, but the password is not."""
    UNKNOWN = "unknown"
    """The ensemble has users, but none of this name. An ACL may still hold the login's hash."""
    UNCHECKED = "unchecked"
    """The ensemble has no users, so any login counts for the ACLs that hold its hash."""


def verdict_on(replica: Replica, credential: bytes, editors: Sequence[str]) -> LoginVerdict:
    """Judge a `user:password` that was verified before. `editors` are `console_editors`."""
    identities = identities_of(replica, b"digest " + credential)
    digests = [each.removeprefix("digest:") for each in editors if each != "*"]
    is_editor = any(algorithms_of(credential, each) for each in digests)
    if is_editor or any(each == SUPER or proven_in(each)[0] for each in identities):
        return LoginVerdict.VERIFIED
    name = proof_of(credential).name
    if replica.machine.knows_name(name) or any(name == e.partition(":")[0] for e in digests):
        return LoginVerdict.WRONG
    return LoginVerdict.UNKNOWN if replica.machine.access.is_used else LoginVerdict.UNCHECKED


class ConsoleVisitor(Viewer):
    """The sender of one request to the console."""

    def require(self, path: bytes, right: int) -> None:
        """Check that the visitor has a grant for a path, unless the access mode is "open".

        A missing grant is counted. In the mode "closed", it also raises NotShownError.
        """
        rights = self.rights
        if self.access.is_open or rights.allow(path, right):
            return
        self.refusals.lacks_grant(self.access, rights, path, right)
        if self.access.is_closed:
            # The server's log suggests a command that adds the grant, except where other users have
            # grants. That would reveal their paths to the visitor, so never suggest it here.
            where = path.decode(errors="replace")
            verb = "write" if right == TO_WRITE else "read"
            if has_failed_login(rights):
                advice = "correct the user name or the password"
            elif rights.grantees:
                advice = "check the path, or ask a super user for that right"
            else:
                advice = "sign in as a user who has one"
            raise NotShownError(
                403, f"{described(rights)} has no grant to {verb} {where}: {advice}"
            )

    def children_toward_grants(self, path: bytes) -> list[bytes]:
        """Return the sorted names of the children of `path` that lead to the visitor's grants.

        The names are derived from the granted paths, so the znodes may not exist.
        """
        names = self._children_toward_grants.get(path, ())
        return sorted(name for name in names if self.may(child_of(path, name), TO_EXIST))

    @cached_property
    def _children_toward_grants(self) -> dict[bytes, set[bytes]]:
        paths = [CONFIG_PATH, *ancestors_of(CONFIG_PATH)]
        for grantee in (*self.rights.grantees, EVERYBODY):
            if grants := self.access.grants.get(grantee):
                paths += grants.ancestors
                paths += [path + end for path in grants.paths for end in (b"", REPORTS)]
        ways: dict[bytes, set[bytes]] = {}
        for path in paths:
            parent, _, name = path.rpartition(ROOT)
            if name:
                ways.setdefault(parent or ROOT, set()).add(name)
        return ways

    @property
    def cache_key(self) -> object:
        """A key for cached scans. Two visitors have equal keys only if they see the same paths."""
        names = tuple(self.rights.grantees)
        return (self.access, self.access.version, names) if self.is_confined else None

    def users(self) -> dict[str, Any]:
        """List the users and grants; raises NotShownError for all but a super user."""
        if not self.rights.is_super:
            raise NotShownError(
                403, "only a super user may list the users and their grants: sign in as one"
            )
        listed = [
            {"name": it.name, "passwords": it.passwords, "reads": it.reads, "writes": it.writes}
            for it in grantees_in(self.access)
        ]
        return {"access": self.access.mode, "users": listed}
