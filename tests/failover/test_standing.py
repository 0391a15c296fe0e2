"""What `status` says of a group of three sidecars, in virtual time."""

import signal

import trio

from coord.programs.failover import operations
from coord.programs.failover.rules.standing import Verdict, standing
from tests.failover.service import PATH, T


async def test_a_group_whose_sidecars_are_all_dead_is_down(service):
    for each in await service.begin():
        each.kill_sidecar()
    await trio.sleep(1.5 * T)
    assert (service.primary, await service.verdict()) == ("a", Verdict.DOWN)


async def test_a_group_without_a_fit_standby_is_at_risk_until_the_others_are_forgotten(service):
    _, b, c = await service.begin()
    b.failing.add("check")
    await trio.sleep(T)
    assert await service.verdict() is Verdict.WELL
    await c.process.stop(signal.SIGINT)
    assert await service.verdict() is Verdict.AT_RISK
    await b.process.stop(signal.SIGINT)
    for name in "bc":
        assert await service.verdict() is Verdict.AT_RISK
        await operations.forget(service.zk, PATH, name)
    await trio.sleep(T / 4)
    assert (await service.verdict(), await service.states()) == (Verdict.WELL, {"a": "primary"})


async def test_the_standbys_of_a_new_term_have_one_timeout_to_follow(service):
    a, _, c = await service.begin()
    await trio.sleep(T)
    a.failing.add("follow")
    c.failing.add("follow")
    await service.switch("b")
    await trio.sleep(0.9 * T)
    assert await service.verdict() is Verdict.WELL
    await trio.sleep(0.3 * T)
    assert await service.verdict() is Verdict.AT_RISK


async def test_an_absent_copy_stays_listed_across_a_fail_over_and_delays_none(service):
    a, b, c = await service.begin()
    await c.process.stop(signal.SIGINT)
    await service.switch("b")
    await service.settle()
    row = standing(await operations.read(service.zk, PATH), "c")
    assert (await service.states())["c"] == row.state == "absent"
    assert row.host == "host-c"
    for each in (a, b):
        each.lose_power()
    await trio.sleep(1.5 * T)
    for each in (a, b):
        each.start()
    await service.until(lambda: service.ran("promote"), T / 4)


async def test_an_idle_group_writes_nothing(service):
    await service.begin()
    await trio.sleep(1.5 * T)
    before = await service.zk.exists(await service.zk.create("/before"))
    await trio.sleep(3 * T)
    assert (await service.zk.exists(await service.zk.create("/after"))).czxid == before.czxid + 1
