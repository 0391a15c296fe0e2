"""Who may log in by SASL, and how that is proved, as ZooKeeper's clients speak it.

ZooKeeper's protocol does not say which mechanism a client means: one with a ticket of Kerberos
(GSSAPI) shows it at once, one with a password (DIGEST-MD5) says nothing at first.

With a password see `coord.wire.digest_md5`. With a ticket:

    client  the ticket
    server  proves itself, if it is asked to
    client  nothing
    server  how what follows may be protected: not at all; sealed
    client  agrees; sealed

The password does not travel: both ends prove with a hash that they know it. The hash is weak by
now, so whoever hears a login can try passwords against it: over TLS nobody hears it.

Source: RFC 4752.
"""

import hmac
import secrets
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final

from coord.operations.context import Login
from coord.wire.digest_md5 import (
    BY_CLIENT,
    BY_SERVER,
    REALM,
    SERVICE,
    directives,
    proof,
    secrets_of,
)
from coord.wire.errors import AuthFailed

if TYPE_CHECKING:
    import gssapi

NAMES: Final = ("name/host@REALM", "name@REALM", "name/host", "name")
"""How much of a principal of Kerberos ACLs name."""
UNPROTECTED: Final = b"\x01\0\0\0"
"""No layer of protection, and so no size of what it protects."""
SHOWN_MAX: Final = 60
"""So much of a user's name goes into the log."""


class KeytabError(Exception):
    """Tickets cannot be accepted; one sentence that says why."""


class DigestLogin(Login):
    """One client's login with a password."""

    def __init__(self, passwords: Mapping[str, str], nonce: str) -> None:
        """`passwords`: by user. `nonce`: a word that was never used before."""
        self._passwords = passwords
        self._nonce = nonce.encode()
        self._is_asked = False

    def step(self, token: bytes) -> tuple[bytes | None, str | None]:
        """Ask for the proof, then look at it and return ours."""
        if not self._is_asked:
            self._is_asked = True
            form = b'realm="%b",nonce="%b",qop="auth",charset=utf-8,algorithm=md5-sess'
            return form % (REALM, self._nonce), None
        try:
            given = directives(token)
        except ValueError:
            raise AuthFailed("a login by SASL that is not DIGEST-MD5") from None
        expected = {b"realm": REALM, b"nonce": self._nonce, b"digest-uri": SERVICE}
        expected |= {b"nc": b"00000001", b"qop": b"auth"}
        given.setdefault(b"qop", b"auth")
        wrong = [name.decode() for name, value in expected.items() if given.get(name) != value]
        if wrong:
            raise AuthFailed(f"a login by SASL with another {' and '.join(wrong)}")
        name = given.get(b"username", b"").decode(errors="replace")
        password = self._passwords.get(name)
        for secret in [] if password is None else secrets_of(name, password):
            if hmac.compare_digest(proof(secret, given, BY_CLIENT), given.get(b"response", b"")):
                return b"rspauth=" + proof(secret, given, BY_SERVER), name
        raise AuthFailed(f"user {name[:SHOWN_MAX]!r} is unknown, or has another password")


class TicketLogin(Login):
    """One client's login with a ticket of Kerberos."""

    def __init__(self, context: "gssapi.SecurityContext", form: str) -> None:
        """`context`: of who accepts it. `form`: one of `NAMES`."""
        self._context = context
        self._form = form
        self._has_offered = False

    def step(self, token: bytes) -> tuple[bytes | None, str | None]:
        """Look at the ticket, then agree on no protection."""
        import gssapi

        context = self._context
        try:
            if not context.complete:
                answer = context.step(token)
                if answer or not context.complete:
                    return answer, None
            if not self._has_offered:
                self._has_offered = True
                return context.wrap(UNPROTECTED, encrypt=False).message, None
            if context.unwrap(token).message[:1] != UNPROTECTED[:1]:
                raise AuthFailed("a login by SASL that wants to protect what follows: use TLS")
        except gssapi.exceptions.GSSError as error:
            raise AuthFailed(f"a ticket that is refused: {_reason(error)}") from None
        return None, named(str(context.initiator_name), self._form)


def named(principal: str, form: str) -> str:
    """Return what ACLs call a principal of Kerberos."""
    name, _, realm = principal.partition("@")
    name, _, host = name.partition("/")
    shown = f"{name}/{host}" if host and "/host" in form else name
    return f"{shown}@{realm}" if realm and "@REALM" in form else shown


def logins(
    passwords: Mapping[str, str], keytab: Path | None, names: str = NAMES[0]
) -> Callable[[bytes], Login] | None:
    """Return what begins a client's login, by its first token; None where nobody can log in.

    `names`: one of `NAMES`. Raises KeytabError where the file is of no use.
    """
    if not passwords and keytab is None:
        return None
    accept = None if keytab is None else _accepting(keytab)

    def begin(token: bytes) -> Login:
        if token and accept is not None:
            return TicketLogin(accept(), names)
        return DigestLogin(passwords, secrets.token_urlsafe())

    return begin


def _accepting(keytab: Path) -> "Callable[[], gssapi.SecurityContext]":
    """Return what accepts a ticket for any service of a keytab; raises KeytabError."""
    try:
        import gssapi
    except ImportError:
        raise KeytabError(
            f"it needs what is not installed: {sys.executable} -m pip install gssapi"
        ) from None
    # Who replays a ticket cannot seal what comes after it: so none is written down.
    store = {"keytab": str(keytab), "rcache": "none:"}
    try:
        credentials = gssapi.Credentials(usage="accept", store=store)
    except gssapi.exceptions.GSSError as error:
        raise KeytabError(_reason(error)) from None
    return lambda: gssapi.SecurityContext(creds=credentials, usage="accept")


def _reason(error: Exception) -> str:
    """Return the last and most exact of the texts in an error of GSSAPI."""
    return str(error).rpartition("): ")[2]
