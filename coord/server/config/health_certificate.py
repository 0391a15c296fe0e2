"""The certificate of health checks at a replica whose client port refuses the replica's own.

The replica and the check both derive it from the replica's private key, so it needs no file and
follows each renewal. It can sign nothing, and gets a status but no session. Trusting the replica's
own certificate would not do: it may be valid only for servers, or be able to sign others.
"""

import hmac
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

lazy from cryptography import x509
lazy from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
lazy from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from coord.base.host.pem import read_pem
from coord.base.host.pem_blocks import blocks_in

HEALTH_SUBJECT: Final = "CN=health check of a coord replica"
HEALTH_WORDS: Final = (b"ruok", b"srvr", b"mntr", b"tell")
"""The four-letter words that the holder may send."""


def health_identity(key_file: Path) -> bytes:
    """Return the certificate and its key in PEM. Raises OSError."""
    blocks = blocks_in(read_pem(key_file))
    secret = b"".join(block.tidied for block in blocks if block.label.endswith(b"PRIVATE KEY"))
    if not secret:  # everybody could derive the key
        raise OSError(f"{key_file} holds no private key")
    seed = hmac.digest(secret, HEALTH_SUBJECT.encode(), "sha256")
    key = Ed25519PrivateKey.from_private_bytes(seed)  # its signatures do not depend on chance
    name = x509.Name.from_rfc4514_string(HEALTH_SUBJECT)
    certificate = (
        x509.CertificateBuilder()
        .issuer_name(name)
        .subject_name(name)
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(datetime(1970, 1, 1, tzinfo=UTC))
        .not_valid_after(datetime(9999, 1, 1, tzinfo=UTC))
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .sign(key, None)
    )
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return private + certificate.public_bytes(Encoding.PEM)
