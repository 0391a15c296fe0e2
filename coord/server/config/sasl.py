"""The server's side of SASL logins, as ZooKeeper's clients perform them.

The protocol does not name the mechanism. A client with a Kerberos ticket (GSSAPI) sends it in its
first token. A client with a password (DIGEST-MD5) sends an empty first token.

With a password (`coord.base.wire.digest_md5`), both sides prove by a hash that they know it. The
hash is weak, so without TLS an eavesdropper can guess passwords against it. With a ticket (RFC
4752):

    client  sends the ticket
    server  proves its identity, if asked to
    client  sends an empty token
    server  offers no security layer, in a wrapped message
    client  agrees, in a wrapped message
"""

import hmac
import secrets
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

lazy import gssapi

from coord.base.host.installer import install_command
from coord.base.wire.digest_md5 import (
    BY_CLIENT,
    BY_SERVER,
    REALM,
    SERVICE,
    directives,
    proof,
    secrets_of,
)
from coord.base.wire.errors import AuthFailed
from coord.core.operations.login import Login

NAMES: Final = ("name/host@REALM", "name@REALM", "name/host", "name")
"""The forms in which ACLs can name a Kerberos principal."""
UNPROTECTED: Final = b"\x01\0\0\0"
"""The message that offers no security layer (no signing or encryption), with a buffer size of 0."""
SHOWN_MAX: Final = 60


class KeytabError(Exception):
    """The keytab is unusable."""


class DigestLogin(Login):
    """One client's login with a password."""

    def __init__(self, passwords: Mapping[str, str], nonce: str) -> None:
        """`passwords` maps users to their passwords. `nonce` must be new."""
        self._passwords = passwords
        self._nonce = nonce.encode()
        self._is_asked = False

    def step(self, token: bytes) -> tuple[bytes | None, str | None]:
        """Send the challenge. In the second step, check the client's proof and return ours."""
        if not self._is_asked:
            self._is_asked = True
            form = b'realm="%b",nonce="%b",qop="auth",charset=utf-8,algorithm=md5-sess'
            return form % (REALM, self._nonce), None
        try:
            given = directives(token)
        except ValueError:
            raise AuthFailed(
                "the client's SASL login is not DIGEST-MD5; configure the client for that mechanism"
            ) from None
        expected = {b"realm": REALM, b"nonce": self._nonce, b"digest-uri": SERVICE}
        expected |= {b"nc": b"00000001", b"qop": b"auth"}
        given.setdefault(b"qop", b"auth")
        wrong = [name.decode() for name, value in expected.items() if given.get(name) != value]
        if wrong:
            raise AuthFailed(
                f"the client's SASL login has a wrong {' and '.join(wrong)}; check the client's"
                " DIGEST-MD5 settings"
            )
        name = given.get(b"username", b"").decode(errors="replace")
        password = self._passwords.get(name)
        for secret in [] if password is None else secrets_of(name, password):
            if hmac.compare_digest(proof(secret, given, BY_CLIENT), given.get(b"response", b"")):
                return b"rspauth=" + proof(secret, given, BY_SERVER), name
        raise AuthFailed(
            f"the SASL user {name[:SHOWN_MAX]!r} is unknown, or the password is wrong; check"
            " sasl_users"
        )


class TicketLogin(Login):
    """One client's login with a Kerberos ticket."""

    def __init__(self, context: gssapi.SecurityContext, form: str) -> None:
        self._context = context
        self._form = form
        self._has_offered = False

    def step(self, token: bytes) -> tuple[bytes | None, str | None]:
        """Accept the ticket, then agree on no security layer."""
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
                raise AuthFailed(
                    "the client asks SASL to sign or encrypt the connection, which coord does not"
                    " offer; set the client's qop to auth, and use TLS"
                )
        except gssapi.exceptions.GSSError as error:
            raise AuthFailed(
                f"the client's Kerberos ticket is refused: {_reason(error)}; check sasl_keytab and"
                " the client's principal"
            ) from None
        return None, named(str(context.initiator_name), self._form)


def named(principal: str, form: str) -> str:
    """Return a Kerberos principal in the form that ACLs use."""
    name, _, realm = principal.partition("@")
    name, _, host = name.partition("/")
    shown = f"{name}/{host}" if host and "/host" in form else name
    return f"{shown}@{realm}" if realm and "@REALM" in form else shown


def logins(
    passwords: Mapping[str, str], keytab: Path | None, names: str = NAMES[0]
) -> Callable[[bytes], Login] | None:
    """Return a function that begins a login from its first token; None if nobody can log in.

    `names` is one of `NAMES`. Raises KeytabError.
    """
    if not passwords and keytab is None:
        return None
    accept = None if keytab is None else _accepting(keytab)

    def begin(token: bytes) -> Login:
        if token and accept is not None:
            return TicketLogin(accept(), names)
        return DigestLogin(passwords, secrets.token_urlsafe())

    return begin


def _accepting(keytab: Path) -> Callable[[], gssapi.SecurityContext]:
    try:
        import gssapi
    except ImportError:
        raise KeytabError(
            f"Kerberos needs the package gssapi: run {install_command('gssapi')}"
        ) from None
    # No replay cache is needed: an eavesdropper has the ticket, but no key to wrap its reply.
    store = {"keytab": str(keytab), "rcache": "none:"}
    try:
        credentials = gssapi.Credentials(usage="accept", store=store)
    except gssapi.exceptions.GSSError as error:
        raise KeytabError(_reason(error)) from None
    return lambda: gssapi.SecurityContext(creds=credentials, usage="accept")


def _reason(error: Exception) -> str:
    return str(error).rpartition("): ")[2]
