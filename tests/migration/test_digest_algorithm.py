"""How `coord migrate` finds the old ensemble's digest algorithm, and sets it in the new one."""

from types import SimpleNamespace

import pytest
import trio

from coord.base.wire.requests import ReconfigRequest
from coord.client import testing
from coord.core.state.passwords import DEFAULT_ALGORITHMS
from coord.programs.admin_requests import alter
from coord.programs.migration import digest_algorithm
from coord.programs.migration.digest_algorithm import hash_alike, probed_algorithms
from tests.support.super_user import with_super_user

__all__ = ["with_super_user"]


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


@pytest.mark.parametrize(
    ("busy", "refusal", "said"),
    [
        (2, "", "now hashes passwords with SHA3-256, as the old one does"),
        (2, "unknown key", "refuses that algorithm: upgrade every replica"),
        (digest_algorithm.ATTEMPTS, "", "refuses that algorithm: another change"),
    ],
)
async def test_a_busy_ensemble_is_asked_again(monkeypatch, autojump_clock, busy, refusal, said):
    refusals = iter([*["another change"] * busy, refusal])

    async def alter(_zk, _request, *, is_trial=False):
        told = "" if is_trial else next(refusals)
        is_busy = told == "another change"
        return SimpleNamespace(refusal=told, is_busy=is_busy, digest_algorithms=("SHA-1",))

    monkeypatch.setattr(digest_algorithm, "alter", alter)
    try:
        outcome = await hash_alike(None, ("SHA3-256",), [])
    except ValueError as error:
        outcome = str(error)
    assert said in outcome
    assert trio.current_time() == pytest.approx(busy * digest_algorithm.ASK_AGAIN_S)


async def test_a_probe_finds_the_algorithm_or_says_that_coord_lacks_it(servers, monkeypatch):
    monkeypatch.setattr(digest_algorithm, "connect", lambda _source: servers.connect())
    assert await probed_algorithms(None) == DEFAULT_ALGORITHMS
    monkeypatch.setattr(digest_algorithm, "algorithms_of", lambda _credential, _hash: ())
    with pytest.raises(ValueError, match="an algorithm that coord lacks"):
        await probed_algorithms(None)
