"""Counts what one replica's clients are refused for want of a grant or the right password."""

from typing import Final

from coord.operations.grant_advice import GrantAdvice
from coord.state.access import EVERYBODY, TO_WRITE, AccessTable, Rights
from coord.state.permissions import HOST_SCHEMES, user_name
from coord.wire.records import Id

KINDS_MAX: Final = 1000
"""Combinations of user, subtree and right that are told apart. Further ones count in the totals."""
SHOWN_MAX: Final = 200


class Refusals:
    """The counts since the state machine was made, and the lines that wait for the log."""

    def __init__(self, replica: int) -> None:
        self.replica = replica
        """Every replica judges a write, and only its origin counts it."""
        self.refused = self.warned = self.unproven_logins = 0
        """Requests without their grant while access was closed, and while it was `warn`; logins
        by `digest` that match no user."""
        self.warned_of: dict[tuple[str, str, str], int] = {}
        """`warned` by grantee, subtree, and "read" or "write"."""
        self.lines: dict[str, str] = {}
        """Each under a key that repetitions share."""
        self._advice = GrantAdvice()

    def lacks_grant(self, access: AccessTable, rights: Rights, path: bytes, right: int) -> None:
        """Count a request, a watch or an ephemeral znode that no grant allows."""
        who = rights.grantees[0] if rights.grantees else EVERYBODY
        subtree, verb = _shown(access.subtree_of(path)), "write" if right == TO_WRITE else "read"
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
        """Log a login of a known name with another password."""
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
    """Keep a client's text from looking like a command that the log advises."""
    return text.replace("`", r"\x60")
