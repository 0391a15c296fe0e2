"""What `switch` refuses, and `forget`. The rules for a switch are in test_sidecar.py."""

import pytest
import trio

from coord.programs.failover.operations import forget, read, switch
from coord.programs.failover.znodes import STATE, RefusedError
from tests.failover.service import PATH, T


async def test_a_switch_to_the_primary_or_to_a_stranger_demotes_nobody(service):
    await service.begin()
    assert await service.switch("a") == "a"
    with pytest.raises(RefusedError, match="d cannot be promoted: its sidecar is not connected"):
        await service.switch("d")
    assert service.ran("demote") == []


async def test_a_second_switch_is_refused_while_the_first_is_under_way(service):
    a, _, _ = await service.begin()
    a.seconds["demote"] = T / 4
    service.nursery.start_soon(service.switch, "b")
    await service.until(lambda: not service.primary)
    with pytest.raises(RefusedError, match="there is no primary to hand over"):
        await service.switch("c")
    with pytest.raises(RefusedError, match="another switch is under way"):
        await service.switch("c", force=True)
    await service.elects("b")


@pytest.mark.parametrize("force", [True, False], ids=["forced", "after a fail-over"])
async def test_a_switch_does_not_take_another_operators_for_its_own_success(service, force):
    a, b, c = await service.begin()
    b.is_lagging = c.is_lagging = True
    a.writes += 1
    a.seconds["demote"] = T / 4

    async def overtake(zk):
        await service.until(lambda: not service.primary)
        service.servers.partition(zk)
        await service.servers.expire(zk)
        if not force:
            a.lose_power()
            b.failing.add("check")
            await service.elects("c")
            b.failing.clear()
            await service.settle()
        assert await service.switch("b", force=force) == "b"
        service.servers.heal()

    async with service.servers.connect() as zk:
        service.nursery.start_soon(overtake, zk)
        with pytest.raises(RefusedError, match="given up, and another switch has made b the"):
            await switch(zk, PATH, "b", force=False, say=print)
    assert b.writes < a.writes


async def test_a_first_promotion_that_fails_leaves_the_path_unused(service):
    service["a"].failing.add("promote")
    with pytest.raises(RefusedError, match="the promotion of a has failed"):
        await service.begin()
    assert (await read(service.zk, PATH)).election.is_unused


async def test_a_forgotten_host_is_no_longer_listed_or_fenced(service):
    a, _, _ = await service.begin()
    a.lose_power()
    with pytest.raises(RefusedError, match="the sidecar of a lives"):
        await forget(service.zk, PATH, "a")
    await service.elects("b")
    await forget(service.zk, PATH, "a")
    await service.settle()
    assert await service.states() == {"b": "primary", "c": "standby"}
    await service.switch()
    assert service.given("promote", "UNFENCED") == [""]
    with pytest.raises(RefusedError, match="has no member a"):
        await forget(service.zk, PATH, "a")


async def test_forgetting_the_last_hosts_empties_path_and_makes_no_stranger_a_candidate(service):
    a, _, _ = await service.begin()
    for each in service.copies:
        each.lose_power()
    await trio.sleep(1.5 * T)
    assert await service.states() == {"a": "unfenced", "b": "absent", "c": "absent"}
    for name in "abc":
        await forget(service.zk, PATH, name)
    a.start()
    await trio.sleep(T / 4)
    assert (service.primary, await service.states()) == ("", {"a": "behind"})


async def test_the_election_that_0_19_has_stored_is_read(service):
    """A field that is added later must not make it foreign data: its primary would be demoted."""
    stored = (
        b'{"phase": "primary", "holder": "a", "token": 7, "last_primary": "a", "floor": 3,'
        b' "begun_by": {"to": "a", "token": 6, "force": false}, "candidates": ["a", "b"],'
        b' "final_position": null, "unfenced": ["c"]}'
    )
    await service.zk.create(PATH + STATE, stored, makepath=True)
    election = (await read(service.zk, PATH)).election
    assert (election.primary, election.token, election.unfenced) == ("a", 7, ("c",))


async def test_an_election_that_is_missing_or_spoilt_is_refused_with_advice(service):
    with pytest.raises(RefusedError, match="no sidecar has run at /db/primary"):
        await read(service.zk, PATH)
    await service.zk.create(PATH + STATE, b"{}", makepath=True)
    with pytest.raises(RefusedError, match="/db/primary/state has foreign data"):
        await read(service.zk, PATH)
