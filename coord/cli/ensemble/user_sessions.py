"""What `coord user` prints about the sessions that use a password."""

from collections.abc import Iterator, Sequence
from typing import Any, Final

from coord.base.wire.requests import GranteeTold, LoginUse
from coord.core.state.access import EVERYBODY

NOT_COUNTED: Final = "this server's release cannot count them, so upgrade it to see their number"

Uses = Sequence[LoginUse] | None
"""A user's session count per password, oldest first. None if the server is too old to count."""


def use_as_json(grantee: GranteeTold, uses: Uses) -> list[dict[str, Any]] | None:
    """Describe the use of each password, the oldest first."""
    if uses is None:
        return None
    return [
        {"newest": place == len(uses), "sessions": use.sessions, "addresses": use.addresses}
        for place, use in enumerate(uses[: grantee.passwords], 1)
    ]


def use_lines(grantee: GranteeTold, uses: Uses) -> Iterator[str]:
    """Yield each password's session count as a line.

    A user's only password is omitted if unused.
    """
    if not (uses and grantee.passwords):
        return
    *old, newest = uses
    for place, use in enumerate(old, 1):
        yield f"  old password {place}: {_sessions([use])}"
    if old or newest.sessions:
        yield f"  {'newest password' if old else 'password'}: {_sessions([newest])}"


def ended_by_dropping(uses: Uses) -> str:
    """Name the sessions that end when a user's old passwords are dropped."""
    if uses is None:
        return f"all sessions that use them; {NOT_COUNTED}"
    return _sessions(uses[:-1])


def ended_by_removing(grantee: GranteeTold, uses: Uses, *, is_closed: bool) -> str:
    """Name the sessions that end when a grantee is removed."""
    if grantee.passwords:
        return f"all its sessions; {NOT_COUNTED}" if uses is None else _sessions(uses)
    # A grantee without a password (x509, SASL, `anyone`) stays logged in. It only loses its grants.
    if not is_closed:
        return _sessions([])
    needy = "the sessions whose ephemeral znodes or watches need its grants"
    if uses is None or grantee.name == EVERYBODY:
        return needy
    return f"{needy}: at most {_sessions(uses)}"


def _sessions(uses: Sequence[LoginUse]) -> str:
    count = sum(use.sessions for use in uses)
    counted = "1 session" if count == 1 else f"{count} sessions"
    addresses = [address for use in uses for address in use.addresses]
    if not addresses:
        return counted
    more = f" and {count - len(addresses)} more" if count > len(addresses) else ""
    return f"{counted}, from {', '.join(addresses)}{more}"
