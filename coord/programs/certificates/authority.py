"""An ensemble's own certificate authority (CA), which issues the TLS certificates of its hosts.

The CA issues no client certificates, so no client can impersonate a replica. Certificates have the
extensions that RFC 5280 requires, which Python checks by default.

The HTTP gateways have a separate CA. A gateway has the same host name as a replica, so with a
certificate of the same CA it could impersonate that replica when a peer connects.
"""

import secrets
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from typing import Final

import attrs
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from coord.base.wire.address import certified_name

AUTHORITY_LASTS: Final = timedelta(days=20 * 365)
"""The CA's lifetime. It is long, because replacing the CA means updating every client."""
BACKDATED: Final = timedelta(days=1)
"""Certificates are backdated by this much, so that a host whose clock is behind accepts them."""
_PEM: Final = serialization.Encoding.PEM


@attrs.frozen
class Authority:
    """A certificate authority: a self-signed certificate and its private key."""

    _certificate: x509.Certificate
    _key: ec.EllipticCurvePrivateKey

    @classmethod
    def new(cls) -> Authority:
        """Make an authority. Its name is unique, because a client may trust several."""
        key = _new_key()
        name = f"coord authority {secrets.token_hex(4)}"
        draft = _draft(name, key, datetime.now(UTC) + AUTHORITY_LASTS, is_authority=True)
        return cls(draft.issuer_name(_named(name)).sign(key, hashes.SHA256()), key)

    @classmethod
    def of(cls, certificate_pem: bytes, key_pem: bytes) -> Authority:
        """Load an authority from PEM. Raise ValueError if it is invalid or has expired."""
        try:
            certificate = x509.load_pem_x509_certificate(certificate_pem)
            key = serialization.load_pem_private_key(key_pem, None)
            is_pair = key.public_key() == certificate.public_key()
        except ValueError, TypeError, UnsupportedAlgorithm:
            raise ValueError("they are not a certificate and an unencrypted key in PEM") from None
        if not is_pair or not isinstance(key, ec.EllipticCurvePrivateKey):
            raise ValueError("they are not a pair that `coord init` has made")
        if certificate.not_valid_after_utc < datetime.now(UTC):
            raise ValueError(f"the authority ended on {certificate.not_valid_after_utc:%Y-%m-%d}")
        return cls(certificate, key)

    @property
    def certificate_pem(self) -> str:
        """The authority's public certificate in PEM, which replicas and clients trust."""
        return str(self._certificate.public_bytes(_PEM), "ascii")

    @property
    def key_pem(self) -> str:
        """The authority's private signing key in PEM, unencrypted."""
        return _pem_of(self._key)

    def end_after(self, days: int) -> datetime:
        """Return the expiry of a certificate valid for `days`, capped at the authority's expiry."""
        return min(datetime.now(UTC) + timedelta(days=days), self._certificate.not_valid_after_utc)

    def issue(self, hosts: Iterable[str], days: int, name: str = "coord replica") -> str:
        """Issue a certificate for a host's names and IP addresses. Return it and its key as PEM.

        Both go into one file, so a running replica never reads a new certificate with an old key.
        """
        key = _new_key()
        names = dict.fromkeys(map(_alternative_name, hosts))
        purposes = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
        signer = x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
        certificate = (
            _draft(name, key, self.end_after(days), is_authority=False)
            .issuer_name(self._certificate.subject)
            .add_extension(signer, critical=False)
            .add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
            .add_extension(x509.SubjectAlternativeName(names), critical=False)
            .sign(self._key, hashes.SHA256())
        )
        return str(certificate.public_bytes(_PEM), "ascii") + _pem_of(key)

    def hosts_in(self, pem: bytes) -> list[str]:
        """Return the hosts that a certificate from `issue` names; raises ValueError."""
        try:
            certificate = x509.load_pem_x509_certificate(pem)
            names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
        except ValueError, x509.ExtensionNotFound:
            raise ValueError("it is not a certificate in PEM that names a host") from None
        if certificate.issuer != self._certificate.subject:
            raise ValueError("another authority has issued it")
        return [str(each.value) for each in names.value]


def without_key(pem: str) -> str:
    """Return only the certificate from a result of `Authority.issue`."""
    return str(x509.load_pem_x509_certificate(pem.encode()).public_bytes(_PEM), "ascii")


def _new_key() -> ec.EllipticCurvePrivateKey:
    return ec.generate_private_key(ec.SECP256R1())


def _pem_of(key: ec.EllipticCurvePrivateKey) -> str:
    plain = serialization.NoEncryption()
    return str(key.private_bytes(_PEM, serialization.PrivateFormat.PKCS8, plain), "ascii")


def _named(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])


def _alternative_name(host: str) -> x509.GeneralName:
    name = certified_name(host).lower()
    try:
        return x509.IPAddress(ip_address(name))
    except ValueError:
        return x509.DNSName(name)


def _draft(
    name: str, key: ec.EllipticCurvePrivateKey, end: datetime, *, is_authority: bool
) -> x509.CertificateBuilder:
    usage = x509.KeyUsage(
        digital_signature=not is_authority,
        key_cert_sign=is_authority,
        crl_sign=is_authority,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    constraints = x509.BasicConstraints(ca=is_authority, path_length=0 if is_authority else None)
    return (
        x509.CertificateBuilder()
        .subject_name(_named(name))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(datetime.now(UTC) - BACKDATED)
        .not_valid_after(end)
        .add_extension(constraints, critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )
