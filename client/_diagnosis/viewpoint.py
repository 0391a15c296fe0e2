"""What an error needs to know of its client: the chroot, the logins, and whether grants count.

A NoAuth has only its code, which ACLs give too. So a connection asks for the server's abilities
before it passes one on (see `_network.pipeline`), and only closed access makes it speak of grants.
"""

from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, Final

from coord.wire.connection import Reply
from coord.wire.errors import NoAuth
from coord.wire.numbers import ACCESS
from coord.wire.requests import (
    CreateRequest,
    CreateTtlRequest,
    DeleteRequest,
    SetAclRequest,
    SetDataRequest,
)
from coord.wire.reservations import ChangeReservationRequest, ReserveRequest

_CREATES: Final = (CreateRequest, CreateTtlRequest)
_RESERVES: Final = (ReserveRequest, ChangeReservationRequest)
_WRITES: Final = (*_CREATES, *_RESERVES, DeleteRequest, SetAclRequest, SetDataRequest)
RECIPES_KEPT: Final = 256


class Viewpoint:
    """Called with a server's path, it returns the path without the chroot."""

    def __init__(
        self, own: Callable[[str], str], logins: Sequence[Any], *, has_certificate: bool
    ) -> None:
        """logins: the client's own list of `Auth`, which may grow."""
        self._own, self._logins, self._has_certificate = own, logins, has_certificate
        self.is_closed = False
        """Whether access was closed when a server last refused a request."""
        self.recipes: deque[str] = deque(maxlen=RECIPES_KEPT)
        """The paths of the newest recipes. A recipe needs to write, even if it reads first."""

    def __call__(self, full: str) -> str:
        return self._own(full)

    def learn(self, abilities: Reply) -> bool:
        """Take the reply to a read of the abilities; return whether access may yet be closed."""
        self.is_closed = f"{ACCESS}closed".encode() in abilities.body
        return not (self.is_closed or abilities.error)

    def refusal(self, full: str, request: object = None) -> NoAuth:
        """Return the error of a request for a server's path; by default of a read.

        It names no command, because a client cannot know whose subtree a grant would open.
        """
        names = [name for each in self._logins if (name := name_in(each.scheme, each.credential))]
        error = NoAuth(self._own(full))
        error.lacks_login = not (names or self._has_certificate)
        if not self.is_closed:
            return error
        if names:
            who = " and ".join(dict.fromkeys(names))
            advice = "Check the path and that the user exists, or ask a super user for that right"
        elif self._has_certificate:
            who = "the client with this certificate"
            advice = "Check the path, or ask a super user for that right"
        else:
            who = "a client that has not logged in"
            advice = "Log in with COORD_AUTH=digest:USER:PASSWORD"
        right = self._missing_right(full, request)
        error.reason = f"{who} may not {right}: it lacks a grant, or an ACL forbids it. {advice}"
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
    """Return a login's name as grants have it; "" if it has none, and may be all secret."""
    name, colon, _password = credential.partition(b":")
    if not (name and colon and scheme in ("digest", "sasl")):
        return ""
    return f"{scheme}:".removeprefix("digest:") + name.decode(errors="replace")
