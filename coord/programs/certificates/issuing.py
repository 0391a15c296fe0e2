"""Issues and renews the hosts' certificates in the folder of `coord init`."""

import os
from collections.abc import Mapping, Sequence
from datetime import datetime
from pathlib import Path
from tempfile import NamedTemporaryFile

import attrs

from coord.base.host.files import is_there, matching
from coord.programs.certificates.authority import Authority, without_key
from coord.programs.certificates.names import (
    AUTHORITY,
    AUTHORITY_KEY,
    CERTIFICATE,
    HTTP_AUTHORITY,
    HTTP_AUTHORITY_KEY,
    HTTP_CERTIFICATE,
    HTTP_SUBJECT,
    PUBLIC_SUFFIX,
    TRUSTED,
)


@attrs.frozen
class IssuedCertificate:
    """A new certificate with its private key, and the file that it belongs in."""

    path: Path
    expiry: datetime
    pem: str = attrs.field(repr=False)
    trusted_pem: str

    def write(self) -> None:
        """Write the certificate, and beside it that of the replicas' authority."""
        _replace(self.path.with_name(TRUSTED), self.trusted_pem, 0o644)
        _replace(self.path, self.pem, 0o600)
        if (public := self.path.with_suffix(PUBLIC_SUFFIX)).exists():
            _replace(public, without_key(self.pem), 0o644)


def certified_hosts(folder: Path) -> list[str]:
    """Return the names of the hosts' subfolders that already have a certificate."""
    hosts = (each for each in matching(folder, "[!.]*") if each.name != "lost+found")
    return [each.name for each in hosts if is_there(each / CERTIFICATE)]


def issue(folder: Path, hosts: Mapping[str, Sequence[str]], days: int) -> list[IssuedCertificate]:
    """Issue certificates without writing them; raises OSError and ValueError.

    `hosts` maps a host's subfolder to the names to add to its certificate. If it is empty, all
    existing certificates are renewed. A renewed certificate keeps its names.
    """
    authority = _authority_in(folder / AUTHORITY, folder / AUTHORITY_KEY)
    kinds = [(CERTIFICATE, authority, "coord replica")]
    if is_there(folder / HTTP_AUTHORITY):
        http_authority = _authority_in(folder / HTTP_AUTHORITY, folder / HTTP_AUTHORITY_KEY)
        kinds.append((HTTP_CERTIFICATE, http_authority, HTTP_SUBJECT))
    known = certified_hosts(folder)
    issued = []
    for host in hosts or known:
        kept = _hosts_in(authority, folder / host / CERTIFICATE) if host in known else []
        for file, signer, subject in kinds:
            pem = signer.issue([*kept, *hosts.get(host, ())], days, subject)
            expiry = signer.end_after(days)
            issued.append(
                IssuedCertificate(folder / host / file, expiry, pem, authority.certificate_pem)
            )
    if not issued:
        raise ValueError(f"{folder} has no host's certificate to renew: name the hosts")
    return issued


def _authority_in(*paths: Path) -> Authority:
    try:
        return Authority.of(*(path.read_bytes() for path in paths))
    except FileNotFoundError as error:
        raise ValueError(
            f"{error.filename} does not exist: name the folder that `coord init` has"
            " written with --folder"
        ) from None
    except ValueError as error:
        raise ValueError(
            f"cannot sign with {paths[0]} and {paths[1]}: {error}; nothing was written"
        ) from None


def _hosts_in(authority: Authority, path: Path) -> list[str]:
    try:
        return authority.hosts_in(path.read_bytes())
    except ValueError as error:
        raise ValueError(
            f"cannot renew {path}: {error}; nothing was written. Move it away, and name its host"
        ) from None


def _replace(path: Path, text: str, mode: int) -> None:
    """Replace a file atomically, because a running replica may read it at any time."""
    path.parent.mkdir(0o700, exist_ok=True)
    with NamedTemporaryFile("w", encoding="ascii", dir=path.parent, delete=False) as file:
        try:
            file.write(text)
            file.flush()
            os.chmod(file.name, mode)
            os.replace(file.name, path)
        except OSError:
            os.unlink(file.name)
            raise
