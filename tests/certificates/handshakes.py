"""Checks a certificate of `coord init` as a client would."""

import contextlib
import ssl
from pathlib import Path

from coord.base.wire.address import certified_name

OUTPUT = Path("coord-ensemble")


def verified(folder, host, output=OUTPUT, file="coord.pem", trusted="authority.pem"):
    """Return a host's certificate after a TLS handshake with Python's strict verification."""
    client = ssl.create_default_context(cafile=output / trusted)
    client.verify_flags |= ssl.VERIFY_X509_STRICT
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(output / folder / file)
    there = ssl.MemoryBIO()
    back = ssl.MemoryBIO()
    ends = [
        client.wrap_bio(back, there, server_hostname=certified_name(host)),
        server.wrap_bio(there, back, server_side=True),
    ]
    for end in ends * 3:
        with contextlib.suppress(ssl.SSLWantReadError):
            end.do_handshake()
    return ends[0].getpeercert()
