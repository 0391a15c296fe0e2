"""A fixture with a folder of valid and broken certificates and keys, for tests of TLS settings."""

from datetime import UTC, datetime

import pytest

from coord.server.config import credentials
from tests.support.certificates import LONG_AGO, Authority


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("certificates")
    authority = Authority(folder)
    authority.sign("good")
    authority.sign("expired", not_after=LONG_AGO)
    Authority(folder, "stranger").sign("foreign")
    Authority(folder, "issuer", authority).sign("chain", not_after=datetime(3001, 1, 1, tzinfo=UTC))
    (folder / "junk.pem").write_text("certificate")
    (folder / "junk.key").write_text("-----BEGIN PRIVATE KEY-----\nAAAA\n")
    (folder / "locked.key").write_text("-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n")
    return folder


def files(folder, names, client_auth="need"):
    """Return the `CredentialFiles` in `folder` for `names`: "CERTIFICATE KEY [AUTHORITY]"."""
    certificate, key, *rest = names.split()
    authority = folder / f"{rest[0]}.pem" if rest else None
    own = folder / f"{certificate}.pem", folder / f"{key}.key"
    return credentials.CredentialFiles(*own, authority, client_auth)
