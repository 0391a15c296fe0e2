"""What a replica shows over TLS, and whom it believes: the one place that makes TLS contexts.

Rules

1. TLS 1.2 or later. Nothing is resumed or renegotiated: each connection shows its certificates
   anew, so one that has expired meanwhile opens none.
2. Replicas believe each other only with a certificate of the authority that names the host at
   which the configuration has them; nothing but the names of the certificate is asked about that.
3. Files that change are read again before the next handshake. What cannot be used then is tried
   again, and those from before stay in use. `coord.tasks.reporting` says so when they change: the
   next handshake may be that of a replica that has just lost its links.
4. A certificate that others would refuse is refused at the start: it is tried here first, by a
   handshake of this replica with itself. One whose time is still to come is waited for: a host may
   start with a clock that is behind, until NTP sets it.
5. It is told long before that a certificate ends. Links live on when it has, so nothing would be
   seen of it until one is lost, and with certificates of one day that may be all of them.
"""

import contextlib
import ipaddress
import ssl
import time
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

import attrs

from coord.frozen import frozen
from coord.pem import Renewed, authorities_in, load_identity, pem_faults, reason_of, stamps

CLIENT_AUTH = {
    "none": ssl.CERT_NONE,
    "want": ssl.CERT_OPTIONAL,
    "need": ssl.CERT_REQUIRED,
}
"""Whether clients must show a certificate; ZooKeeper's words (ssl.clientAuth)."""
SOON_S: Final = 30 * 86400
"""So long before its end a certificate is to be renewed, or for the last fifth of its time: what
renews those of a day or a week by itself does so before."""
HINTS: Final = {
    "unable to get local issuer certificate": ": who signed it is neither behind it in"
    " this file, nor in tls_authority",
    "unsuitable certificate purpose": ": replicas show it as servers and as clients; if it has an"
    " extendedKeyUsage, that needs both serverAuth and clientAuth",
}
"""What OpenSSL leaves out, by its own words."""
_NOT_YET_VALID: Final = 9
"""X509_V_ERR_CERT_NOT_YET_VALID"""


@frozen
class CredentialFiles:
    """Where the certificates of one replica are; all in PEM."""

    certificate: Path
    """Its own certificate, and those that lead to the authority's, if there are any between."""
    key: Path
    """The certificate's key, not encrypted."""
    authority: Path | None
    """Certificates of who signs those of the replicas and clients; None: nobody is asked."""
    client_auth: str
    """A key of `CLIENT_AUTH`; of no effect without an authority."""

    @property
    def paths(self) -> tuple[Path | None, ...]:
        """All of them."""
        return (self.certificate, self.key, self.authority)

    @property
    def stamps(self) -> list[tuple[int, ...]]:
        """What tells whether one has changed."""
        return stamps(self.paths)


@frozen
class Contexts:
    """A context for each way in which a connection comes about."""

    client_listener: ssl.SSLContext
    """For connections of clients."""
    peer_listener: ssl.SSLContext
    """For links that another replica opens."""
    peer_dialer: ssl.SSLContext
    """For links that this replica opens."""
    shown: Mapping[str, Any] = attrs.field(factory=dict)
    """The replica's certificate, as `getpeercert` tells it to the others."""


class CredentialError(ValueError):
    """The files are of no use; one sentence for each fault, beginning with its key."""

    def __init__(self, faults: list[str], *, is_early: bool = False) -> None:
        super().__init__("; ".join(faults))
        self.faults = faults
        self.is_early = is_early
        """Whether they will be of use, by this host's clock: it may begin in the past."""


def contexts(files: CredentialFiles) -> Contexts:
    """Read the files; raises CredentialError with all that is wrong with them."""
    try:
        made = Contexts(
            _context(ssl.PROTOCOL_TLS_SERVER, files, CLIENT_AUTH[files.client_auth]),
            _context(ssl.PROTOCOL_TLS_SERVER, files, ssl.CERT_REQUIRED),
            _context(ssl.PROTOCOL_TLS_CLIENT, files, ssl.CERT_REQUIRED),
        )
        return attrs.evolve(made, shown=_tried(files, made))
    except (OSError, ValueError) as error:  # whatever it is: files may change while they are read
        faults = pem_faults(files.certificate, files.key, files.authority)
        told = [f"tls_{name} = {path}: {fault}" for name, path, fault in faults]
        is_early = getattr(error, "verify_code", 0) == _NOT_YET_VALID and not told
        raise CredentialError(
            told or [f"tls_certificate = {files.certificate}: {_why(error)}"], is_early=is_early
        ) from None


def _why(error: Exception) -> str:
    """Say why others would refuse the replica's certificate."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return error.verify_message + HINTS.get(error.verify_message, "")
    return reason_of(error) if isinstance(error, ssl.SSLError) else str(error)


def trouble(files: CredentialFiles, now_s: float, host: str = "") -> str:
    """Say what others will refuse, now or soon (rule 5); "" when all is well.

    Raises CredentialError where the files cannot be used at all.

    host: where the other replicas dial this one; "" where they ask for no certificate.
    """
    made = contexts(files)
    if host and not names_host(made.shown, host):
        fault = f"does not name {host} in its subjectAltName, so other replicas refuse it"
        return f"tls_certificate = {files.certificate} {fault}"
    own = ("tls_certificate", files.certificate, made.shown)
    for key, path, certificate in (own, *_signers(files, made.shown["issuer"])):
        began_s, end_s = (
            ssl.cert_time_to_seconds(certificate[name]) for name in ("notBefore", "notAfter")
        )
        if end_s - now_s < min(SOON_S, (end_s - began_s) / 5):
            end = f"{datetime.fromtimestamp(end_s, UTC):%Y-%m-%d %H:%M} UTC"
            return f"{key} = {path} ends at {end}, and opens no connection from then on: renew it"
    return ""


def _signers(files: CredentialFiles, issuer: object) -> Iterator[tuple[str, Path, dict[str, Any]]]:
    """Yield who may have signed the replica's certificate, and who those, up to an authority's."""
    keys = {"tls_certificate": files.certificate, "tls_authority": files.authority}
    held = [(key, path, each) for key, path in keys.items() if path for each in _authorities(path)]
    issuers = [issuer]
    for name in issuers:  # it grows on the way
        for key, path, found in held:
            if found["subject"] == name:
                yield key, path, found
                if key == "tls_certificate" and found["issuer"] not in issuers:
                    issuers.append(found["issuer"])


def _authorities(path: Path) -> list[dict[str, Any]]:
    """Return the certificates in a file that may sign others."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    with contextlib.suppress(OSError):  # it changes just now: the next look will see
        context.load_verify_locations(**authorities_in(path))
    return context.get_ca_certs()


class Credentials:
    """The contexts in use (rule 3)."""

    def __init__(
        self,
        files: CredentialFiles,
        now_s: Callable[[], float] = time.monotonic,
    ) -> None:
        """Read the files; raises CredentialError."""
        self._kept = Renewed(files.paths, lambda: contexts(files), lambda _fault: None, now_s)

    @property
    def contexts(self) -> Contexts:
        """Those for the next handshake."""
        return self._kept.newest


def _context(protocol: int, files: CredentialFiles, mode: ssl.VerifyMode) -> ssl.SSLContext:
    """Make one context by rules 1 and 2."""
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_TICKET | ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_COMPRESSION
    context.hostname_checks_common_name = False
    if protocol == ssl.PROTOCOL_TLS_SERVER:
        context.num_tickets = 0
    load_identity(context, files.certificate, files.key)
    if files.authority is not None:
        context.load_verify_locations(**authorities_in(files.authority))
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # it need not be self-signed
        context.verify_mode = mode
    return context


def _tried(files: CredentialFiles, made: Contexts) -> Mapping[str, Any]:
    """Show the certificate as others see it (rule 4); raises SSLError where they refuse it."""
    if files.authority is None:
        # Clients decide whose certificates they believe: here only its time is looked at.
        dialer = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        dialer.load_verify_locations(**authorities_in(files.certificate))
        dialer.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        listener = made.client_listener
    else:
        dialer = _context(ssl.PROTOCOL_TLS_CLIENT, files, ssl.CERT_REQUIRED)
        listener = made.peer_listener
    dialer.check_hostname = False
    to_listener, to_dialer = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = [
        dialer.wrap_bio(to_dialer, to_listener),
        listener.wrap_bio(to_listener, to_dialer, server_side=True),
    ]
    for end in ends * 3:
        with contextlib.suppress(ssl.SSLWantReadError):
            end.do_handshake()
    return ends[0].getpeercert() or {}


def names_host(certificate: Mapping[str, Any], host: str) -> bool:
    """Tell whether a certificate, as `getpeercert` gives it, names a host or address (rule 2)."""
    return any(
        _is_address(name, host) if kind == "IP Address" else _is_name(name, host)
        for kind, name in certificate.get("subjectAltName", ())
        if kind in ("DNS", "IP Address")
    )


def _is_address(name: str, host: str) -> bool:
    try:
        return ipaddress.ip_address(name.strip()) == ipaddress.ip_address(host)
    except ValueError:
        return False


def _is_name(name: str, host: str) -> bool:
    """A star stands for the first label, and for nothing else."""
    name, host = name.lower().rstrip("."), host.lower().rstrip(".")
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
"""The attributes that have a name of their own in RFC 2253."""
_VERSION: Final = 0xA0
_LONG: Final = 0x80


def subjects_of(certificate: Mapping[str, Any], der: bytes | None) -> tuple[str, ...]:
    """Return what ACLs of the scheme x509 may call the subject of a certificate; (): it has none.

    certificate: as `getpeercert` tells it. der: all of it; None: there is no certificate.

    First comes what ZooKeeper calls it. There, attributes that RFC 2253 has no keyword for are
    numbers, and so are their values. ACLs may also have them as releases of coord wrote them, under
    the names that OpenSSL gives them.

    Source: javax/security/auth/x500/X500Principal.getName (RFC 2253).
    """
    if der is None:
        return ()
    zookeepers, before = [], []
    subject = certificate.get("subject", ())
    for name, numbers in zip(subject, _subject_in_numbers(der), strict=True):
        texts = [f"{KEYWORDS.get(kind, kind)}={_escaped(value)}" for kind, value in name]
        parts = zip(name, texts, numbers, strict=True)
        zookeepers.append("+".join([t if kind in KEYWORDS else n for (kind, _), t, n in parts]))
        before.append("+".join(texts))
    both = (",".join(reversed(names)) for names in (zookeepers, before) if names)
    return tuple(dict.fromkeys(both))


def _subject_in_numbers(der: bytes) -> Iterator[list[str]]:
    """Yield the parts of a certificate's subject, each with its attributes as number=#value."""
    ((_, certificate),) = _elements(der)
    content = next(_elements(certificate))[1]
    # Before the subject: a version, if any, serial number, algorithm, issuer and validity.
    fields = [value for whole, value in _elements(content) if whole[0] != _VERSION]
    for _, name in _elements(fields[4]):
        attributes = (list(_elements(attribute)) for _, attribute in _elements(name))
        yield [f"{_dotted(kind)}=#{whole.hex()}" for (_, kind), (whole, _) in attributes]


def _elements(der: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield the elements in a value of DER: each whole, and its own value."""
    at = 0
    while at < len(der):
        start, length = at + 2, der[at + 1]
        if length > _LONG:  # it is the number of bytes that the length takes
            start += length - _LONG
            length = int.from_bytes(der[at + 2 : start])
        end = start + length
        yield der[at:end], der[start:end]
        at = end


def _dotted(kind: bytes) -> str:
    """Return an object identifier as it is written, from its value in DER."""
    numbers = [0]
    for byte in kind:
        numbers[-1] = numbers[-1] << 7 | byte & 0x7F
        if byte < _LONG:
            numbers.append(0)
    first = min(numbers[0] // 40, 2)
    return ".".join(map(str, (first, numbers[0] - 40 * first, *numbers[1:-1])))


def _escaped(value: str | bytes) -> str:
    if isinstance(value, bytes):  # as of the attribute x500UniqueIdentifier
        return f"#{value.hex()}"
    return "".join(f"\\{char}" if char in ',=+<>#;"\\' else char for char in value.strip())
