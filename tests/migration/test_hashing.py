"""The new ensemble learns the old one's digest algorithm."""

import pytest

from coord.client import testing
from coord.client.administration import alter
from coord.migration.hashing import hash_alike
from coord.state.genesis import Settings
from coord.state.passwords import DEFAULT_ALGORITHMS, digest_id
from coord.wire.requests import ReconfigRequest


@pytest.fixture
def with_super_user(monkeypatch):
    """Found the kit's ensembles with a super user, who may change their settings."""

    def settings(level, password_key, path_key, _super_digest, **more):
        return Settings(level, password_key, path_key, digest_id(b"super:secret"), **more)

    monkeypatch.setattr("coord.client.testing.servers.Settings", settings)


@pytest.mark.usefixtures("with_super_user")
async def test_a_guess_adds_algorithms_once_and_removes_none(autojump_clock):
    async with testing.ensemble(1) as servers, servers.connect() as zk:
        await zk.add_auth("digest", b"super:secret")
        assert await hash_alike(zk, DEFAULT_ALGORITHMS, []) == ""
        assert f"passwords with {DEFAULT_ALGORITHMS[0]} and " in await hash_alike(zk, None, [32])
        assert await hash_alike(zk, None, [32]) == ""


@pytest.mark.usefixtures("with_super_user")
async def test_a_trial_changes_no_algorithm(autojump_clock):
    async with testing.ensemble(1) as servers, servers.connect() as zk:
        await zk.add_auth("digest", b"super:secret")
        wanted = ReconfigRequest("digest_algorithm=SHA3-256", None, None, -1)
        assert (await alter(zk, wanted, is_trial=True)).digest_algorithms == ("SHA3-256",)
        assert await hash_alike(zk, DEFAULT_ALGORITHMS, []) == ""
