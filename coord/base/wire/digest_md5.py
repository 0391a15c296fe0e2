"""DIGEST-MD5, by which client and server prove to each other that they know a password.

    client  nothing
    server  realm="zk-sasl-md5",nonce="…",qop="auth",charset=utf-8,algorithm=md5-sess
    client  username="bob",realm=…,nonce=…,nc=00000001,cnonce="…",digest-uri=…,response=…,qop=auth
    server  rspauth=…

Source: RFC 2831; org/apache/zookeeper/util/SecurityUtils.java for realm and digest-uri.
"""

import re
from collections.abc import Mapping
from hashlib import md5
from typing import Final

from coord.base.lazy import lazy_pattern

REALM: Final = b"zk-sasl-md5"
SERVICE: Final = b"zookeeper/" + REALM
BY_CLIENT: Final = b"AUTHENTICATE:"
"""This prefix and the next make the client's proof differ from the server's."""
BY_SERVER: Final = b":"
_DIRECTIVE: Final = lazy_pattern(rb'\s*([\w-]+)\s*=\s*(?:"((?:\\.|[^"\\])*)"|([^",\s]*))\s*(?:,|$)')


def directives(token: bytes) -> dict[bytes, bytes]:
    """Parse `name=value, …`; raises ValueError."""
    found: dict[bytes, bytes] = {}
    at = 0
    while at < len(token):
        directive = _DIRECTIVE.match(token, at)
        if directive is None:
            raise ValueError(
                "the SASL token is not a DIGEST-MD5 list of name=value pairs: configure both sides"
                " for the mechanism DIGEST-MD5"
            )
        name, quoted, plain = directive.groups()
        found[name] = plain if quoted is None else re.sub(rb"\\(.)", rb"\1", quoted)
        at = directive.end()
    return found


def answer(user: str, password: str, challenge: bytes, cnonce: bytes) -> tuple[bytes, bytes]:
    """Return the client's response, and the answer that it expects from the server.

    `cnonce` must be new each time. Raises ValueError for an invalid challenge.
    """
    asked = directives(challenge)
    if asked.get(b"realm") != REALM or not asked.get(b"nonce"):
        raise ValueError(
            "the server's SASL challenge lacks the nonce or ZooKeeper's DIGEST-MD5 realm, so the"
            " server does not offer that login: use the scheme 'digest'"
        )
    given = {
        b"username": user.encode(),
        b"realm": REALM,
        b"nonce": asked[b"nonce"],
        b"cnonce": cnonce,
        b"digest-uri": SERVICE,
    }
    plain = {b"nc": b"00000001", b"qop": b"auth"}
    secret = secrets_of(user, password)[0]
    plain[b"response"] = proof(secret, given | plain, BY_CLIENT)
    quoted = [b'%b="%b"' % (k, re.sub(rb'(["\\])', rb"\\\1", v)) for k, v in given.items()]
    shown = [b"%b=%b" % each for each in plain.items()]
    return b",".join([*quoted, *shown]), b"rspauth=" + proof(secret, given | plain, BY_SERVER)


def secrets_of(name: str, password: str) -> list[bytes]:
    """Return the hash of name and password, for each encoding that a client may use."""
    text = f"{name}:{REALM.decode()}:{password}"
    made = [md5(text.encode(), usedforsecurity=False).digest()]
    if not text.isascii():  # Java's clients use Latin-1 if it has all the characters
        made.append(md5(text.encode("latin-1", "replace"), usedforsecurity=False).digest())
    return made


def proof(secret: bytes, given: Mapping[bytes, bytes], who: bytes) -> bytes:
    """Return the proof of knowing the secret. `who` is BY_CLIENT or BY_SERVER."""
    session = [secret, given[b"nonce"], given.get(b"cnonce", b"")]
    if b"authzid" in given:
        session.append(given[b"authzid"])
    parts = [
        _hexadecimal(b":".join(session)),
        *(given.get(name, b"") for name in (b"nonce", b"nc", b"cnonce", b"qop")),
        _hexadecimal(who + given[b"digest-uri"]),
    ]
    return _hexadecimal(b":".join(parts))


def _hexadecimal(data: bytes) -> bytes:
    return md5(data, usedforsecurity=False).hexdigest().encode()
