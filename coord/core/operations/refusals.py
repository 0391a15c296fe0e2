"""Counts and logs the requests that a replica rejects for a missing grant or a wrong password."""

from typing import Final

from coord.base.wire.records import Id
from coord.core.operations.grant_advice import GrantAdvice
from coord.core.state.access import EVERYBODY, TO_WRITE, AccessTable, Rights
from coord.core.state.permissions import HOST_SCHEMES, user_name

KINDS_MAX: Final = 1000
"""The most (user, subtree, right) combinations counted separately. Others count only in totals."""
SHOWN_MAX: Final = 200


class Refusals:
    """In-memory counters of access violations, and the log lines not yet written for them."""

    def __init__(self, replica: int) -> None:
        self.replica = replica
        """This replica's id. All replicas check a write, but only its proposer counts a
        violation."""
        self.refused = self.warned = self.unproven_logins = 0
        """The numbers of requests rejected for a missing grant, of requests served without a grant
        in `warn` mode, and of `digest` logins that matched no user."""
        self.warned_of: dict[tuple[str, str, str], int] = {}
        """The `warned` count, broken down by (grantee, subtree, "read" or "write")."""
        self.lines: dict[str, str] = {}
        """Pending log lines. Repeats of a violation share a key, so they produce one line."""
        self._advice = GrantAdvice()

    def lacks_grant(self, access: AccessTable, rights: Rights, path: bytes, right: int) -> None:
        """Count a request, a watch or an ephemeral znode that no grant allows."""
        who = rights.grantees[0] if rights.grantees else EVERYBODY
        subtree = _shown(access.subtree_of(path))
        verb = "write" if right == TO_WRITE else "read"
        kind = who, subtree, verb
        if access.is_closed:
            self.refused += 1
        else:
            self.warned += 1
            if kind in self.warned_of or len(self.warned_of) < KINDS_MAX:
                self.warned_of[kind] = self.warned_of.get(kind, 0) + 1
        key = " ".join((access.mode, *kind))
        if key not in self.lines and len(self.lines) < KINDS_MAX:
            outcome = "refused" if access.is_closed else "closed access would refuse"
            advice = self._advice.advise(access, rights, access.subtree_of(path), verb)
            self.lines[key] = (
                f"{outcome} {described(rights)}: it has no grant to {verb} {_shown(path)}. {advice}"
            )

    def needs_super(self, access: AccessTable, rights: Rights, what: str) -> None:
        """Count a request that only a super user may send while access is closed."""
        self.refused += access.is_closed
        self.warned += not access.is_closed
        outcome = "refused" if access.is_closed else "closed access would refuse"
        self.lines[f"{access.mode} {what}"] = (
            f"{outcome} {described(rights)}: only a super user may {what}. Log in as one"
        )

    def wrong_password(self, name: str, identities: tuple[Id, ...], *, is_refused: bool) -> None:
        """Queue a log line about a wrong password for an existing user."""
        outcome = "is refused" if is_refused else "gets none of that user's grants"
        if len(self.lines) < KINDS_MAX:
            self.lines[f"password {name} {host_in(identities)}"] = (
                f"the client at {host_in(identities)} has sent a wrong password for {name}, and"
                f" {outcome}: correct its password, or make a new one with `coord user passwd`"
            )


def host_in(identities: tuple[Id, ...]) -> str:
    """Return the client's host."""
    return next((each.id or "" for each in identities if each.scheme in HOST_SCHEMES), "")


def described(rights: Rights) -> str:
    """Name a client for the log."""
    at = f" at {host}" if (host := host_in(rights.identities)) else ""
    if rights.grantees:
        return _without_backticks(", ".join(rights.grantees)[:SHOWN_MAX]) + at
    claims = [user_name(each) for each in rights.identities if each.scheme == "digest"]
    if claims:
        name = _without_backticks(repr(claims[0][:SHOWN_MAX]))
        return f"a client{at} whose login {name} matches no user's password"
    return f"a client{at} that has not logged in"


def _shown(path: bytes) -> str:
    text = path[: 4 * SHOWN_MAX].decode(errors="replace")
    return _without_backticks(text if text.isprintable() else ascii(text)[1:-1])


def _without_backticks(text: str) -> str:
    """Escape backticks, so that a client's text cannot pose as a suggested command in the log."""
    return text.replace("`", r"\x60")
