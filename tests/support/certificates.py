"""Creates certificate authorities and signed certificates for tests, as PEM files."""

import datetime
import os
import ssl
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import trustme

from coord.server.config.credentials import CredentialFiles

LONG_AGO = datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC)
LATER = datetime.datetime.now(datetime.UTC) + datetime.timedelta(1)


class Authority:
    """Signs certificates and writes them into a folder."""

    def __init__(self, folder: Path, name: str = "authority", above: Authority | None = None):
        """`above` is the authority that signs this one's certificate. With None, it is a root."""
        self._folder = folder
        self._trustme: trustme.CA = (
            trustme.CA() if above is None else above._trustme.create_child_ca()
        )
        self.path = folder / f"{name}.pem"
        self._trustme.cert_pem.write_to_path(self.path)

    def sign(
        self, name: str, *hosts: str, person: str | None = None, **times: Any
    ) -> tuple[Path, Path]:
        """Issue a certificate for hosts or addresses; return its file and the file of its key."""
        made = self._trustme.issue_cert(
            *(hosts or ("127.0.0.1", "::1", "localhost")), common_name=person, **times
        )
        certificate = self._folder / f"{name}.pem"
        key = self._folder / f"{name}.key"
        certificate.write_bytes(b"".join(part.bytes() for part in made.cert_chain_pems))
        made.private_key_pem.write_to_path(key)
        for path in (certificate, key):  # the kernel gives writes within a few ms the same mtime
            os.utime(path, ns=(time.time_ns(),) * 2)
        return certificate, key

    def files(self, name: str, *hosts: str, client_auth: str = "need") -> CredentialFiles:
        return CredentialFiles(*self.sign(name, *hosts), self.path, client_auth)

    def context(self, certificate: Path | None = None, key: Path | None = None) -> ssl.SSLContext:
        """Return a client's TLS context that trusts this authority, and presents `certificate`."""
        made = ssl.create_default_context(cafile=self.path)
        if certificate is not None:
            made.load_cert_chain(certificate, key)
        return made


def admits(listener: ssl.SSLContext, caller: ssl.SSLContext) -> bool:
    """Return whether a TLS handshake between the two contexts, run in memory, succeeds."""
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = [
        caller.wrap_bio(back, there, server_hostname="127.0.0.1"),
        listener.wrap_bio(there, back, server_side=True),
    ]
    try:
        for end in ends * 3:
            with suppress(ssl.SSLWantReadError):
                end.do_handshake()
    except ssl.SSLError:
        return False
    return True
