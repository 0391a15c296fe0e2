"""The file of `coord user add --env-file`, and the copy of the authority beside it.

They are written before the user is added, so no failure loses the password. An existing file is
never reused, because it may have the leaked password of a removed user.
"""

import os
import shlex
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.parse import quote

from coord.base.frozen import define
from coord.base.host.pem import read_pem
from coord.base.host.pem_blocks import blocks_in
from coord.base.text.env_file import ENV_FILE
from coord.cli.connecting import client_config
from coord.cli.new_files import write_all
from coord.cli.output import REFUSED, WRONG, cannot_be_used, explained, give_up, warn
from coord.client import ClientConfig, Tls
from coord.client._base.client_config import Hosts


@define
class NewUser:
    """What the command knows about the user that it is to add."""

    name: str
    may_exist: bool = False
    """Whether the servers have added it, or may have without a reply."""


def refuse_existing(path: Path) -> None:
    """Exit if anything has this name, even a broken link."""
    if os.path.lexists(path):
        give_up(f"{path} exists already, so nothing was changed: name a new file", REFUSED)


@contextmanager
def env_file_for(user: NewUser, password: str, hosts: str, path: Path) -> Iterator[None]:
    """Write the files. Remove them if the block fails, and certainly has not added the user."""
    with explained(
        {
            ValueError: (WRONG, str),
            OSError: (REFUSED, lambda error: f"no user was added: {cannot_be_used(error, path)}"),
        }
    ):
        config = client_config(hosts)
        texts = [*_texts(path, config, f"digest:{user.name}:{password}")]
        new_folders = [each for each in path.parents if not each.exists()]
        write_all(texts, path.parent)
    files = [path.with_name(name) for name, _text, _mode in texts]
    listed = " and ".join(map(str, files))
    try:
        yield
    except BaseException:
        if user.may_exist:
            warn(
                f"kept {listed}. If `coord user list` lacks {user.name}, delete that and try again"
            )
        else:
            _remove(files, new_folders)
        raise
    warn(f"wrote {listed}. Programs need {ENV_FILE}={shlex.quote(str(path.absolute()))}")
    if config.tls is not None and config.tls.certificate is not None:
        warn(f"{path} names no client certificate: if the servers demand one, add the user's own")


def _remove(files: list[Path], folders: list[Path]) -> None:
    for file in files:
        file.unlink(missing_ok=True)
    for folder in folders:
        with suppress(OSError):  # another command has put its files there
            folder.rmdir()


def _texts(path: Path, config: ClientConfig, auth: str) -> Iterator[tuple[str, str, int]]:
    """Yield each new file's name, text and mode.

    The caller's certificate, key and other settings are left out: they are the super user's.
    """
    variables = {"COORD_HOSTS": _connection_string(config.hosts), "COORD_AUTH": auth}
    tls, copy = config.tls, path.with_name(f"{path.stem}-authority.pem")
    if tls is not None:
        variables |= _tls_variables(tls, copy.name)
    text = "".join(f"{name}={shlex.quote(value)}\n" for name, value in variables.items())
    yield path.name, text, 0o600
    if tls is not None and tls.ca is not None:
        authority = _certificates_in(tls.ca)
        if not os.path.lexists(copy):
            yield copy.name, authority, 0o644
        elif _certificates_in(copy) != authority:
            give_up(
                f"{copy} exists already, and has another authority, so nothing was changed: move it"
                " away, or name another file",
                REFUSED,
            )


def _connection_string(hosts: Hosts) -> str:
    with suppress(ValueError):
        if Hosts.parse(str(hosts)) == hosts:
            return str(hosts)
    return f"zk://{quote(str(hosts), safe='/:,[]')}"  # the chroot needs escapes


def _tls_variables(tls: Tls, authority: str) -> dict[str, str]:
    if authority.startswith(("~", "$")):  # the client would expand them
        authority = f"./{authority}"
    trust = {"COORD_TLS_CA": authority.replace("$", "$$")} if tls.ca else {"COORD_TLS": "true"}
    return trust | ({} if tls.check_hostname else {"COORD_TLS_CHECK_HOSTNAME": "false"})


def _certificates_in(path: Path) -> str:
    """Return a PEM file's certificates. The same file may have a private key."""
    blocks = blocks_in(read_pem(path))
    return b"".join(each.tidied for each in blocks if each.label.endswith(b"CERTIFICATE")).decode()
