"""Builds a replica's TLS contexts, and checks its certificates.

1. TLS 1.2 or later, without tickets or renegotiation. A new connection with an expired certificate
   is refused; for a resumed session of TLS 1.2, `coord.driver.net.resumption` sees to that.
2. A replica trusts a peer only if the certificate authority signed the peer's certificate, and the
   subjectAltName names the peer's configured host. The common name counts only on request:
   otherwise a client's certificate that is named after its host would become a replica's.
3. Changed files are read again before the next handshake. If they are unusable, the previous ones
   stay in use and the read is retried. `coord.driver.reporting` checks the files too and warns at
   once, because the next handshake may come only when the replica has lost its links to its peers.
4. At its start a replica does a handshake with itself, and refuses a certificate that others would
   refuse. If the certificate is not valid yet, the replica waits: NTP may not have set the clock.
5. A replica warns long before a certificate expires. Open links survive the expiry and hide it, and
   the replicas' certificates often expire on the same day.
"""

import contextlib
import ipaddress
import ssl
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

import attrs

from coord.frozen import frozen
from coord.host.pem import authorities_in, expiry_warning, load_identity, pem_faults, reason_of
from coord.wire.address import Address

CLIENT_AUTH = {
    "none": ssl.CERT_NONE,
    "want": ssl.CERT_OPTIONAL,
    "need": ssl.CERT_REQUIRED,
}
"""Whether clients must show a certificate, in the words of ZooKeeper's ssl.clientAuth."""
HINTS: Final = {
    "unable to get local issuer certificate": ": its issuer is neither in this file nor in"
    " tls_authority; add the issuer's certificate to one of them",
    "unsuitable certificate purpose": ": replicas show it as servers and as clients; if it has an"
    " extendedKeyUsage, that needs both serverAuth and clientAuth",
}
_NOT_YET_VALID: Final = 9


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

    def __init__(self, faults: list[str], *, is_early: bool = False) -> None:
        super().__init__("; ".join(faults))
        self.faults = faults
        self.is_early = is_early
        """Whether the only fault is that the certificate is not valid yet."""


def contexts(files: CredentialFiles) -> Contexts:
    """Read the files; raises CredentialError with all their faults."""
    try:
        made = Contexts(
            _context(ssl.PROTOCOL_TLS_SERVER, files, CLIENT_AUTH[files.client_auth]),
            _context(ssl.PROTOCOL_TLS_SERVER, files, ssl.CERT_REQUIRED),
            _context(ssl.PROTOCOL_TLS_CLIENT, files, ssl.CERT_REQUIRED),
        )
        return attrs.evolve(made, shown=_self_handshake(files, made))
    except (OSError, ValueError) as error:  # files may change while they are read
        faults = pem_faults(files.certificate, files.key, files.authority)
        told = [f"tls_{name} = {path}: {fault}" for name, path, fault in faults]
        is_early = getattr(error, "verify_code", 0) == _NOT_YET_VALID and not told
        raise CredentialError(
            told or [f"tls_certificate = {files.certificate}: {_why(error)}"], is_early=is_early
        ) from None


def status_context(files: CredentialFiles) -> ssl.SSLContext:
    """Return a context that asks for a status with the replica's certificate; raises OSError.

    It checks no host name, because a certificate seldom names the address at which its replica
    listens. Send nothing secret through it.
    """
    context = _context(ssl.PROTOCOL_TLS_CLIENT, files, ssl.CERT_REQUIRED)
    context.check_hostname = False
    if files.authority is None:
        context.verify_mode = ssl.CERT_NONE
    return context


def _why(error: Exception) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        return error.verify_message + HINTS.get(error.verify_message, "")
    return reason_of(error) if isinstance(error, ssl.SSLError) else str(error)


def trouble(files: CredentialFiles, now_s: float, host: str = "") -> str:
    """Describe what others will refuse, now or soon (rule 5); "" if nothing.

    `host` is the name that peers dial, or "" if they ask for no certificate. Raises CredentialError
    if the files are unusable.
    """
    made = contexts(files)
    if host and not names_host(made.shown, host, common_name=files.common_name):
        fault = f"does not name {host} in its subjectAltName, so other replicas refuse it"
        return f"tls_certificate = {files.certificate} {fault}; issue a certificate with that name"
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
        context.load_verify_locations(**authorities_in(path))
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


def _self_handshake(files: CredentialFiles, made: Contexts) -> Mapping[str, Any]:
    """Return the certificate as others see it (rule 4); raises SSLError if they would refuse it."""
    if files.authority is None:
        # Without `tls_authority` the clients' trust is unknown, so check only the dates.
        dialer = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        dialer.load_verify_locations(**authorities_in(files.certificate))
        dialer.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        listener = made.client_listener
    else:
        dialer = _context(ssl.PROTOCOL_TLS_CLIENT, files, ssl.CERT_REQUIRED)
        listener = made.peer_listener
    dialer.check_hostname = False
    to_listener = ssl.MemoryBIO()
    to_dialer = ssl.MemoryBIO()
    ends = [
        dialer.wrap_bio(to_dialer, to_listener),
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
    return "".join(f"\\{char}" if char in ',=+<>#;"\\' else char for char in value.strip())
