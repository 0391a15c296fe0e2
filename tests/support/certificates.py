"""Certificates for tests: authorities, and what they sign, as files."""

import datetime
import os
import ssl
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import trustme

from coord.config.credentials import CredentialFiles

LONG_AGO = datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC)
LATER = datetime.datetime.now(datetime.UTC) + datetime.timedelta(1)


class Authority:
    """Signs certificates and writes them into a folder."""

    def __init__(self, folder: Path, name: str = "authority", above: "Authority | None" = None):
        """`above`: who signs its own certificate; None: itself."""
        self._folder = folder
        self._trustme: trustme.CA = (
            trustme.CA() if above is None else above._trustme.create_child_ca()
        )
        self.path = folder / f"{name}.pem"
        self._trustme.cert_pem.write_to_path(self.path)

    def sign(
        self, name: str, *hosts: str, person: str | None = None, **times: Any
    ) -> tuple[Path, Path]:
        """Files of a new certificate for hosts or addresses, and of its key."""
        made = self._trustme.issue_cert(
            *(hosts or ("127.0.0.1", "::1", "localhost")), common_name=person, **times
        )
        certificate = self._folder / f"{name}.pem"
        key = self._folder / f"{name}.key"
        certificate.write_bytes(b"".join(part.bytes() for part in made.cert_chain_pems))
        made.private_key_pem.write_to_path(key)
        for path in (certificate, key):  # the kernel gives writes within some ms the same time
            os.utime(path, ns=(time.time_ns(),) * 2)
        return certificate, key

    def files(self, name: str, *hosts: str, client_auth: str = "need") -> CredentialFiles:
        return CredentialFiles(*self.sign(name, *hosts), self.path, client_auth)

    def context(self, certificate: Path | None = None, key: Path | None = None) -> ssl.SSLContext:
        """A client's view: it believes this authority, and shows a certificate if it has one."""
        made = ssl.create_default_context(cafile=self.path)
        if certificate is not None:
            made.load_cert_chain(certificate, key)
        return made


def admits(listener: ssl.SSLContext, caller: ssl.SSLContext) -> bool:
    """Whether a handshake with 127.0.0.1 succeeds on both sides."""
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
