"""Rules 12 to 17, as stories of sidecars beside a fake database in virtual time."""

import signal
import subprocess
import sys

import pytest
import trio
from attrs import evolve

from coord.client import testing
from coord.programs.failover.rules.candidates import objection
from coord.programs.failover.rules.lineage import Course, Mark
from coord.programs.failover.rules.standing import Verdict, standing, status_record
from coord.programs.failover.rules.state import Election, Phase, Voters
from coord.programs.failover.znodes import RefusedError, encoded
from tests.failover.database import REPLAYED_AGAIN
from tests.failover.service import T
from tests.failover.voters import Group


@pytest.fixture
async def group(autojump_clock):
    async with (
        testing.ensemble(replicas=1) as servers,
        servers.connect() as zk,
        trio.open_nursery() as nursery,
    ):
        running = Group(servers, zk, nursery)
        nursery.start_soon(running.listen)
        yield running
        nursery.cancel_scope.cancel()


async def diverge(group):
    """Let the primary a die with writes of its own, and return its successor b."""
    a = group["a"]
    for _ in range(10):
        a.database.write()
    a.lose_power()
    successor = await group.elects("b")
    await group.settle()
    return successor


async def half_promote(group, copy):
    """Wait until a copy has stored a new mark, and kill its host before the announcement."""
    database, mark = copy.database, copy.database.mark
    copy.seconds["promote"] = T / 20
    await group.until(lambda: group.ran("promote")[-1:] == [copy.name])
    group.servers.partition(copy.process.zk)
    await group.until(lambda: database.mark > mark)
    copy.lose_power()


# Rule 12


async def test_a_promotion_stores_its_mark_and_no_commit_passes_without_another_voter(group):
    a, b, c = await group.begin()
    a.failing.add("follow"), c.failing.add("follow")
    await group.switch("b")
    assert b.database.lineage.newest_mark == Mark((await group.view()).election.token, 2)
    assert not await group.commit(b, T)
    c.failing.clear()
    assert await group.commit(b)


async def test_a_token_exceeds_the_marks_that_coord_has_forgotten(group):
    group["a"].database.write(mark=10**15)
    a, _, _ = await group.begin()
    assert a.database.mark == (await group.view()).election.token > 10**15


# Rule 13


async def test_a_standby_acknowledges_only_once_it_has_replayed_the_terms_mark(group):
    a, b, c = await group.begin()
    a.failing.add("follow"), c.failing.add("follow")
    await group.switch("b")
    c.failing.clear()
    c.database.is_replaying = False
    assert not await group.commit(b, 2 * T)
    assert c.database.log == b.database.log
    c.database.is_replaying = True
    assert await group.commit(b)


async def test_a_standby_that_has_passed_the_fork_does_not_connect(group):
    a, b, c = await group.begin()
    await diverge(group)
    a.failing.add("rewind")
    a.boot()
    await trio.sleep(T)
    assert (a.database.source, await group.states()) == (
        None,
        {"a": "behind", "b": "primary", "c": "standby"},
    )
    with pytest.raises(RefusedError, match="a cannot be promoted: it has not followed b"):
        await group.switch("a")
    c.lose_power()
    assert not await group.commit(b)


async def test_a_copy_whose_promotion_chose_the_same_timeline_neither_connects_nor_is_rewound(
    group,
):
    a, b, c = await group.begin()
    a.lose_power()
    await half_promote(group, b)
    a.boot()
    primary = await group.elects("ac")
    assert await group.commit(primary)
    assert primary.database.lineage.history == b.database.lineage.history
    b.boot()
    await trio.sleep(2 * T)
    assert (b.database.course, b.database.source) == (Course.REBUILD, None)
    assert group.ran("rewind") == []
    assert c.database.log == a.database.log


# Rule 14


async def test_a_replaced_primary_that_nobody_demotes_gets_no_commit_acknowledged(group):
    a, b, c = await group.begin()
    b.seconds["promote"] = T / 10
    a.kill_sidecar()
    await group.until(lambda: group.ran("promote"))
    assert a.database.is_primary
    assert (b.database.source, c.database.source) == (None, None)
    assert not await group.commit(a, 2 * T)
    assert await group.commit(b)


async def test_a_voter_that_is_not_detached_does_not_vote(group):
    a, _, c = await group.begin()
    c.failing.add("detach")
    a.kill_sidecar()
    await trio.sleep(2.5 * T)
    assert group.ran("promote") == []
    entry = await group.commit(a)
    c.failing.clear()
    assert entry in (await group.elects("bc")).database.log


async def test_a_voter_whose_detachment_fails_does_not_vote_although_it_has_no_source(group):
    """A statement of a step that was cut off might still connect it."""
    a, _, c = await group.begin()
    c.failing |= {"follow", "detach"}
    c.database.source = None
    a.lose_power()
    await trio.sleep(2.5 * T)
    assert group.ran("promote") == []


async def test_a_standby_that_has_missed_the_vacancy_is_detached_during_the_promotion(group):
    a, b, c = await group.begin()
    await group.switch("b")
    await group.settle()
    group.servers.partition(c.process.zk)
    a.seconds["promote"] = T / 10
    group.nursery.start_soon(group.switch, "a")
    await group.until(lambda: group.ran("promote"))
    assert c.database.source is b.database
    group.servers.heal()
    await group.until(lambda: "c" in group.ran("detach"), T / 10)


async def test_a_restarted_voter_votes_only_once_it_has_replayed_all_that_it_has_acknowledged(
    group,
):
    a, b, c = await group.begin()
    for _ in range(REPLAYED_AGAIN):
        assert await group.commit(a)
    group.cut(b)
    entry = await group.commit(a)
    a.lose_power()
    b.failing.add("detach")
    await group.until(lambda: "c" in group.ran("detach"))
    await trio.sleep(T / 10)
    c.database.is_replaying = False
    c.database.boot()
    await trio.sleep(T / 4)
    b.failing.clear()
    await trio.sleep(3 * T)
    assert group.ran("promote") == []
    c.database.is_replaying = True
    assert entry in (await group.elects("bc")).database.log


async def test_a_lone_voter_is_not_promoted(group):
    a, b, c = await group.begin()
    group.cut(b)
    entry = await group.commit(a)
    a.lose_power(), c.lose_power()
    await trio.sleep(2.5 * T)
    verdict, advice = await group.status()
    assert (verdict, group.ran("promote")) == (Verdict.DOWN, [])
    assert advice.startswith("an election needs two voters")
    c.boot()
    assert entry in (await group.elects("bc")).database.log


async def test_a_voter_that_is_behind_is_not_promoted_even_if_the_others_promotions_fail(group):
    a, b, c = await group.begin()
    group.cut(b)
    assert await group.commit(a)
    c.failing.add("promote")
    a.lose_power()
    await trio.sleep(2.5 * T)
    assert set(group.ran("promote")) == {"c"}


async def test_a_newer_mark_wins_over_a_greater_position(group):
    a, b, c = await group.begin()
    await diverge(group)
    entry = await group.commit(b)
    b.lose_power()
    await trio.sleep(2 * T)
    assert len(a.database.log) > len(c.database.log)
    c.failing.add("promote")
    a.boot()
    await trio.sleep(2 * T)
    c.failing.clear()
    assert entry in (await group.elects("ac")).database.log
    assert await group.commit(c)


async def test_a_voter_that_is_far_behind_may_win(group):
    a, b, c = await group.begin()
    group.cut(a)
    assert not await group.commit(a, 2 * T)
    a.lose_power()
    await group.elects("b", 1.2 * T)
    assert await group.commit(b)
    assert c.database.log == b.database.log


async def test_an_empty_copy_does_not_vote(group):
    a, b, c = await group.begin()
    group.cut(b)
    assert await group.commit(a)
    a.lose_power(), c.lose_power()
    c.database.log = c.database.log[:1]
    c.boot()
    await trio.sleep(2.5 * T)
    assert group.ran("promote") == []


async def test_a_last_primary_that_has_lost_data_does_not_vote(group):
    a, b, c = await group.begin()
    backup = a.database.log
    group.cut(b)
    assert await group.commit(a)
    await trio.sleep(T)
    a.lose_power(), c.lose_power()
    a.database.log = backup
    a.boot()
    await trio.sleep(2.5 * T)
    assert group.ran("promote") == []


async def test_a_copy_that_is_no_voter_neither_acknowledges_nor_votes(group):
    a, b, c, d = await group.begin("abcd")
    assert (await group.states())["d"] == "standby"
    group.cut(a, b, c)
    assert not await group.commit(a)
    assert d.database.log == a.database.log
    a.database.cut_from.clear()
    assert await group.commit(a)
    a.lose_power(), c.lose_power()
    await trio.sleep(2.5 * T)
    assert group.ran("promote") == []


async def test_the_target_of_a_switch_is_detached_once_it_has_caught_up(group):
    a, b, _ = await group.begin()
    group.cut(b)
    entry = await group.commit(a)
    group.nursery.start_soon(group.switch, "b")
    await trio.sleep(T / 4)
    assert "b" not in group.ran("detach")
    b.database.cut_from.clear()
    await group.elects("b", T / 5)
    assert entry in b.database.log


async def test_the_target_of_a_switch_is_detached_and_votes_after_half_the_timeout(group):
    a, b, c = await group.begin()
    c.lose_power()
    group.cut(b)
    a.database.write()
    with pytest.raises(RefusedError, match="an election has made a the primary"):
        await group.switch("b")
    assert group.ran("promote") == ["a"]


async def test_two_voters_go_on_if_the_target_of_a_switch_dies_in_its_promotion(group):
    _, b, _ = await group.begin()
    group.nursery.start_soon(half_promote, group, b)
    with pytest.raises(RefusedError, match="an election has made a the primary"):
        await group.switch("b")
    assert await group.commit(group["a"])


async def test_two_voters_go_on_although_the_primary_cannot_be_demoted(group):
    a, b, _ = await group.begin()
    a.failing |= {"probe", "demote"}
    await group.elects("b", T)
    assert await group.commit(b)
    assert not await group.commit(a)
    assert (await group.states())["a"] == "unfenced"


async def test_two_voters_wait_only_half_the_timeout_for_the_third(group):
    a, _, c = await group.begin()
    c.database.is_replaying = False
    assert await group.commit(a)
    a.database.boot()
    await group.until(lambda: not group.primary)
    await group.elects("ab", 0.6 * T)


async def test_a_voter_that_has_booted_waits_only_half_the_timeout_for_a_dead_one(group):
    a, b, c = await group.begin()
    group.cut(b)
    assert await group.commit(a)
    a.lose_power(), c.lose_power()
    await trio.sleep(2 * T)
    c.boot()
    await group.elects("c", 0.7 * T)


# Rule 15


async def test_only_a_switch_changes_the_voters_to_the_options_of_its_target(group):
    a, b, c, d = await group.begin("abcd")
    for each in (a, b, c, d):
        await each.restart_with("abd")
    a.database.boot()
    await group.elects("b")
    await group.settle()
    assert (await group.view()).election.voters.names == ("a", "b", "c")
    await group.switch("a")
    election = (await group.view()).election
    assert election.voters == Voters(("a", "b", "d"), since=election.token)
    group.cut(a, b, d)
    assert not await group.commit(a)
    a.database.cut_from.remove("d")
    assert await group.commit(a)


async def test_a_switch_that_is_not_announced_changes_no_voter(group):
    _, b, _, _ = await group.begin("abcd")
    voters = (await group.view()).election.voters
    await b.restart_with("bcd")
    b.failing.add("promote")
    with pytest.raises(RefusedError, match="given up"):
        await group.switch("b")
    assert (await group.view()).election.voters == voters


async def test_a_switch_with_the_same_voters_bars_no_copy(group):
    await group.begin()
    voters = (await group.view()).election.voters
    await group.switch("b")
    assert (await group.view()).election.voters == voters


async def test_the_target_of_a_switch_must_be_a_voter_and_in_its_own_list(group):
    _, b, _, d = await group.begin("abcd")
    await b.restart_with("acd")
    await d.restart_with("acd")
    with pytest.raises(RefusedError, match="d cannot be promoted: it is no voter"):
        await group.switch("d")
    for force in (False, True):
        with pytest.raises(RefusedError, match="b cannot be promoted: its own --voters lack it"):
            await group.switch("b", force=force)
    assert group.ran("demote") == ["b", "d"]
    assert await group.switch() == "c"


async def test_after_a_change_a_copy_without_that_terms_mark_is_not_elected(group):
    a, b, c, d = await group.begin("abcd")
    await b.restart_with("bcd")
    group.cut(c), group.cut(d)
    assert await group.commit(a)
    await group.switch("b")
    b.lose_power()
    await trio.sleep(2.5 * T)
    assert group.ran("promote") == ["b"]
    assert "since the voters were changed" in objection(await group.view(), "c")


async def test_after_a_forced_switch_a_diverged_copy_is_not_rewound(group):
    a, b, _ = await group.begin()
    group.cut(b)
    entry = await group.commit(a)
    await group.switch("b", force=True)
    b.database.cut_from.clear()
    await trio.sleep(3 * T)
    assert (a.database.course, group.ran("rewind")) == (Course.ASK, [])
    assert entry in a.database.log


async def test_a_forced_promotion_that_an_election_completes_counts_as_forced(group):
    a, b, c = await group.begin()
    group.cut(b)
    entry = await group.commit(a)
    a.lose_power(), c.lose_power()
    await trio.sleep(2 * T)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(lambda: group.switch("b", force=True))
        await half_promote(group, b)
        nursery.cancel_scope.cancel()
    b.database.cut_from.clear()
    b.boot(), c.boot()
    await group.elects("b")
    await trio.sleep(2 * T)
    assert entry in c.database.log


@pytest.mark.parametrize("survivor", ["a", "c"], ids=["the primary", "a standby"])
async def test_the_last_copy_goes_on_after_a_forced_switch_without_voters(group, survivor):
    for each in await group.begin():
        if each.name != survivor:
            each.lose_power()
    await trio.sleep(2 * T)
    await group[survivor].restart_with("")
    assert not await group.commit(group[survivor])
    await group.switch(survivor, force=True)
    assert await group.commit(group[survivor])
    assert (await group.view()).election.voters is None


async def test_voters_are_turned_on_and_off_by_a_switch(group):
    for each in group.copies:
        each.options = ""
    copies = await group.begin()
    for options, target in (("abc", "b"), ("", "c")):
        for each in copies:
            await each.restart_with(options)
        await group.switch(target)
        await group.settle()
        assert await group.status() == (Verdict.WELL, "")
        group.cut(group[target])
        assert bool(await group.commit(group[target])) == (not options)
        group[target].database.cut_from.clear()


def test_version_0_19_takes_an_election_with_voters_for_foreign_data(unpacked):
    program = (
        "import sys, types; from coord.failover.znodes import Election, _decoded\n"
        "print(*(bool(_decoded(types.SimpleNamespace(data=x), Election)) for x in sys.stdin))"
    )
    plain = Election(Phase.PRIMARY, "a", 7, last_primary="a", candidates=("a",))
    lines = b"\n".join(map(encoded, (plain, evolve(plain, voters=Voters(("a", "b", "c"), 7)))))
    done = subprocess.run(
        [sys.executable, "-c", program],
        cwd=unpacked("59d0e4e9"),
        input=lines,
        stdout=subprocess.PIPE,
        check=True,
    )
    assert done.stdout.split() == [b"True", b"False"]


# Rule 16


@pytest.mark.parametrize(
    ("outage", "length"), [("stopped", 4), ("paused", 4), ("cut off", 0.7), ("cut off", 4)]
)
async def test_a_primary_commits_throughout_an_outage_of_coord_and_keeps_its_term(
    group, outage, length
):
    a, _, _ = await group.begin()
    servers, token = group.servers, (await group.view()).election.token
    begin, end = {
        "stopped": (servers.stop, servers.start),
        "paused": (servers.pause, servers.resume),
        "cut off": (servers.partition, servers.heal),
    }[outage]
    begin(1)
    for is_down, seconds in ((True, length * T), (False, 2 * T)):
        for _ in range(10):
            assert await group.commit(a, T / 20)
            await trio.sleep(seconds / 10)
        if is_down:
            end(1)
    assert (group.ran("demote"), group.ran("detach")) == ([], [])
    assert (await group.view()).election.token == token
    assert await group.status() == (Verdict.WELL, "")


async def test_standbys_that_return_to_coord_first_wait_for_the_primarys_sidecar(group):
    a, b, c = await group.begin()
    for each in (a, b, c):
        group.servers.partition(each.process.zk)
    await trio.sleep(3 * T)
    group.servers.heal(b.process.zk, c.process.zk)
    await trio.sleep(T / 4)
    group.servers.heal()
    await trio.sleep(2 * T)
    assert (group.announced, group.ran("detach")) == (["a"], [])


async def test_a_primary_that_has_died_in_an_outage_of_coord_is_replaced(group):
    a, b, _ = await group.begin()
    group.servers.partition(1)
    a.lose_power()
    await trio.sleep(3 * T)
    group.servers.heal()
    await group.until(lambda: b.database.is_primary, 1.5 * T)
    assert await group.commit(b)


async def test_without_coord_a_primary_makes_a_test_commit_every_tenth_of_the_timeout(group):
    a, _, _ = await group.begin()
    a.seconds["stay"] = T / 50
    group.servers.stop(1)
    await trio.sleep(T)
    group.journal.clear()
    await trio.sleep(2 * T)
    assert group.ran("stay") == ["a"] * 20


@pytest.mark.parametrize("trouble", ["fails", "hangs"])
async def test_without_coord_a_primary_is_demoted_when_a_test_commit(group, trouble):
    a, _, _ = await group.begin()
    group.servers.stop(1)
    await trio.sleep(2 * T)
    a.failing.add("stay") if trouble == "fails" else group.cut(a)
    await group.until(lambda: not a.database.is_primary, 0.4 * T)


async def test_a_primary_that_alone_loses_coord_is_replaced_without_a_loss(group):
    a, b, _ = await group.begin()
    group.servers.partition(a.process.zk)
    entries = []
    while entry := await group.commit(a):
        entries.append(entry)
    await group.elects("b", T / 10)
    assert set(entries) < set(b.database.log)
    assert not a.database.is_primary


async def test_without_voters_a_primary_does_not_stay(group):
    group["a"].options = ""
    a, _, _ = await group.begin()
    group.servers.stop(1)
    await group.until(lambda: not a.database.is_primary, 0.7 * T)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
async def test_a_signal_ends_the_sidecar_of_a_staying_primary_and_sigint_demotes(group, number):
    a, _, _ = await group.begin()
    group.servers.stop(1)
    await trio.sleep(2 * T)
    a.process.signals.send_nowait(number)
    await group.until(lambda: a.process.result == number, T / 10)
    assert a.database.is_primary == (number == signal.SIGTERM)


# Rule 17


async def test_a_diverged_copy_is_rewound_and_then_acknowledges(group):
    a, b, c = await group.begin()
    await diverge(group)
    c.lose_power()
    a.boot()
    assert await group.commit(b)
    assert (group.ran("rewind"), a.database.log) == (["a"], b.database.log)


async def test_a_rewind_that_fails_is_repeated_after_the_timeout(group):
    a, b, _ = await group.begin()
    await diverge(group)
    a.failing.add("rewind")
    a.boot()
    await trio.sleep(1.5 * T)
    assert group.ran("rewind") == ["a", "a"]
    a.failing.clear()
    await trio.sleep(T)
    assert a.database.log == b.database.log
    assert standing(await group.view(), "a").why == ""


@pytest.mark.parametrize("event", ["a new term", signal.SIGINT, signal.SIGTERM])
async def test_nothing_interrupts_a_rewind(group, event):
    a, _, _ = await group.begin()
    await diverge(group)
    a.seconds["rewind"] = 1.5 * T
    a.boot()
    await group.until(lambda: a.database.is_half_rewound, 4 * T)
    await (group.switch("c") if event == "a new term" else a.process.stop(event))
    await group.until(lambda: not a.database.is_half_rewound, 3 * T)


async def test_without_voters_nothing_is_rewound(group):
    group["a"].options = ""
    a, _, _ = await group.begin()
    await diverge(group)
    a.boot()
    await trio.sleep(3 * T)
    assert (a.database.course, group.ran("rewind")) == (Course.ASK, [])


async def test_without_voters_a_standby_copies_nothing_from_a_primary_whose_term_has_ended(group):
    group["a"].options = ""
    a, b, c = await group.begin()
    b.seconds["promote"] = T / 10
    a.kill_sidecar()
    await group.until(lambda: group.ran("promote"))
    await trio.sleep(T / 10)
    assert await group.commit(a) not in c.database.log


# Status


async def test_status_names_the_voters_and_warns_of_other_options(group):
    _, _, c = await group.begin()
    assert status_record(await group.view())["voters"] == ["a", "b", "c"]
    assert await group.status() == (Verdict.WELL, "")
    await c.restart_with("")
    verdict, advice = await group.status()
    assert verdict is Verdict.WELL
    assert advice.startswith("the options at c name other voters")


async def test_status_is_down_while_no_other_voter_acknowledges(group):
    a, b, c = await group.begin()
    group.cut(a)
    await trio.sleep(T / 5)
    assert await group.status() == (
        Verdict.DOWN,
        "commits hang, for no other voter acknowledges them. Mend one",
    )
    a.database.cut_from.clear()
    await trio.sleep(T / 5)
    assert await group.status() == (Verdict.WELL, "")
    a.failing.add("follow"), c.failing.add("follow")
    b.seconds["probe"] = T / 20
    await group.switch("b")
    assert (await group.status())[0] is Verdict.DOWN, "its last probe was that of a standby"


async def test_status_is_at_risk_while_the_primarys_death_would_leave_one_voter(group):
    _, _, c, _ = await group.begin("abcd")
    c.lose_power()
    await trio.sleep(2 * T)
    verdict, advice = await group.status()
    assert verdict is Verdict.AT_RISK
    assert advice.startswith("a fail-over needs both other voters. Mend c")


async def test_status_shows_a_voter_that_has_never_joined(group):
    await group.begin("ab")
    assert await group.states() == {"a": "primary", "b": "standby", "c": "absent"}
