"""The numbered rules of `failover.rules`, as stories of three sidecars in virtual time."""

import math
import signal

import pytest
import trio

from coord import client
from coord.programs.failover import operations
from coord.programs.failover.rules.actions import Cause
from coord.programs.failover.znodes import STATE, RefusedError
from tests.failover.service import PATH, Copy, T

# Rule 1


async def test_a_name_is_announced_only_between_its_promotion_and_the_next(service):
    a, b, _ = await service.begin()
    a.seconds["demote"] = b.seconds["promote"] = T / 4
    a.failing.add("check")
    for hook in ("demote", "promote"):
        await service.until(lambda hook=hook: service.ran(hook))
        await trio.sleep(T / 5)
        assert service.announced == ["a", ""]
    await service.elects("b")
    assert (service.announced, service.primaries) == (["a", "", "b"], ["b"])


async def test_each_term_has_a_greater_token_which_its_demotion_gets_too(service):
    await service.begin()
    for name in "ba":
        await service.switch(name)
        await trio.sleep(T / 4)
    demoted = [int(each) for each in service.given("demote", "TOKEN")]
    promoted = [int(each) for each in service.given("promote", "TOKEN")]
    assert demoted[0] < promoted[0] == demoted[1] < promoted[1]


# Rule 2


async def test_three_failed_checks_in_a_row_end_a_term_and_two_do_not(service):
    a, _, _ = await service.begin()
    for failures in (2, 2, 3):
        assert service.announced == ["a"]
        service.journal.clear()
        a.failing.add("check")
        await service.until(lambda n=failures: service.ran("check").count("a") >= n)
        await trio.sleep(T / 50)
        a.failing.clear()
        await trio.sleep(T / 5)
    assert service.announced == ["a", "", "b"]


async def test_the_checks_of_a_primary_that_is_gone_follow_at_once(service):
    a, _, _ = await service.begin()
    a.failing, a.cause = {"check"}, Cause.GONE
    await service.elects("b", T / 7)
    service.journal.clear()
    await trio.sleep(T)
    assert service.ran("check").count("a") <= 11, "only until its term has ended"


async def test_checks_run_every_tenth_of_the_timeout_although_they_take_time(service):
    a, _, _ = await service.begin()
    a.seconds["check"] = T / 30
    await trio.sleep(T)
    assert service.ran("check").count("a") == 10


async def test_a_copy_whose_check_fails_is_not_promoted_even_by_force(service):
    a, b, _ = await service.begin()
    b.failing.add("check")
    await trio.sleep(T / 5)
    with pytest.raises(RefusedError, match="b cannot be promoted: --check has exited with 1"):
        await service.switch("b", force=True)
    a.failing.add("check")
    await service.elects("c", T / 2)
    assert await service.states() == {"a": "sick", "b": "sick", "c": "primary"}


# Rule 3


async def test_the_greatest_position_wins_as_read_after_the_demotion(service):
    a, b, c = await service.begin()
    b.writes += 1
    c.seconds["check"] = T / 10
    a.seconds["demote"] = T / 4
    a.failing.add("check")
    await service.until(lambda: service.ran("demote"))
    await trio.sleep(T / 4 - T / 50)
    c.writes += 2
    assert await service.elects("bc") is c


async def test_one_failed_check_does_not_pass_over_the_freshest_copy(service):
    a, _, c = await service.begin()
    c.writes += 1
    a.seconds["demote"] = T / 20
    a.failing.add("check")
    await service.until(lambda: service.ran("demote"))
    c.failing.add("check")
    await trio.sleep(T / 10)
    c.failing.clear()
    assert await service.elects("bc") is c


@pytest.mark.parametrize(("freshest", "winner"), [("c", "c"), ("", "b")], ids=["fresher", "tie"])
async def test_after_a_power_cut_the_election_waits_for_the_late_hosts(service, freshest, winner):
    a, b, c = await service.begin()
    await service.switch("b")
    await service.settle()
    for each in service.copies:
        each.lose_power()
        each.writes += each.name == freshest
    await trio.sleep(1.5 * T)
    c.failing.add("check")  # it is still starting
    for step in (a.start, c.start, b.start, lambda: None, c.failing.clear):
        step()
        await trio.sleep(T / 6)
    await service.until(lambda: service.ran("promote"))
    assert service.ran("promote") == [winner]


async def cut_power(service):
    """Boot all hosts anew. Only c has the last write, and it still loads its data."""
    a, b, c = await service.begin()
    for each in (a, b, c):
        each.lose_power()
        each.findings["is_cold"] = True
    c.writes += 1
    c.failing, c.cause = {"check"}, Cause.STARTING
    await trio.sleep(1.5 * T)
    for each in (a, b, c):
        each.start()
    await trio.sleep(3 * T)
    assert service.ran("promote") == []
    return c


async def test_after_a_power_cut_the_election_waits_for_a_copy_that_loads_its_data(service):
    c = await cut_power(service)
    c.cause = Cause.OTHER  # it is too busy to answer
    await trio.sleep(T / 2)
    c.failing.clear()
    assert await service.elects("abc") is c


@pytest.mark.parametrize("cause", [Cause.GONE, Cause.OTHER], ids=["dies", "hangs"])
async def test_a_copy_that_stops_loading_is_awaited_no_longer(service, cause):
    (await cut_power(service)).cause = cause
    await service.elects("a", 1.3 * T)


async def test_standbys_that_have_run_throughout_do_not_wait_for_a_restarting_primary(service):
    a, _, _ = await service.begin()
    a.failing, a.cause = {"check"}, Cause.STARTING
    await service.elects("b", T / 2)


# Rule 4


async def test_a_primary_that_crashes_just_after_its_promotion_is_elected_again(service):
    """Its disk has a little less than the position at which it was elected."""
    a, b, c = await service.begin()
    await trio.sleep(T)
    a.writes += 2
    await trio.sleep(T / 5)
    c.failing.add("follow")
    a.lose_power()
    await service.elects("b", 2 * T)
    b.lose_power()
    b.writes -= 1
    await trio.sleep(1.5 * T)
    b.start()
    await service.until(lambda: service.ran("promote") == ["b", "b"])


async def test_the_floor_is_no_more_than_the_primary_would_show_after_a_restart(service):
    a, _, _ = await service.begin()
    a.writes, a.findings["lasting"] = 9, 7
    await trio.sleep(T)
    assert (await operations.read(service.zk, PATH)).election.floor == 7


async def test_a_standby_that_is_far_behind_is_promoted_only_by_force(service):
    a, b, c = await service.begin()
    b.is_lagging = c.is_lagging = True
    a.writes += 1
    await trio.sleep(0.8 * T)
    a.failing.add("check")
    await trio.sleep(T)
    assert await service.states() == {"a": "sick", "b": "behind", "c": "behind"}
    assert await service.switch("c", force=True) == "c"
    assert service.ran("promote") == ["c"]


async def test_a_copy_that_has_not_followed_is_no_candidate_whatever_its_position(service):
    _, b, c = await service.begin()
    c.failing.add("follow")
    await service.switch("b")
    await service.settle()
    c.writes += 100
    b.failing.add("check")
    assert (await service.elects("ac")).name == "a"


async def test_a_primary_whose_position_falls_loses_its_term(service):
    a, _, _ = await service.begin()
    a.writes += 2
    await trio.sleep(T / 5)
    a.writes -= 1
    await service.elects("b", T / 2)
    assert "a: it has lost data, for its position has fallen" in a.said


# Rule 5


async def test_a_primary_without_coord_is_demoted_before_another_is_promoted(service):
    a, _, _ = await service.begin()
    a.seconds = {"demote": T / 3, "check": T / 5}
    service.servers.partition(a.process.zk)
    await service.elects("b")
    assert service.overlaps == []
    service.servers.heal()
    await trio.sleep(T)
    assert await service.states() == {"a": "standby", "b": "primary", "c": "standby"}


async def test_a_sidecar_whose_client_fails_for_good_demotes_before_it_exits(service):
    a, _, _ = await service.begin()
    service.servers.crash(a.process.zk)
    await a.process.ended.wait()
    assert isinstance(a.process.result, client.ClientClosed)
    assert service.primaries == []


async def test_a_primary_outlasts_a_short_outage_of_coord(service):
    await service.begin()
    service.servers.stop(1)
    await trio.sleep(T / 5)
    service.servers.start(1)
    await trio.sleep(T)
    assert (service.ran("demote"), service.announced) == ([], ["a"])


async def test_nobody_is_promoted_while_the_demotion_fails(service):
    a, _, _ = await service.begin()
    a.failing |= {"check", "demote"}
    await trio.sleep(1.5 * T)
    assert (service.ran("promote"), (await service.states())["a"]) == ([], "demoting")
    a.failing.remove("demote")
    await service.elects("b")
    assert service.overlaps == []


# Rule 6


async def test_a_promotion_that_hangs_is_ended_and_undone_and_its_copy_ranks_last(service):
    a, b, c = await service.begin()
    b.writes += 1
    b.seconds["promote"] = math.inf
    a.failing.add("check")
    await service.elects("c")
    changes = [each[:2] for each in service.journal if each.hook in ("promote", "demote")]
    assert changes == [("a", "demote"), ("b", "promote"), ("b", "demote"), ("c", "promote")]
    assert "b: --promote was killed after 4 s" in b.said
    b.seconds.clear()
    await service.settle()
    c.failing.add("check")
    a.failing.clear()
    b.writes += 1
    assert await service.elects("ab") is b, "the announcement has ended its penalty"


# Rule 7


async def test_a_restarted_sidecar_continues_the_term(service):
    a, _, _ = await service.begin()
    assert await a.process.stop() == signal.SIGTERM
    await trio.sleep(0.7 * T)
    a.start()
    await trio.sleep(T / 2)
    a.kill_sidecar()
    a.start()
    await trio.sleep(1.2 * T)
    assert (service.ran("demote"), service.ran("promote"), service.announced) == ([], [], ["a"])


async def test_a_predecessor_that_still_runs_exits(service):
    a, _, _ = await service.begin()
    old = a.process
    a.start()
    await old.ended.wait()
    assert "another sidecar has taken over as a" in str(old.result)
    await trio.sleep(T / 4)
    assert (service.ran("demote"), service.announced) == ([], ["a"])


@pytest.mark.parametrize(("host", "is_primary"), [("host-a", False), ("elsewhere", True)])
async def test_a_namesake_is_demoted_and_waits(service, host, is_primary):
    a, _, _ = await service.begin()
    namesake = Copy(service, "a")
    namesake.host, namesake.is_primary, namesake.writes = host, is_primary, a.writes
    namesake.start()
    await trio.sleep(T / 2)
    assert (a.process.result, service.primaries, service.announced) == (None, ["a"], ["a"])
    assert not namesake.is_primary
    assert "a sidecar on host-a has the name a. This one waits until it is gone" in namesake.said


async def test_a_primary_whose_sidecar_vanishes_is_unfenced_until_it_is_demoted(service):
    a, _, _ = await service.begin()
    a.kill_sidecar()
    await service.elects("b")
    await trio.sleep(T / 4)
    await service.switch("c")
    assert service.given("promote", "UNFENCED") == ["a", "a"]
    a.failing.add("demote")
    a.start()
    await trio.sleep(T / 4)
    assert (await service.states())["a"] == "unfenced"
    a.failing.clear()
    await trio.sleep(T / 4)
    assert ((await service.states())["a"], service.primaries) == ("standby", ["c"])


async def test_sigint_demotes_even_if_coord_answers_but_takes_no_writes(service):
    a, _, _ = await service.begin()
    await service.zk.set_acls(
        PATH + STATE, [client.Acl(client.Permission.READ, client.Id("world", "anyone"))]
    )
    service.nursery.start_soon(a.process.stop, signal.SIGINT)
    await service.until(lambda: not a.is_primary, T / 2)
    await a.process.ended.wait()
    assert a.process.result == signal.SIGINT


async def test_sigint_demotes_and_hands_over_at_once(service):
    a, _, _ = await service.begin()
    assert await a.process.stop(signal.SIGINT) == signal.SIGINT
    await service.elects("b", T / 10)
    assert (service.overlaps, service.given("promote", "UNFENCED")) == ([], [""])


async def test_sigint_fails_if_the_demotion_does(service):
    a, _, _ = await service.begin()
    a.failing.add("demote")
    assert "a may still be a primary" in str(await a.process.stop(signal.SIGINT))
    await service.elects("b")
    assert service.given("promote", "UNFENCED") == ["a"]


# Rule 8


async def test_standbys_follow_after_each_announcement_and_then_every_timeout(service):
    _, _, c = await service.begin()
    await service.switch("b")
    await trio.sleep(1.5 * T)
    assert sorted(service.ran("follow")) == ["a", "a", "c", "c"]
    assert set(service.given("follow", "PRIMARY")) == {"b"}
    c.failing.add("follow")
    await trio.sleep(T)
    assert service.ran("follow").count("c") > 5


async def test_no_standby_follows_a_primary_whose_check_has_failed(service):
    a, b, c = await service.begin()
    c.writes += 1
    b.failing.add("follow")
    await service.until(lambda: service.ran("follow"))
    a.failing.add("check")
    await trio.sleep(T / 9)
    service.journal.clear()
    await service.elects("c")
    assert "a" not in service.given("follow", "PRIMARY")


async def test_a_starting_sidecar_demotes_a_copy_that_has_no_term(service):
    a, b, _ = service.copies
    a.start(has_data=False)
    await service.elects("a", T / 10)
    b.is_primary = True
    b.start(has_data=False)
    await trio.sleep(T / 10)
    assert service.primaries == ["a"]


# Rule 9


async def test_a_switch_waits_until_the_standby_has_the_last_write(service):
    a, b, _ = await service.begin()
    b.is_lagging = True
    a.writes += 1

    async def catch_up():
        await trio.sleep(T / 3)
        b.is_lagging = False

    service.nursery.start_soon(catch_up)
    assert await service.switch("b") == "b"
    assert (b.writes, service.overlaps) == (6, [])


async def test_a_switch_to_a_standby_that_does_not_catch_up_fails_and_loses_nothing(service):
    a, b, _ = await service.begin()
    b.is_lagging = True
    a.writes += 1
    with pytest.raises(RefusedError, match="given up, and an election has made a the primary"):
        await service.switch("b")


async def test_a_switch_fails_if_the_demotion_has_cost_the_primary_its_last_writes(service):
    a, b, c = await service.begin()
    b.is_lagging = c.is_lagging = True
    a.writes += 1
    a.seconds["demote"] = T / 10
    await trio.sleep(T / 8)

    async def forget_a_write():
        await service.until(lambda: service.ran("demote"))
        a.writes -= 1

    service.nursery.start_soon(forget_a_write)
    with pytest.raises(RefusedError, match="given up"):
        await service.switch("b")


async def test_a_switch_fails_if_the_primary_has_just_lost_its_last_writes(service):
    a, b, c = await service.begin()
    b.is_lagging = c.is_lagging = True
    a.writes += 1
    await trio.sleep(T / 8)
    a.writes -= 1
    await service.until(lambda: any("lost data" in each for each in a.said))
    with pytest.raises(RefusedError, match="given up"):
        await service.switch("b")


async def test_a_switch_fails_if_the_primarys_host_reboots_instead_of_handing_over(service):
    a, b, c = await service.begin()
    b.is_lagging = c.is_lagging = True
    a.writes += 1
    a.lose_power()
    a.writes -= 1
    a.start()
    with pytest.raises(RefusedError, match="given up"):
        await service.switch("b")


# Rule 10


async def test_sidecars_at_an_unused_path_only_check_even_without_coord(service):
    a, _, c = service.copies
    a.is_primary, a.writes = True, 5
    for each in (c, a):
        each.start()
    await trio.sleep(T)
    assert await service.states() == {"a": "waiting", "c": "behind"}
    for name in (None, "c"):
        with pytest.raises(RefusedError, match=r"name the first primary|c .* is far behind a"):
            await service.switch(name)
    service.servers.partition(a.process.zk)
    await trio.sleep(T)
    assert await a.process.stop(signal.SIGINT) == signal.SIGINT
    assert {(each.hook, each.variables["ROLE"]) for each in service.journal} == {
        ("check", ""),
        ("position", ""),
    }


async def test_the_first_primary_is_not_demoted_but_all_others_are_before_it(service):
    a, b, _ = service.copies
    a.is_primary = b.is_primary = True
    b.seconds["demote"] = T / 4
    await service.begin()
    assert (service.overlaps, service.primaries) == ([], ["a"])
    assert "a is demoted" not in a.said


async def test_no_first_primary_is_named_while_a_copy_has_a_harmful_setting(service):
    service["c"].findings["flaws"] = "write `x yes`"
    with pytest.raises(RefusedError, match="c is not prepared: write `x yes`"):
        await service.begin()
    assert (await service.states())["c"] == "sick"
    assert "c: write `x yes`" in service["c"].said
    assert service.ran("demote") == []
    service["c"].findings.clear()
    await trio.sleep(T / 5)
    assert await service.switch("a") == "a"


async def test_no_first_primary_is_named_while_a_copy_loads_its_data(service):
    service["c"].failing, service["c"].cause = {"check"}, Cause.STARTING
    with pytest.raises(RefusedError, match="c still loads its data"):
        await service.begin()


async def test_one_failed_check_after_its_demotion_does_not_hide_a_copy_that_is_ahead(service):
    a, b, _ = service.copies
    a.is_primary, a.seconds["demote"] = True, T / 20
    for each in (a, b):
        each.start()
    await trio.sleep(T / 4)

    async def write_and_restart():
        await service.until(lambda: "a" in service.ran("demote"))
        a.writes += 1
        a.failing.add("check")
        await trio.sleep(T / 10)
        a.failing.clear()

    service.nursery.start_soon(write_and_restart)
    with pytest.raises(RefusedError, match="b cannot be promoted: it is far behind a"):
        await service.switch("b")
    assert service.ran("promote") == []


# Rule 11


async def test_foreign_data_end_no_sidecar_and_no_term(service):
    await service.begin()
    zk = service.zk
    for name in await zk.get_children(PATH):
        await zk.set(f"{PATH}/{name}", b"\xff junk")
    for name in ("junk", "switch", "member-junk", "alive/junk"):
        await zk.create(f"{PATH}/{name}", b"{}")
    await zk.set(PATH, b"junk")
    await trio.sleep(T / 2)
    assert (service.ran("demote"), service.primary) == ([], "a")
    assert await service.states() == {"a": "primary", "b": "standby", "c": "standby"}
    assert await service.switch() == "b"


async def test_a_path_that_is_restored_to_an_earlier_term_is_unused(service):
    await service.begin()
    earlier, _ = await service.zk.get(PATH + STATE)
    await service.switch("b")
    await service.settle()
    await service.zk.set(PATH + STATE, earlier)
    await trio.sleep(T / 2)
    assert (service.primaries, set((await service.states()).values())) == ([], {"waiting"})
    assert await service.switch("b") == "b"


async def test_after_path_is_deleted_an_election_waits_for_the_old_primarys_demotion(service):
    a, b, _ = service.copies
    for each in (a, b):
        each.start(has_data=False)
        await trio.sleep(T / 10)
    a.seconds["demote"] = T / 3
    service.servers.partition(a.process.zk)
    await service.zk.delete(PATH, recursive=True)
    await service.elects("b")
    assert service.overlaps == []


# A wrong command line


async def test_a_timeout_that_the_servers_lower_is_refused_and_nothing_is_touched(service):
    a = service["a"]
    a.timeout = 3 * T
    a.start(has_data=False)
    await a.process.ended.wait()
    assert "--timeout is 12s, but the servers allow 4s at most" in str(a.process.result)
    assert (service.journal, await service.zk.exists(PATH)) == ([], None)


async def test_a_path_with_other_data_is_refused_and_nothing_is_touched(service):
    await service.zk.create("/rate", b"5")
    service["a"].start(path="/rate", has_data=False)
    await service["a"].process.ended.wait()
    assert "/rate has data, but no election" in str(service["a"].process.result)
    data, stat = await service.zk.get("/rate")
    assert (data, stat.cversion, service.journal) == (b"5", 0, [])


@pytest.mark.parametrize("has_election", [False, True])
async def test_a_sidecar_without_access_exits_and_touches_nothing(service, has_election):
    a, b, _ = service.copies
    if has_election:
        b.start(has_data=False)
        await service.elects("b")
    await service.zk.put(PATH, service.primary.encode())
    await service.zk.set_acls(
        PATH, [client.Acl(client.Permission.READ, client.Id("world", "anyone"))]
    )
    a.start(has_data=False)
    await a.process.ended.wait()
    assert isinstance(a.process.result, client.NoAuth)
    assert [each for each in service.journal if each.name == "a"] == []
