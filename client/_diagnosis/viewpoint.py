"""What an error needs to know of its client: the chroot, the logins, and whether grants count.

A NoAuth has only its code, which ACLs give too. So a connection asks for the server's abilities
before it passes one on (see `_network.pipeline`), and only closed access makes it speak of grants.
"""

import shlex
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, Final

from coord.wire.connection import Reply
from coord.wire.errors import NoAuth
from coord.wire.numbers import ACCESS, CreateFlag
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
_REPORTS: Final = ".coord-readers"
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
        """The paths of the newest recipes. A grant on one of their znodes would not do."""

    def __call__(self, full: str) -> str:
        return self._own(full)

    def learn(self, abilities: Reply) -> bool:
        """Take the reply to a read of the abilities; return whether access may yet be closed."""
        self.is_closed = f"{ACCESS}closed".encode() in abilities.body
        return not (self.is_closed or abilities.error)

    def refusal(self, full: str, request: object = None) -> NoAuth:
        """Return the error of a request for a server's path; by default of a read."""
        error = NoAuth(self._own(full))
        if not self.is_closed:
            return error
        names = [name for each in self._logins if (name := name_in(each.scheme, each.credential))]
        verb = "write" if isinstance(request, _WRITES) else "read"
        if names:
            who, grantee = " and ".join(dict.fromkeys(names)), names[0]
            way = "Have" if ":" in grantee else f"Check that {grantee} is still a user, and have"
        elif self._has_certificate:
            who, grantee, way = "the client with this certificate", "x509:SUBJECT", "Have"
        else:
            who, grantee = "a client that has not logged in", "anyone"
            way = "Log in with COORD_AUTH=digest:USER:PASSWORD, or have"
        root = max((top for top in [*self.recipes] if full.startswith(f"{top}/")), default="")
        options = (f"--{verb}", root) if root else _grant(verb, full, request)
        command = shlex.join(["coord", "user", "grant", grantee, *options])
        error.reason = (
            f"{who} may not {verb} {full}: it lacks a grant, or an ACL forbids it. {way} the super"
            f" user run `{command}`"
        )
        return error


def name_in(scheme: str, credential: bytes) -> str:
    """Return a login's name as grants have it; "" if it has none, and may be all secret."""
    name, colon, _password = credential.partition(b":")
    if not (name and colon and scheme in ("digest", "sasl")):
        return ""
    return f"{scheme}:".removeprefix("digest:") + name.decode(errors="replace")


def _grant(verb: str, full: str, request: object) -> tuple[str, str]:
    """Return the options of the grant. It creates its path, which must not take a znode's place."""
    configuration, is_report, _ = f"{full}/".partition(f"{_REPORTS}/")
    if is_report and not configuration.endswith("/"):
        return "--read", configuration
    if isinstance(request, _CREATES):
        is_folder = request.flags in (CreateFlag.PERSISTENT, CreateFlag.CONTAINER)
        parent = full.rpartition("/")[0]
        if not is_folder or (request.data and parent):
            return "--write", parent or "/"
    return f"--{verb}", full or "/"
