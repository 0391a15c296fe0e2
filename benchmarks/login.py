"""The unprivileged user that benchmark clients log in as with --secure."""

import functools
import ssl
from pathlib import Path
from typing import Any

import attrs

from coord import client
from tests.support.secure_servers import SecureEnsemble
from tests.support.servers import ProcessEnsemble

SUBTREE = "/benchmark"
"""The only subtree that the benchmark's user is granted access to."""


@attrs.frozen
class BenchmarkLogin:
    """What a client needs to use a secure ensemble."""

    authority: Path
    tls: ssl.SSLContext
    """A TLS context that trusts the ensemble's certificate authority."""
    credential: str
    """The login as NAME:PASSWORD, for the `digest` scheme."""


@functools.cache
def login_at(ensemble: ProcessEnsemble) -> BenchmarkLogin | None:
    """Return the login for a running ensemble, or None if it is not secure.

    The first call adds the user.
    """
    if not isinstance(ensemble, SecureEnsemble):
        return None
    return BenchmarkLogin(ensemble.authority, ensemble.tls, ensemble.add_user("benchmark", SUBTREE))


def coord_options(login: BenchmarkLogin | None) -> dict[str, Any]:
    """Return the arguments with which coord's client logs in over TLS."""
    if login is None:
        return {}
    return {"tls": client.Tls(ca=login.authority), "auth": [("digest", login.credential)]}


def kazoo_options(login: BenchmarkLogin | None) -> dict[str, Any]:
    """Return the arguments with which kazoo logs in over TLS."""
    if login is None:
        return {}
    return {
        "use_ssl": True,
        "ca": str(login.authority),
        "auth_data": [("digest", login.credential)],
    }
