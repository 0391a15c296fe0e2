"""The console's ensemble view: the leader, lag and warnings that it derives from all replicas."""

from types import SimpleNamespace

import pytest

from coord.core.console.ensemble import OtherReplicas, without
from coord.core.console.timeline import ReplicaTimeline
from coord.core.quorums import parse
from coord.core.status.event_log import EventLog
from tests.console.ensemble_view import row, shown_at
from tests.console.samples import sampled
from tests.console.visitors import Visitor, console
from tests.replica.ensemble import ServedEnsemble
from tests.replica.narrow_lines import Burst, NarrowEnsemble
from tests.status.rows import report

SILENT = {"fault": "no answer within 2 s"}


@pytest.fixture
def three():
    ensemble = ServedEnsemble.led(3)
    ensemble.run(300)
    return ensemble


def test_the_warnings_and_the_lag_of_another_replica_are_shown(three):
    own, other = three.followers
    rows = {three.leader: row(three, three.leader), other: row(three, other, "its disk is full")}
    shown = shown_at(three, own, rows, three.node(other).commit_index + 7)
    assert (shown["leader"], shown["members"][other - 1]["lag"]) == (three.leader, 7)
    assert [text.rpartition(": ")[2] for text in shown["warnings"]] == ["its disk is full"]


def test_a_replica_that_is_behind_is_shown_so_and_not_counted_on():
    ensemble = NarrowEnsemble()
    leader, [near], far = ensemble.leader, ensemble.near, ensemble.far
    ensemble.narrow(far, 0.1)
    ensemble.overfill(Burst(0.1, 250_000, 1), seconds=20)
    ensemble.run(10_500)
    shown = shown_at(ensemble, far, {each: row(ensemble, each) for each in (leader, near)})
    members = {member["id"]: member for member in shown["members"]}
    assert (shown["is_behind"], shown["is_well"]) == (True, False)
    assert [each for each in members if members[each]["is_behind"]] == [far]
    assert (members[far]["lag_ms"] // 1000, members[near]["lag_ms"]) == (10, 0)
    assert members[near]["without"] == f"Writes would wait for replica {far} to catch up."
    assert "writes and reads work: the next failure may stop them" in shown["findings"]


def test_a_dead_leader_is_not_drawn_while_a_followers_answer_still_names_it(three):
    leader, (own, other) = three.leader, three.followers
    rows = {leader: SILENT, other: row(three, other)}
    three.stop(leader)
    three.until(lambda: leader not in three[own].replica.links.ready)
    assert shown_at(three, own, rows)["leader"] == 0


def test_a_leader_without_a_quorum_is_no_leader(three):
    leader, followers = three.leader, three.followers
    three.stop(*followers)
    three.until(lambda: not three[leader].replica.serves)
    shown = shown_at(three, leader, dict.fromkeys(followers, SILENT))
    assert (shown["leader"], shown["is_well"]) == (0, False)
    assert shown["findings"][0].startswith("writes stop")


@pytest.mark.parametrize("own", [1, 2, 3])
def test_client_addresses_behind_a_firewall_raise_no_false_alarm(three, own):
    shown = shown_at(three, own, dict.fromkeys({1, 2, 3} - {own}, SILENT))
    assert (shown["leader"], shown["is_well"], shown["warnings"]) == (three.leader, True, [])


def test_the_leader_warns_of_one_follower_whose_client_address_is_silent(three):
    silent, other = three.followers
    shown = shown_at(three, three.leader, {silent: SILENT, other: row(three, other)})
    assert [text.startswith(f"replica {silent} at ") for text in shown["warnings"]] == [True]


def test_a_change_of_members_is_an_event_once(three):
    log = EventLog(three[three.leader].replica)
    kept = sorted((three.leader, three.followers[0]))
    log.due_lines()
    three.change(kept)
    lines = [line.text for _ in range(2) for line in log.due_lines() if "members" in line.text]
    assert lines == [f"the members have changed: voters {kept[0]}, {kept[1]}; quorums majority"]


def test_a_replica_that_is_cut_off_shows_how_far_it_lags(three):
    own, newer = three.leader, {"coord_commit_index": "1000"}
    rows = {each: row(three, each) | newer for each in three.followers}
    shown = shown_at(three, own, rows)
    assert shown["members"][own - 1]["lag"] == 1000 - three[own].replica.applied.index


def test_where_elections_need_every_voter_only_the_leaders_death_stops_writes():
    electorate = SimpleNamespace(system=parse("simple L=3 R=2", (1, 2, 3)))
    membership = SimpleNamespace(voters=(1, 2, 3), electorates=[electorate])
    assert without(1, membership, frozenset({1, 2, 3}), 1).startswith("Writes stop")
    assert without(2, membership, frozenset({1, 2, 3}), 1).startswith("Writes go on")


def test_a_firewall_before_the_leader_alone_raises_no_false_alarm(three):
    own, other = three.followers
    shown = shown_at(three, own, {three.leader: SILENT, other: row(three, other)})
    assert (shown["leader"], shown["is_well"], shown["warnings"]) == (three.leader, True, [])


def test_a_replica_is_compared_with_the_commit_index_of_the_time_when_it_was_asked(three):
    asked_at, rows = three.node(three.leader).commit_index, {}
    for each in three.followers:
        three.client(three.leader)  # opening a session is a write
        rows[each] = row(three, each)
    three.client(three.leader)
    assert [each["lag"] for each in shown_at(three, three.leader, rows, asked_at)["members"]] == [
        0
    ] * 3


def test_the_last_answer_of_a_former_member_is_ignored(three):
    rows = {each: row(three, each) | {"address": "a:1"} for each in three.followers}
    rows[9] = SILENT | {"address": "gone:1"}
    others = OtherReplicas({n: report(each) for n, each in rows.items()})
    assert "gone" not in str(Visitor(console(three, three.leader, others)).told("ensemble"))


def test_during_a_change_of_members_the_old_and_the_new_quorums_count():
    def without_5(*electorates):
        systems = [SimpleNamespace(system=parse("majority", each)) for each in electorates]
        membership = SimpleNamespace(voters=(1, 2, 3, 4, 5), electorates=systems)
        return without(5, membership, frozenset(membership.voters), 1)

    old, new = (1, 2, 3, 4, 5), (1, 2, 5)
    assert without_5(old, new) == without_5(new, old) == without_5(new) != without_5(old)


def test_a_follower_that_is_down_does_not_count_as_lag(three):
    client = three.client(three.leader)
    three.stop(three.followers[0])
    three.run(100)
    past = ReplicaTimeline(three[three.leader].replica, ())
    assert sampled(three, past, 6, lambda: client.set("/", b""))[0][4] == 0


def test_stopping_a_replica_whose_disk_hangs_is_not_called_harmless(three):
    rows = {each: row(three, each) | {"coord_disk_hangs": "1"} for each in three.followers}
    members = shown_at(three, three.leader, rows)["members"]
    assert ["lose their locks" in each["without"] for each in members] == [True] * 3


def test_an_observer_whose_disk_hangs_puts_no_voter_in_doubt():
    ensemble = ServedEnsemble.led(3, observers=1)
    rows = {each: row(ensemble, each) for each in ensemble.living if each != ensemble.leader}
    rows[4] |= {"coord_disk_hangs": "1"}
    members = shown_at(ensemble, ensemble.leader, rows)["members"]
    assert not any("disk hangs" in each["without"] for each in members)


@pytest.mark.parametrize(
    ("figure", "value", "finding", "is_well"),
    [
        ("starved", "1", "starved", False),
        ("disk_slow", "1", "very slow", False),
        ("writes_held_back", "1", "held back", False),
        ("lossy", "1_2 1_3", "packets are lost", False),
        ("leader_pinned", "1", "hand-overs are suspended", True),
    ],
)
def test_all_is_well_only_if_no_finding_is_a_warning(three, figure, value, finding, is_well):
    rows = {each: row(three, each) | {f"coord_{figure}": value} for each in three.followers}
    shown = shown_at(three, three.leader, rows)
    assert finding in shown["findings"][-1]
    assert shown["is_well"] == is_well


@pytest.mark.parametrize("is_pinned", [False, True])
def test_a_distant_leader_is_well_if_the_operator_chose_it(three, is_pinned):
    first, second, leader = sorted([*three.followers, three.leader])
    assert leader == three.leader  # the round trips are read from the last status report
    figures = {f"coord_round_trip_ms_{leader}_{each}": "500" for each in (first, second)}
    figures[f"coord_round_trip_ms_{first}_{second}"] = "1"
    figures["coord_leader_pinned"] = str(int(is_pinned))
    shown = shown_at(three, first, {each: row(three, each) | figures for each in (second, leader)})
    assert "links are slow" in shown["findings"][1]
    assert shown["is_well"] == is_pinned
