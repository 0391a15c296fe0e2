"""Decides whether a client or a peer may resume its session of TLS 1.2.

OpenSSL resumes such a session for two hours without looking at a certificate, and `ssl` cannot turn
that off. It gives only the first certificate of a chain, so the others are taken from the
handshake, which TLS 1.2 does not encrypt. TLS 1.3 resumes only by tickets, which are off.
"""

import ssl
from collections.abc import Iterator
from typing import Final
from weakref import WeakKeyDictionary

from coord.config.credentials import link_of

HANDSHAKE_RECORD: Final = 22
_CERTIFICATE_MESSAGE: Final = 11
_ROUNDING_S: Final = 2.0
"""OpenSSL compares whole seconds, so it may accept a certificate that has just expired."""

_ends_s: "WeakKeyDictionary[ssl.SSLContext, dict[bytes, float]]" = WeakKeyDictionary()
"""When the chain of each accepted certificate expires. Sessions, too, end with their context."""


def may_go_on(tls: ssl.SSLObject, messages: bytes, began_s: float, now_s: float) -> bool:
    """Judge a handshake that a listener has finished, and remember a full one for later.

    messages: the content of the caller's handshake records.
    """
    if tls.version() != "TLSv1.2" or not (certificate := tls.getpeercert(binary_form=True)):
        return True
    ends_s = _ends_s.setdefault(tls.context, {})
    if tls.session_reused:
        return now_s < ends_s.get(certificate, 0.0)
    ends_s.pop(certificate, None)
    while ends_s and ends_s[oldest := next(iter(ends_s))] <= now_s:
        del ends_s[oldest]
    ends_s[certificate] = _end_of_chain([certificate, *_shown(messages)], tls.context, began_s)
    return True


def _end_of_chain(shown: list[bytes], context: ssl.SSLContext, began_s: float) -> float:
    """Return when the first certificate expires on which a handshake may have relied."""
    try:
        chain = [link_of(each) for each in shown]
        authorities = [link_of(each) for each in context.get_ca_certs(binary_form=True)]
    except (ValueError, LookupError):  # OpenSSL also reads some encodings that are not DER
        return 0.0
    issuers = {each.issuer for each in chain}
    chain += [each for each in authorities if each.subject in issuers] or authorities
    # One that had expired before the handshake was superfluous.
    return min((each.end_s for each in chain if each.end_s > began_s - _ROUNDING_S), default=0.0)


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
