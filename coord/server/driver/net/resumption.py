"""Decides whether a client or a peer may resume its session of TLS 1.2.

OpenSSL resumes such a session for two hours without looking at a certificate, and `ssl` cannot turn
that off. It gives only the first certificate of a chain, so the others are taken from the
handshake, which TLS 1.2 does not encrypt. The session's id comes from there too. TLS 1.3 resumes
only by tickets, which are off.
"""

import ssl
from collections import OrderedDict
from collections.abc import Iterator
from contextlib import suppress
from typing import Final
from weakref import WeakKeyDictionary

from coord.server.config.credentials import link_of

HANDSHAKE_RECORD: Final = 22
_CERTIFICATE_MESSAGE: Final = 11
_SESSION_ID_AT: Final = 43
"""In a ServerHello: behind two headers, the version and the random bytes (RFC 5246, 7.4.1.3)."""
_SESSION_S: Final = 2 * 3600
"""How long OpenSSL keeps a session."""
_ROUNDING_S: Final = 2.0
"""OpenSSL compares whole seconds, so it may accept a certificate that has just expired."""

MAX_SESSIONS: Final = 20 * 1024
"""As many as OpenSSL keeps. A forgotten one is refused, and its caller then starts a new one."""


class _Sessions:
    """What is known of the sessions of one context."""

    def __init__(self, context: ssl.SSLContext) -> None:
        self.times_s: OrderedDict[bytes, tuple[float, float]] = OrderedDict()
        """When each session began and when its chain expires, by id, oldest first."""
        self.authority_ends_s: dict[bytes, float] = {}
        """The latest expiry by subject, because a renewed authority may stand beside the old."""
        for certificate in context.get_ca_certs(binary_form=True):
            with suppress(ValueError, LookupError):
                link = link_of(certificate)
                known_s = self.authority_ends_s.get(link.subject, 0.0)
                self.authority_ends_s[link.subject] = max(known_s, link.end_s)


_sessions: WeakKeyDictionary[ssl.SSLContext, _Sessions] = WeakKeyDictionary()


def session_id_in(hello: bytes) -> bytes:
    """Return the id that a listener's first record gives the session, whether new or resumed."""
    start = _SESSION_ID_AT + 1
    return hello[start : start + int.from_bytes(hello[_SESSION_ID_AT:start])]


def may_go_on(
    tls: ssl.SSLObject, session_id: bytes, messages: bytes, began_s: float, now_s: float
) -> bool:
    """Judge a handshake that a listener has finished, and remember a full one for later.

    messages: the content of the caller's handshake records.
    """
    if tls.version() != "TLSv1.2" or not (certificate := tls.getpeercert(binary_form=True)):
        return True
    if not session_id:
        return not tls.session_reused
    if (known := _sessions.get(tls.context)) is None:
        known = _sessions[tls.context] = _Sessions(tls.context)
    times_s = known.times_s
    if tls.session_reused:
        return session_id in times_s and now_s < times_s[session_id][1]
    stale_s = now_s - _SESSION_S - _ROUNDING_S
    while times_s and (len(times_s) >= MAX_SESSIONS or next(iter(times_s.values()))[0] < stale_s):
        times_s.popitem(last=False)
    end_s = _end_of_chain([certificate, *_shown(messages)], known.authority_ends_s, began_s)
    times_s[session_id] = now_s, end_s
    return True


def _end_of_chain(shown: list[bytes], authorities: dict[bytes, float], began_s: float) -> float:
    """Return when the first certificate expires on which a handshake may have relied."""
    try:
        chain = [link_of(each) for each in shown]
    except ValueError, LookupError:  # OpenSSL also reads some encodings that are not DER
        return 0.0
    trusted_s = [authorities[each.issuer] for each in chain if each.issuer in authorities]
    ends_s = [*(each.end_s for each in chain), *(trusted_s or authorities.values())]
    # One that had expired before the handshake was superfluous.
    return min((each for each in ends_s if each > began_s - _ROUNDING_S), default=0.0)


def _shown(messages: bytes) -> Iterator[bytes]:
    """Yield the certificates in a caller's messages. Source: RFC 5246, 7.4 and 7.4.2."""
    while messages and messages[0] != _CERTIFICATE_MESSAGE:
        messages = _split(messages[1:])[1]
    listed = _split(_split(messages[1:])[0])[0]
    while listed:
        certificate, listed = _split(listed)
        yield certificate


def _split(data: bytes) -> tuple[bytes, bytes]:
    """Return the content that follows a length of three bytes, and the rest."""
    end = 3 + int.from_bytes(data[:3])
    return data[3:end], data[end:]
