"""Why servers have refused something. A reply has only a code, so the client works it out."""

import re
import unicodedata
from collections.abc import Callable
from typing import Final

from coord.wire.errors import (
    AuthFailed,
    BadArguments,
    InvalidAcl,
    NoNode,
    Unimplemented,
    ZooKeeperError,
    error_for,
)
from coord.wire.requests import CreateRequest, CreateTtlRequest

_FORBIDDEN: Final = {
    r"[\0-\x1f\x7f-\x9f]": "is a control character",
    r"[\ud800-\udfff]": "is a surrogate, as Python has for bytes that are no UTF-8",
    r"[\ue000-\uf8ff]": "is for private use",
    r"[\ufff0-\uffff]": "is one of Unicode's specials",
    r"[\U00010000-\U0010ffff]": "is beyond U+FFFF, as most emoji are",
}
"""The characters that ZooKeeper allows in no path, and coord neither."""
_SCHEMES: Final = ("digest", "ip", "sasl", "x509")
"""Those of every server. A ZooKeeper may have plugins for more."""


def refusal(code: int, request: object, own: Callable[[str], str]) -> ZooKeeperError:
    """Return the error of a request; one that it met for want of the chroot itself says so.

    own: makes of a path at the servers the one that the user knows.
    """
    full = getattr(request, "path", None)
    if full is None:
        return error_for(code)
    path = own(full)
    error = error_for(code, path)
    if code in (BadArguments.code, NoNode.code):
        error.reason = fault_of_path(full)
    makes = isinstance(request, CreateRequest | CreateTtlRequest)
    needed = (path.rpartition("/")[0] or "/") if makes else path
    if code == NoNode.code and needed == "/" and path != full:
        chroot = full if path == "/" else full.removesuffix(path)
        error.add_note(f"the chroot {chroot} is not there; create -p makes it (makepath=True)")
    if code == Unimplemented.code and isinstance(request, CreateTtlRequest):
        error.add_note("the servers permit no time to live; those of coord do with `ttl = true`")
    if code == InvalidAcl.code:
        error.add_note('it names nobody, or the id "auth" without an identity: see add_auth')
    return error


def fault_of_path(path: str) -> str:
    """Say why no znode can have a path, apart from its slashes; "" where one can."""
    for forbidden, why in _FORBIDDEN.items():
        if found := re.search(forbidden, path):
            name = f"U+{ord(found[0]):04X} {unicodedata.name(found[0], '')}".rstrip()
            way = "escape the name, as with urllib.parse.quote"
            return f"a path cannot have {found[0]!r} ({name}), which {why}: {way}"
    for name in path.split("/"):
        if name in (".", ".."):
            return f"a path cannot have the name {name!r}: write it in full, from the root"
    return ""


def refused_identity(scheme: str) -> AuthFailed:
    """Return the error for an identity that a server has refused.

    An unknown scheme is not shown: without a scheme before it, it is a part of the secret.
    """
    error = AuthFailed("the server refuses a credential of this client")
    error.reason = (
        f"its {scheme} identity is not accepted"
        if scheme in _SCHEMES
        else "an identity in COORD_AUTH, auth or add_auth has an unknown scheme. For a password the"
        ' scheme is "digest", as in COORD_AUTH=digest:USER:PASSWORD'
    )
    return error
