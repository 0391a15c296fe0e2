"""The context that error messages need: the client's chroot and logins, and the access mode.

A missing grant and an ACL both give the same NoAuth code. So a connection reads the server's
abilities before it delivers a NoAuth (see `_connection.pipeline`). The error mentions grants only
if the ensemble enforces them, with `access=closed`.
"""

from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, Final

from coord.base.text.env_file import advice
from coord.base.wire.connection import Reply
from coord.base.wire.errors import NoAuth
from coord.base.wire.numbers import ACCESS
from coord.base.wire.requests import (
    CreateRequest,
    CreateTtlRequest,
    DeleteRequest,
    SetAclRequest,
    SetDataRequest,
)
from coord.base.wire.reservations import ChangeReservationRequest, ReserveRequest

_CREATES: Final = (CreateRequest, CreateTtlRequest)
_RESERVES: Final = (ReserveRequest, ChangeReservationRequest)
_WRITES: Final = (*_CREATES, *_RESERVES, DeleteRequest, SetAclRequest, SetDataRequest)
RECIPES_KEPT: Final = 256


class ErrorContext:
    """Builds a client's NoAuth errors. Calling it strips the chroot from a server path."""

    def __init__(
        self, own: Callable[[str], str], logins: Sequence[Any], *, has_certificate: bool
    ) -> None:
        """Keep a reference to `logins`, the client's list of `Auth`, which `add_auth` extends."""
        self._own = own
        self._logins = logins
        self._has_certificate = has_certificate
        self.is_closed = False
        """Whether the ensemble enforced grants (`access=closed`) at the last NoAuth."""
        self.recipes: deque[str] = deque(maxlen=RECIPES_KEPT)
        """The paths of recently used recipes, such as locks. A NoAuth there is reported as a
        missing right to write, even if the rejected request was a read."""

    def __call__(self, full: str) -> str:
        return self._own(full)

    def learn(self, abilities: Reply) -> bool:
        """Record from the server's abilities whether it enforces grants.

        Returns whether to ask again at the next NoAuth, because enforcement may be turned on later.
        """
        self.is_closed = f"{ACCESS}closed".encode() in abilities.body
        return not (self.is_closed or abilities.error)

    def refusal(self, full: str, request: object = None) -> NoAuth:
        """Return the NoAuth error for a request at a server path. No `request` means a read.

        The message suggests no grant command, because that grant might expose another user's data.
        """
        names = [name for each in self._logins if (name := name_in(each.scheme, each.credential))]
        error = NoAuth(self._own(full))
        error.lacks_login = not (names or self._has_certificate)
        if not self.is_closed:
            return error
        error.lacks_grant = True
        if names:
            who = " and ".join(dict.fromkeys(names))
            way = "Check the path and that the user exists, or ask a super user for that right"
        elif self._has_certificate:
            who = "the client with this certificate"
            way = "Check the path, or ask a super user for that right"
        else:
            who = "a client that has not logged in"
            way = advice(
                "Log in with COORD_AUTH=digest:USER:PASSWORD",
                with_file="Name a file with a login in COORD_ENV_FILE",
            )
        right = self._missing_right(full, request)
        error.reason = f"{who} may not {right}: it lacks a grant, or an ACL forbids it. {way}"
        return error

    def _missing_right(self, full: str, request: object) -> str:
        """Return the right that the caller's work needs, as "write /shop/lock"."""
        recipes = [
            top for top in [*self.recipes] if f"{full}/".startswith((f"{top}/", f"{top}-__lock__/"))
        ]
        if recipes:
            return f"write {max(recipes)}"
        verb = "write" if isinstance(request, _WRITES) else "read"
        return f"{verb} {full or '/'}"


def name_in(scheme: str, credential: bytes) -> str:
    """Return a login's user name as grants spell it; "" if the credential shows no name."""
    name, colon, _password = credential.partition(b":")
    if not (name and colon and scheme in ("digest", "sasl")):
        return ""
    return f"{scheme}:".removeprefix("digest:") + name.decode(errors="replace")
