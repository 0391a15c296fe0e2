"""A fixture that gives the in-memory ensembles of `coord.client.testing` a super user."""

import pytest

from coord.core.state.genesis import Settings
from coord.core.state.passwords import digest_id


@pytest.fixture
def with_super_user(monkeypatch):
    """Give in-memory ensembles the super user `super:secret`, who may change their settings."""

    def settings(level, password_key, path_key, _super_digest, **more):
        return Settings(level, password_key, path_key, digest_id(b"super:secret"), **more)

    monkeypatch.setattr("coord.client.testing.servers.Settings", settings)
