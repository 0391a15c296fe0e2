"""A fixture that gives the test kit's ensembles a super user."""

import pytest

from coord.state.genesis import Settings
from coord.state.passwords import digest_id


@pytest.fixture
def with_super_user(monkeypatch):
    """Give the test kit's ensembles a super user, who may change the ensemble's settings."""

    def settings(level, password_key, path_key, _super_digest, **more):
        return Settings(level, password_key, path_key, digest_id(b"super:secret"), **more)

    monkeypatch.setattr("coord.client.testing.servers.Settings", settings)
