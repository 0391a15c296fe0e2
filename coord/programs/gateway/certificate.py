"""The gateway's TLS certificate: reloads it after a renewal, and warns before it expires."""

import asyncio
import logging
import ssl
import time
from pathlib import Path
from typing import Final, NamedTuple

lazy from cryptography import x509

from coord.base.host.pem import Renewed, expiry_warning, load_identity, pem_faults, read_pem

CHECK_EVERY_S: Final = 5.0

_log = logging.getLogger("coord.http")


class _Lifetime(NamedTuple):
    end_s: float
    began_s: float


class _Loaded(NamedTuple):
    context: ssl.SSLContext
    lifetimes: list[_Lifetime]
    """The validity periods of the chain's certificates, sorted by expiry."""


class Certificate:
    """The newest usable version of a certificate chain and its key."""

    def __init__(self, path: Path, key: Path | None) -> None:
        """Raises ValueError if the files are unusable."""
        self._path = path
        self._files = Renewed((path, key), lambda: _load(path, key), _log.warning)
        self._logged = ""

    def context(self) -> ssl.SSLContext:
        """Return the context for a new connection."""
        return self._files.newest.context

    def gauges(self) -> dict[str, float]:
        """Return the metrics of the chain in use."""
        if not (lifetimes := self._files.newest.lifetimes):
            return {}
        return {
            "coord_http_certificate_expiry_seconds": lifetimes[0].end_s,
            "coord_http_certificate_expiring": 1 if self._warning(time.time()) else 0,
        }

    async def watch(self) -> None:
        """Check periodically for expiry and renewal, even while no new connection arrives."""
        while True:
            self.check(time.time())
            await asyncio.sleep(CHECK_EVERY_S)

    def check(self, now_s: float) -> None:
        """Warn once if the certificate expires soon, and log when it has been renewed."""
        warning = self._warning(now_s)
        if warning == self._logged:
            return
        self._logged = warning
        if warning:
            _log.warning("the certificate %s %s", self._path, warning)
        else:
            _log.info("the certificates have changed: new connections use the new ones")

    def _warning(self, now_s: float) -> str:
        for each in self._files.newest.lifetimes:
            if warning := expiry_warning(each.began_s, each.end_s, now_s):
                return warning
        return ""


def _load(certificate: Path, key: Path | None) -> _Loaded:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.options |= ssl.OP_NO_RENEGOTIATION
    try:
        load_identity(context, certificate, key)
    except (OSError, ValueError) as error:
        faults = [f"{path}: {fault}" for _, path, fault in pem_faults(certificate, key, None)]
        raise ValueError("; ".join(faults) or f"{certificate}: {error}") from None
    return _Loaded(context, _lifetimes(certificate))


def _lifetimes(path: Path) -> list[_Lifetime]:
    """Return the validity periods of a PEM file's first certificate and of its issuers there."""
    try:
        text = read_pem(path) if path.is_file() else b""  # a pipe cannot be read twice
        held = x509.load_pem_x509_certificates(text)
        chain = held[:1]
        for signed in chain:  # the list grows during the loop
            chain += [each for each in held if each.subject == signed.issuer and each not in chain]
    except OSError, ValueError, x509.InvalidVersion:
        # OpenSSL has loaded this file, and is more lenient than `cryptography`. Keep serving,
        # without expiry warnings.
        _log.warning("cannot read the dates of %s: watch its expiry by other means", path)
        return []
    return sorted(
        _Lifetime(each.not_valid_after_utc.timestamp(), each.not_valid_before_utc.timestamp())
        for each in chain
    )
