"""`coord certificates`: renews the hosts' TLS certificates, or issues one for a new host."""

import os
from collections.abc import Iterator, Sequence
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import TYPE_CHECKING

import click

from coord.cli.options import FOLDER, option, parsed
from coord.cli.output import REFUSED, WRONG, give_up
from coord.cli.serve.ensemble_files import (
    AUTHORITY,
    AUTHORITY_KEY,
    CERTIFICATE,
    DAYS,
    HTTP_AUTHORITY,
    HTTP_AUTHORITY_KEY,
    HTTP_CERTIFICATE,
    HTTP_SUBJECT,
    INSTALL_CERTIFICATES,
    INSTALL_HTTP_CERTIFICATE,
    OUTPUT,
    TRUSTED,
    folder_of,
    names_of,
    places_in,
    tls_lines,
)
from coord.wire.address import Address

if TYPE_CHECKING:
    from coord.cli.serve.authority import Authority


def authority_class() -> "type[Authority]":
    """Import `Authority`. Exit if `cryptography` is missing, as it may be after an upgrade."""
    try:
        from coord.cli.serve.authority import Authority
    except ImportError as error:
        give_up(
            f"certificates need a package that is not installed ({error}): install coord[server]",
            WRONG,
        )
    return Authority


@click.command()
@click.argument("hosts", nargs=-1, metavar="[HOST[:PORT]]...", callback=parsed(places_in))
@option("--folder", type=FOLDER, default=OUTPUT, help="The folder of `coord init --secure`.")
@option(
    "--also",
    multiple=True,
    metavar="NAME",
    callback=parsed(places_in),
    help="A further name or IP address of the one HOST. May be repeated.",
)
@option("--days", type=click.IntRange(1, 36500), default=DAYS, help="How long they are valid.")
def certificates(hosts: list[Address], folder: Path, also: list[Address], days: int) -> None:
    """Renew the certificates of all hosts, or make one for each HOST.

    \b
      coord certificates             # before they end
      coord certificates 10.0.0.4    # for a new member

    It signs with the authority that `coord init --secure` has made, and writes into each host's
    folder. A renewed certificate has a new key, and keeps its names. No host is contacted: install
    the files there, and running replicas and gateways take them without a restart.

    Exit status: 0 done; 1 a file cannot be read or written; 2 an argument or a file cannot be used.
    """
    if also and len(hosts) != 1:
        raise click.UsageError("--also gives one host further names: name exactly one HOST")
    try:
        authority = _authority_in(folder / AUTHORITY, folder / AUTHORITY_KEY)
        kinds = [(CERTIFICATE, authority, "coord replica")]
        if has_gateways := (folder / HTTP_AUTHORITY).exists():
            theirs = _authority_in(folder / HTTP_AUTHORITY, folder / HTTP_AUTHORITY_KEY)
            kinds.append((HTTP_CERTIFICATE, theirs, HTTP_SUBJECT))
        known = {path.parent.name for path in folder.glob(f"*/{CERTIFICATE}")}
        issued = {}
        for name in dict.fromkeys(map(folder_of, hosts)) or sorted(known):
            kept = _hosts_in(authority, folder / name / CERTIFICATE) if name in known else []
            named = [*(each for each in hosts if folder_of(each) == name), *also]
            for file, signer, subject in kinds:
                text = signer.issue([*kept, *names_of(named)], days, subject)
                issued[folder / name / file] = text, signer.end_after(days)
        if not issued:
            give_up(f"{folder} has no host's certificate to renew: name the hosts", WRONG)
        for path, (text, end) in issued.items():
            _replace(path.with_name(TRUSTED), authority.certificate_pem, 0o644)
            _replace(path, text, 0o600)
            print(f"{path}  ends on {end:%Y-%m-%d}")
    except OSError as error:
        give_up(f"cannot use {error.filename or folder}: {error.strerror}", REFUSED)
    except ValueError as error:
        give_up(str(error), WRONG)
    new = [each for each in hosts if folder_of(each) not in known]
    print("\n".join(_next_steps(new, has_gateways=has_gateways)))


def _authority_in(*paths: Path) -> "Authority":
    try:
        return authority_class().of(*(path.read_bytes() for path in paths))
    except FileNotFoundError as error:
        raise ValueError(
            f"{error.filename} does not exist: name the folder that `coord init --secure` has"
            " written with --folder"
        ) from None
    except ValueError as error:
        raise ValueError(
            f"cannot sign with {paths[0]} and {paths[1]}: {error}; nothing was written"
        ) from None


def _hosts_in(authority: "Authority", path: Path) -> list[str]:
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


def _next_steps(new: Sequence[Address], *, has_gateways: bool) -> Iterator[str]:
    yield "\nCopy each host's folder there. In that folder, as root:"
    yield from (f"  {line}" for line in INSTALL_CERTIFICATES)
    if has_gateways:
        yield f"  {INSTALL_HTTP_CERTIFICATE}"
    yield "A running replica or gateway takes the files without a restart."
    for place in new:
        yield f"\nThe configuration of a new member at {place.host} needs, beside `join`:"
        yield from (f"  {line}" for line in tls_lines(place))
