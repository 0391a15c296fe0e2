"""Builds a replica's TLS contexts, and checks its certificates.

1. TLS 1.2 or later, without tickets or renegotiation. A new connection with an expired certificate
   is refused; for a resumed session of TLS 1.2, `coord.server.driver.net.resumption` sees to that.
2. A replica trusts a peer only if the certificate authority signed the peer's certificate, and the
   subjectAltName names the peer's configured host. The common name counts only on request:
   otherwise a client's certificate that is named after its host would become a replica's.
3. Changed files are read again before the next handshake. If they are unusable, the previous ones
   stay in use and the read is retried. `coord.server.driver.reporting` checks the files too and
   warns at once, because the next handshake may come only when the replica has lost its links to
   its peers.
4. At its start a replica does a handshake with itself, and refuses a certificate that others would
   refuse. If the certificate is not valid yet, the replica waits: NTP may not have set the clock.
5. A replica warns long before a certificate expires. Open links survive the expiry and hide it, and
   the replicas' certificates often expire on the same day.
6. A replica without TLS to peers may start with a *foreign* certificate, which its own authorities
   refuse. Only the dates of that certificate and its renewals are checked. Health checks then show
   the certificate of `coord.server.config.health_certificate`.
7. No message advises trusting an issuer: it may sign strangers too.
"""

import contextlib
import ipaddress
import re
import ssl
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path
from shlex import quote
from typing import Any, Final

import attrs

from coord.base.frozen import frozen
from coord.base.host.pem import (
    authorities_in,
    expiry_warning,
    ignored_blocks,
    is_tidy,
    load_all,
    load_identity,
    load_identity_text,
    pem_faults,
    reason_of,
)
from coord.base.wire.address import Address
from coord.server.config.health_certificate import health_identity

CLIENT_AUTH = {
    "none": ssl.CERT_NONE,
    "want": ssl.CERT_OPTIONAL,
    "need": ssl.CERT_REQUIRED,
}
"""Whether clients must show a certificate, in the words of ZooKeeper's ssl.clientAuth."""
_TO_TRUST: Final = (
    "Replicas must trust each other's certificates. If an authority in tls_authority signed this"
    " one through intermediate certificates, append those to this file. Otherwise do not trust its"
    " issuer, which would admit everybody else whom it signs. Add only each replica's own"
    " certificate to tls_authority on every replica, {}. Its holder can then connect as a client"
    " too. At each renewal, add the new certificate everywhere before you install it"
)
_BY_COMMAND: Final = "as with `(echo; openssl x509 -in {0}) >> {1}`"
_BY_HAND: Final = (
    "with BEGIN and END on lines of their own, without indentation. Copy the first certificate of"
    " {0} with an editor: that file's layout is unusual, so openssl may take the issuer's instead"
)
_TO_SERVE_BOTH: Final = (
    "replicas show it as servers and as clients; if it has an extendedKeyUsage, that needs both"
    " serverAuth and clientAuth"
)
# OpenSSL's codes for a failed verification. Source: X509_V_ERR_* in x509_vfy.h.
_NOT_YET_VALID: Final = 9
_WRONG_PURPOSE: Final = 26
_UNKNOWN_ISSUER: Final = (2, 7, 18, 19, 20, 21)


@frozen
class CredentialFiles:
    """The PEM files of one replica."""

    certificate: Path
    """The replica's certificate, followed by any intermediate ones."""
    key: Path
    authority: Path | None
    """The authorities that sign replicas and clients; None: nobody is asked for a certificate."""
    client_auth: str
    common_name: bool = False
    """Whether a peer's common name counts if its subjectAltName names no host."""
    is_foreign: bool = False
    """Whether `authority` need not accept `certificate` (rule 6)."""

    @property
    def paths(self) -> tuple[Path | None, ...]:
        """The three files."""
        return (self.certificate, self.key, self.authority)


@frozen
class Contexts:
    """One TLS context for each kind of connection."""

    client_listener: ssl.SSLContext
    peer_listener: ssl.SSLContext
    peer_dialer: ssl.SSLContext
    shown: Mapping[str, Any] = attrs.field(factory=dict)
    """The replica's certificate, as `getpeercert` returns it to the others."""


class CredentialError(ValueError):
    """The files are unusable. Each fault is one sentence that begins with its key."""

    def __init__(self, faults: list[str], verify_code: int = 0) -> None:
        super().__init__("; ".join(faults))
        self.faults = faults
        self.is_early = verify_code == _NOT_YET_VALID
        """Whether the only fault is that the certificate is not valid yet."""
        self.is_distrusted = verify_code in (*_UNKNOWN_ISSUER, _WRONG_PURPOSE)
        """Whether the certificate is refused for its issuer or its purpose."""


def contexts(files: CredentialFiles) -> Contexts:
    """Read the files; raises CredentialError with all their faults."""
    try:
        made = Contexts(
            _context(ssl.PROTOCOL_TLS_SERVER, files, CLIENT_AUTH[files.client_auth]),
            _context(ssl.PROTOCOL_TLS_SERVER, files, ssl.CERT_REQUIRED),
            _context(ssl.PROTOCOL_TLS_CLIENT, files, ssl.CERT_REQUIRED),
        )
        if files.is_foreign and files.client_auth == "need":
            made.client_listener.load_verify_locations(cadata=health_identity(files.key).decode())
        return attrs.evolve(made, shown=_self_handshake(files, made))
    except (OSError, ValueError) as error:  # files may change while they are read
        faults = pem_faults(files.certificate, files.key, files.authority)
        if told := [f"tls_{name} = {path}: {fault}" for name, path, fault in faults]:
            raise CredentialError(told) from None
        told = [*_ignored(files), f"tls_certificate = {files.certificate}: {_why(error, files)}"]
        raise CredentialError(told, getattr(error, "verify_code", 0)) from None


def status_context(files: CredentialFiles) -> ssl.SSLContext:
    """Return a context that asks for a status with the replica's own files; raises OSError.

    It checks no host name, because a certificate seldom names the address at which its replica
    listens. Send nothing secret through it.
    """
    if files.is_foreign:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        if files.client_auth == "need":
            load_identity_text(context, health_identity(files.key))
    else:
        context = _context(ssl.PROTOCOL_TLS_CLIENT, files, ssl.CERT_REQUIRED)
    context.check_hostname = False
    if files.authority is None or files.is_foreign:
        context.verify_mode = ssl.CERT_NONE
    return context


def _why(error: Exception, files: CredentialFiles) -> str:
    if not isinstance(error, ssl.SSLCertVerificationError):
        return reason_of(error) if isinstance(error, ssl.SSLError) else str(error)
    if error.verify_code == _WRONG_PURPOSE:
        return f"{error.verify_message}: {_TO_SERVE_BOTH}"
    if error.verify_code in _UNKNOWN_ISSUER and files.authority and not files.is_foreign:
        template = _BY_COMMAND if is_tidy(files.certificate) else _BY_HAND
        how = template.format(quote(str(files.certificate)), quote(str(files.authority)))
        return f"{error.verify_message}. {_TO_TRUST.format(how)}"
    return error.verify_message


def trouble(files: CredentialFiles, now_s: float, host: str = "") -> str:
    """Describe what others will refuse, now or soon (rule 5); "" if nothing.

    `host` is the name that peers dial, or "" if they ask for no certificate. Raises CredentialError
    if the files are unusable.
    """
    made = contexts(files)
    found = [_host_trouble(files, made, host), _expiry(files, made, now_s), *_ignored(files)]
    return "; ".join(filter(None, found))


def _ignored(files: CredentialFiles) -> Iterator[str]:
    if files.authority is not None and (warning := ignored_blocks(files.authority)):
        yield f"tls_authority = {files.authority}: {warning}"


def _host_trouble(files: CredentialFiles, made: Contexts, host: str) -> str:
    """Check the host as both ends of a link do. OpenSSL, which dials, refuses `*.zookeeper`."""
    if not host:
        return ""
    with contextlib.suppress(OSError, ValueError):
        if names_host(made.shown, host, common_name=files.common_name):
            _self_handshake(files, made, host)
            return ""
    fault = f"does not name {host} in its subjectAltName, so other replicas refuse it"
    return f"tls_certificate = {files.certificate} {fault}; issue a certificate with that name"


def _expiry(files: CredentialFiles, made: Contexts, now_s: float) -> str:
    own = ("tls_certificate", files.certificate, made.shown)
    for key, path, certificate in (own, *_signers(files, made.shown["issuer"])):
        began_s, end_s = (
            ssl.cert_time_to_seconds(certificate[name]) for name in ("notBefore", "notAfter")
        )
        if warning := expiry_warning(began_s, end_s, now_s):
            return f"{key} = {path} {warning}"
    return ""


def _signers(files: CredentialFiles, issuer: object) -> Iterator[tuple[str, Path, dict[str, Any]]]:
    """Yield the certificates in the files that may have signed the replica's, up to the root."""
    keys = {"tls_certificate": files.certificate, "tls_authority": files.authority}
    held = [(key, path, each) for key, path in keys.items() if path for each in _authorities(path)]
    issuers = [issuer]
    for name in issuers:  # the list grows during the loop
        for key, path, found in held:
            if found["subject"] == name:
                yield key, path, found
                if key == "tls_certificate" and found["issuer"] not in issuers:
                    issuers.append(found["issuer"])


def _authorities(path: Path) -> list[dict[str, Any]]:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    with contextlib.suppress(OSError):  # the file is being replaced; the next check reads it
        load_all(context, path)
    return context.get_ca_certs()


def _context(protocol: int, files: CredentialFiles, mode: ssl.VerifyMode) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_TICKET | ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_COMPRESSION
    context.hostname_checks_common_name = files.common_name  # `names_host` then narrows this
    if protocol == ssl.PROTOCOL_TLS_SERVER:
        context.num_tickets = 0
    load_identity(context, files.certificate, files.key)
    if files.authority is not None:
        context.load_verify_locations(**authorities_in(files.authority))
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # accept an intermediate authority
        context.verify_mode = mode
    return context


def _self_handshake(
    files: CredentialFiles, made: Contexts, host: str | None = None
) -> Mapping[str, Any]:
    """Return the certificate as others see it (rule 4); raises SSLError if they would refuse it."""
    if files.authority is None or files.is_foreign:
        # The clients' trust is unknown, so check only the dates.
        dialer = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        load_all(dialer, files.certificate)
        dialer.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        listener = _context(ssl.PROTOCOL_TLS_SERVER, files, ssl.CERT_NONE)
    else:
        dialer = _context(ssl.PROTOCOL_TLS_CLIENT, files, ssl.CERT_REQUIRED)
        listener = made.peer_listener
    dialer.check_hostname = host is not None
    to_listener = ssl.MemoryBIO()
    to_dialer = ssl.MemoryBIO()
    ends = [
        dialer.wrap_bio(to_dialer, to_listener, server_hostname=host),
        listener.wrap_bio(to_listener, to_dialer, server_side=True),
    ]
    for end in ends * 3:
        with contextlib.suppress(ssl.SSLWantReadError):
            end.do_handshake()
    return ends[0].getpeercert() or {}


def names_host(certificate: Mapping[str, Any], host: str, *, common_name: bool = False) -> bool:
    """Whether a certificate from `getpeercert` names a host or an IP address (rule 2).

    With `common_name`, the most specific common name counts if the subjectAltName has neither a DNS
    name nor an IP address. Source: ZooKeeper's common/ZKHostnameVerifier.java.
    """
    alternatives = certificate.get("subjectAltName", ())
    names = [(kind, name) for kind, name in alternatives if kind in ("DNS", "IP Address")]
    # OpenSSL, which checks the dialled side, never compares a common name with an IP address.
    if common_name and not names and Address(host, 0).ip is None:
        subject = dict(pair for part in certificate.get("subject", ()) for pair in part)
        return _is_name(subject.get("commonName", ""), host)
    return any(
        _is_address(name, host) if kind == "IP Address" else _is_name(name, host)
        for kind, name in names
    )


def _is_address(name: str, host: str) -> bool:
    try:
        return ipaddress.ip_address(name.strip()) == ipaddress.ip_address(host)
    except ValueError:
        return False


def _is_name(name: str, host: str) -> bool:
    """A wildcard matches the first label only."""
    name = name.lower().rstrip(".")
    host = host.lower().rstrip(".")
    if name.startswith("*."):
        first, _dot, host = host.partition(".")
        return bool(first) and name[2:] == host
    return name == host


KEYWORDS = {
    "commonName": "CN",
    "countryName": "C",
    "localityName": "L",
    "stateOrProvinceName": "ST",
    "organizationName": "O",
    "organizationalUnitName": "OU",
    "streetAddress": "STREET",
    "domainComponent": "DC",
    "userId": "UID",
}
"""The attributes that have a keyword in RFC 2253."""
_TO_ESCAPE: Final = re.compile(r'[,=+<>#;"\\]|\A[ \r]+|[ \r]+\Z')
"""Java escapes these characters of a value. It leaves other white space as it is."""
_VERSION: Final = 0xA0
_UTC_TIME: Final = 0x17
_LONG: Final = 0x80


def subjects_of(certificate: Mapping[str, Any], der: bytes | None) -> tuple[str, ...]:
    """Return the names that x509 ACLs may use for a certificate's subject; () without one.

    `certificate` and `der` are the two forms that `getpeercert` returns. The first name is
    ZooKeeper's: it writes an attribute that is not in KEYWORDS as an object identifier and a hex
    value. The second writes OpenSSL's name and the text, as ACLs from earlier releases of coord do.

    Source: javax/security/auth/x500/X500Principal.getName (RFC 2253).
    """
    if der is None:
        return ()
    numbered = []
    named = []
    subject = certificate.get("subject", ())
    for name, numbers in zip(subject, _subject_in_numbers(der), strict=True):
        texts = [f"{KEYWORDS.get(kind, kind)}={_escaped(value)}" for kind, value in name]
        parts = zip(name, texts, numbers, strict=True)
        numbered.append("+".join([t if kind in KEYWORDS else n for (kind, _), t, n in parts]))
        named.append("+".join(texts))
    both = (",".join(reversed(names)) for names in (numbered, named) if names)
    return tuple(dict.fromkeys(both))


@frozen
class ChainLink:
    """A certificate's place in a chain, by names in DER, and its expiry."""

    issuer: bytes
    subject: bytes
    end_s: float


def link_of(der: bytes) -> ChainLink:
    """Read a certificate. Raises ValueError or IndexError if it is not in DER."""
    _serial, _algorithm, issuer, validity, subject, *_ = _fields(der)
    _, (whole, end) = _elements(validity)
    if whole[0] == _UTC_TIME:  # its years are 1950 to 2049
        end = (b"19" if end >= b"50" else b"20") + end
    moment = datetime.strptime(end.decode(), "%Y%m%d%H%M%SZ").replace(tzinfo=UTC)
    return ChainLink(issuer, subject, moment.timestamp())


def _fields(der: bytes) -> list[bytes]:
    """Return a certificate's serial number, algorithm, issuer, validity, subject and the rest."""
    ((_, certificate),) = _elements(der)
    (_, content), *_ = _elements(certificate)
    return [value for whole, value in _elements(content) if whole[0] != _VERSION]


def _subject_in_numbers(der: bytes) -> Iterator[list[str]]:
    """Yield the parts of a certificate's subject, each a list of attributes as OID=#hex."""
    for _, name in _elements(_fields(der)[4]):
        attributes = (list(_elements(attribute)) for _, attribute in _elements(name))
        yield [f"{_dotted(kind)}=#{whole.hex()}" for (_, kind), (whole, _) in attributes]


def _elements(der: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield a pair for each DER element: the whole element, and its content."""
    at = 0
    while at < len(der):
        start = at + 2
        length = der[at + 1]
        if length > _LONG:  # the low bits count the bytes of the length
            start += length - _LONG
            length = int.from_bytes(der[at + 2 : start])
        end = start + length
        yield der[at:end], der[start:end]
        at = end


def _dotted(kind: bytes) -> str:
    numbers = [0]
    for byte in kind:
        numbers[-1] = numbers[-1] << 7 | byte & 0x7F
        if byte < _LONG:
            numbers.append(0)
    first = min(numbers[0] // 40, 2)
    return ".".join(map(str, (first, numbers[0] - 40 * first, *numbers[1:-1])))


def _escaped(value: str | bytes) -> str:
    if isinstance(value, bytes):  # as in x500UniqueIdentifier
        return f"#{value.hex()}"
    escaped = _TO_ESCAPE.sub(lambda found: "".join(f"\\{char}" for char in found[0]), value)
    return escaped.replace("\0", "\\00")
