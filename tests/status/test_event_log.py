"""The lines that a replica logs about its ensemble, such as elections and lost peers."""

from types import SimpleNamespace

import attrs
import pytest

from coord.core.replica.disk_reserve import MIB, SHORT_ENSEMBLE, Space
from coord.core.replica.peers.links import TOO_OLD
from coord.core.replica.peers.snapshot_transfers import Transfers
from coord.core.state.genesis import FORMAT_LEVEL
from coord.core.status import event_log
from coord.core.status.event_log import HOPELESS, EventLog, Level, Line, Topic
from coord.core.status.quorums import EMPTY, OUTSIDE, missing
from tests.replica.ensemble import ServedEnsemble

INFO, WARNING, ERROR = Level.INFO, Level.WARNING, Level.ERROR
CHECK = ". If you stopped no replica, check the disks and the network"
LOST = "is lost. If you did not stop that replica, check that it runs, and the network to it"
UNREACHED = (
    "was not reached since the start. Start it; if it runs, check its `peer` address and the"
    " network"
)
SILENT = "is connected, but does not answer. Check whether its process hangs, and the network to it"


class LoggedEnsemble(ServedEnsemble):
    """An ensemble in memory that collects its replicas' new event log lines every 25 ms.

    It skips a replica that is paused or stopped, or that has no `EventLog` in `logs`.
    """

    def __init__(self, voters, **plan):
        super().__init__(voters, **plan)
        self.logs = {self[i]: EventLog(self[i].replica) for i in self.hosts}
        self.lines: dict[int, list[Line]] = {i: [] for i in self.hosts}

    def draw(self, low, high):
        """Always pick the shortest random timeout, so that the logged lines are predictable.

        With a longer one, a follower that no longer hears its leader would first log another
        reason: "too few replicas answer the leader".
        """
        return low

    def run(self, duration_ms, is_over=lambda: False):
        for _ in range(duration_ms // 25):
            if super().run(25, is_over):
                return True
            for number, host in self.hosts.items():
                if host.life in self.logs and not host.paused_until:
                    self.lines[number] += self.logs[host.life].due_lines()
        return False

    def news(self, number):
        told, self.lines[number] = self.lines[number], []
        return [(line.level, line.text) for line in told]


@pytest.fixture
def three():
    return LoggedEnsemble.led(3)


@pytest.fixture
def quiet(three):
    """Three replicas whose start-up log lines have been discarded."""
    for number in three.hosts:
        three.news(number)
    return three


def test_a_start_logs_the_members_and_the_leader(three):
    leader = three.leader
    first, second = three.followers
    assert three.news(leader) == [
        (INFO, f"replica {first} is connected"),
        (INFO, f"replica {second} is connected"),
        (INFO, "this replica leads (epoch 1): there was no leader at the start"),
    ]
    assert three.news(first)[-1] == (INFO, f"replica {leader} leads (epoch 1)")


def test_nothing_is_logged_while_nothing_changes(quiet):
    client = quiet.client(quiet.leader)
    for number in range(20):
        client.create(f"/{number}")
        quiet.run(500)
    assert [quiet.news(number) for number in (1, 2, 3)] == [[], [], []]


def test_a_new_format_level_is_logged_as_the_end_of_downgrades():
    upgraded = LoggedEnsemble.led(3, founded_with={"format_level": 1})
    for number in (1, 2, 3):
        level, text = upgraded.news(number)[-1]
        assert level == INFO
        assert text.endswith("no replica can go back to a release without them")
    again = EventLog(upgraded[1].replica)
    for upgraded[1].replica.links.level in (1, FORMAT_LEVEL):  # a restart replays the log
        assert not [line for line in again.due_lines() if "release" in line.text]


def test_a_stalled_leader_is_logged_as_silent(quiet):
    silent = quiet.leader
    quiet.pause(silent)
    quiet.run(4000)
    assert quiet.news(quiet.leader) == [
        (WARNING, f"an election begins: the leader, replica {silent}, does not answer{CHECK}"),
        (INFO, "this replica leads (epoch 2)"),
        (WARNING, f"replica {silent} {SILENT}"),
    ]
    quiet.resume()
    quiet.run(1000)
    assert quiet.news(quiet.leader) == [(INFO, f"replica {silent} is connected")]
    assert quiet.news(silent) == [
        (
            WARNING,
            "this replica stood still for 4.0 s: its process, machine or disk was paused."
            " Check the host's load and disk",
        ),
        (
            WARNING,
            "an election begins: other replicas lost contact with the leader, this replica" + CHECK,
        ),
        (INFO, f"replica {quiet.leader} leads (epoch 2)"),
    ]


@pytest.mark.parametrize("voters", [3, 5])
def test_a_follower_that_nobody_asked_before_an_election_is_not_silent(voters):
    """Followers send each other no heartbeats, so a follower's silence is no reason to warn.

    With five voters, the election even ends before one of the followers has answered.
    """
    ensemble = LoggedEnsemble.led(voters)
    ensemble.run(5000)
    leader, (far, *near) = ensemble.leader, ensemble.followers
    ensemble.stop(leader)
    ensemble.until(lambda: any(ensemble.node(n).leader != leader for n in near))
    for number in near:
        ensemble.network.hold(far, number, 400_000)
    ensemble.run(5000)
    lines = [text for number in near for _level, text in ensemble.news(number)]
    assert any("leads (epoch 2)" in text for text in lines)
    assert f"replica {far} {SILENT}" not in lines


def test_a_leader_that_hands_over_is_no_warning(quiet):
    before = quiet.leader
    quiet[before].node.resign()
    quiet.run(500)
    leader = quiet.leader
    assert leader != before
    for number in (1, 2, 3):
        name = "this replica" if number == before else f"replica {before}"
        now = "this replica" if number == leader else f"replica {leader}"
        assert quiet.news(number) == [
            (INFO, f"an election begins: {name} hands the leadership over on purpose"),
            (INFO, f"{now} leads (epoch 2)"),
        ]


def test_a_lost_quorum_is_logged_with_the_replicas_to_start_and_so_is_its_return(quiet):
    leader = quiet.leader
    first, second = quiet.followers
    quiet.stop(first)
    quiet.run(3000)
    assert quiet.news(leader) == [(WARNING, f"the connection to replica {first} {LOST}")]
    quiet.stop(second)
    quiet.run(3000)
    assert f"start replica {first} or {second}" in missing(quiet[leader].replica)
    assert quiet.news(leader) == [
        (WARNING, f"the connection to replica {second} {LOST}"),
        (
            WARNING,
            "this replica leads no more: too few replicas answer it. Check that the others"
            " run, and the network to them",
        ),
        (ERROR, missing(quiet[leader].replica)),
    ]
    quiet.until(lambda: quiet.node(leader).deadline_ms - quiet[leader].replica.now_ms < 40)
    quiet.start(second)  # the next heartbeat comes before the leader's timeout
    quiet.run(1000)
    assert quiet.news(leader) == [
        (INFO, f"replica {second} is connected"),
        (INFO, "this replica leads (epoch 1)"),
        (INFO, "a quorum is available: writes go on"),
    ]


def test_a_replica_that_is_missing_at_the_start_is_logged_after_a_delay():
    ensemble = LoggedEnsemble(3)
    ensemble.stop(2, 3)
    ensemble.run(4000)
    assert ensemble.news(1) == []
    ensemble.run(6000)
    *absent, (level, lack) = ensemble.news(1)
    assert absent == [(WARNING, f"replica {n} {UNREACHED}") for n in (2, 3)]
    needs = (
        "the ensemble is not founded, because its first start needs all voters: start replicas 2"
        " and 3"
    )
    assert (level, lack) == (WARNING, needs)
    replica = ensemble[1].replica
    replica.settings = attrs.evolve(replica.settings, joins=True)  # as if not a member yet
    assert missing(replica) == f"{OUTSIDE} (coord member add), or start replicas 2 and 3"


def test_a_refused_replica_or_one_with_a_new_disk_advises_starting_no_peer():
    ensemble = LoggedEnsemble(3)
    ensemble.stop(2, 3)
    links = ensemble[1].replica.links
    links.refusals.update({2: "two processes run with the same id", 3: "another reason"})
    ensemble.run(10_000)
    told = "this replica is not let in by replicas 2 and 3: two processes run with the same id"
    assert ensemble.news(1) == [(WARNING, told)]
    ensemble.start(2)
    ensemble.run(1000)
    links.refusals.clear()
    links.ready[2].hello = attrs.evolve(links.ready[2].hello, ensemble=77)
    assert missing(ensemble[1].replica) == EMPTY


def test_a_snapshot_is_logged_once_it_has_arrived():
    ensemble = LoggedEnsemble.led(3, flush_every=1)
    leader, peer = ensemble.leader, ensemble.followers[0]
    ensemble.news(leader)
    ensemble.network.hold(leader, peer, 500_000)
    ensemble[leader].replica.transfers.send(peer, ensemble.node(leader).epoch)
    ensemble.run(400)
    assert ensemble.news(leader) == []
    ensemble.run(400)
    applied = ensemble[leader].replica.applied.index
    text = f"replica {peer} has received a snapshot: the state after entry {applied}"
    assert ensemble.news(leader) == [(INFO, text)]


def test_a_replica_that_receives_a_long_snapshot_does_not_log_a_missing_leader():
    ensemble = LoggedEnsemble.led(5, flush_every=1)
    (empty, away, *_), client = ensemble.followers, ensemble.client(ensemble.leader)
    ensemble.stop(away)
    for path in ("/a", "/b"):
        client.create(path)
        ensemble.run(500)
    ensemble.hosts[empty].wipe()
    ensemble.start(empty)
    ensemble.logs[ensemble[empty]] = EventLog(ensemble[empty].replica)
    ensemble.until(lambda: ensemble[empty].replica.transfers.is_receiving)
    with ensemble.stuck_disk(empty):
        ensemble.run(30_000)
        assert missing(ensemble[empty].replica) == ""
    ensemble.run(5000)
    assert ERROR not in {level for level, _text in ensemble.news(empty)}


def test_an_arriving_snapshot_is_logged_each_time_that_its_size_doubles(quiet, monkeypatch):
    for mebibytes in (63, 64, 65, 127, 128, 1500, 0):
        monkeypatch.setattr(Transfers, "incoming", (2, mebibytes * MIB))
        quiet.run(100)
    text = "replica 2 is sending this replica a snapshot of the tree: {} MiB so far"
    assert quiet.news(1) == [(INFO, text.format(size)) for size in (64, 128, 1024)]


@pytest.mark.parametrize("lasting_ms", [500, 0])  # even a brief refusal needs its reason
@pytest.mark.parametrize(("look", "disk"), [("measured", "disk"), ("log_measured", "log's disk")])
def test_a_nearly_full_disk_is_logged_with_its_figures(quiet, look, disk, lasting_ms):
    room = quiet[1].clients.disk_reserve
    for free_mib in (100, 90, 80, 4000, 3000):
        getattr(room, look)(Space(100_000 * MIB, free_mib * MIB, 0, 0))
        quiet.run(lasting_ms)
    quiet.run(25)
    (level, text), (level_then, text_then) = quiet.news(1)
    assert (level, level_then) == (WARNING, INFO)
    assert text.startswith(f"the {disk} is nearly full: 100 MiB are free on its volume")
    assert text_then.startswith(f"the {disk} has room again: 4000 MiB are free on its volume")


def test_disks_that_leave_no_quorum_are_an_error_everywhere(quiet):
    again = (INFO, "a replication quorum has room again: clients' writes are accepted")
    for free_mib, told in ((0, (ERROR, SHORT_ENSEMBLE)), (5000, again)):
        for number in (2, 3):
            quiet[number].clients.disk_reserve.measured(Space(100_000 * MIB, free_mib * MIB, 0, 0))
        quiet.run(1000)
        assert quiet.news(1) == [told]


def test_a_flapping_replica_does_not_flood_the_log_and_its_last_state_is_logged():
    topic, here, gone = Topic(), Line(INFO, "here"), Line(WARNING, "gone")
    told = [line for turn in range(1000) for line in topic.see(gone if turn % 2 else here, turn)]
    assert told == [here, gone] * (event_log.LINES_AT_ONCE // 2)
    later = 10 * event_log.LINE_AGAIN_MS
    assert list(topic.see(gone, later)) == []
    (line,) = topic.see(here, later)
    assert line.text == "here (990 earlier changes omitted)"


def test_a_lasting_loss_of_the_quorum_logs_the_advice_once(quiet):
    quiet.stop(2, 3)
    quiet.run(50_000)
    assert HOPELESS not in quiet.lines[1]
    quiet[1].replica.links.refusals[2] = "two processes run with the same id"
    quiet.run(50_000)
    assert HOPELESS not in quiet.lines[1]
    quiet[1].replica.links.refusals.clear()
    quiet.run(100_000)
    assert quiet.lines[1].count(HOPELESS) == 1


@pytest.mark.costly
def test_each_long_outage_gets_the_advice(quiet):
    for outages in (1, 2):
        quiet.stop(2, 3)
        quiet.run(70_000)
        assert quiet.lines[1].count(HOPELESS) == outages
        quiet.start(2, 3)
        quiet.run(5000)


def test_a_second_pause_or_snapshot_like_the_first_is_logged_too(quiet, monkeypatch):
    replica = quiet[1].replica
    for _ in range(2):
        for mebibytes in (64, 0):
            monkeypatch.setattr(Transfers, "incoming", (2, mebibytes * MIB))
            quiet.run(100)
        quiet.logs[quiet[1]]._paused_ms = replica.paused_ms - 2000
        quiet.run(100)
        snapshot, pause = quiet.news(1)
        assert "64 MiB" in snapshot[1]
        assert "stood still for 2.0 s" in pause[1]


def test_omitted_changes_are_counted_in_one_line_only():
    topic, now_ms = Topic(), 0
    for _ in range(2):
        now_ms += 10**7
        lines = [line for n in range(13) for line in topic.see(Line(INFO, str(n)), now_ms)]
        lines += topic.see(Line(INFO, "12"), now_ms + 10**6)
        assert [line.text for line in lines] == [
            *map(str, range(10)),
            "12 (3 earlier changes omitted)",
        ]


@pytest.mark.parametrize(
    ("leader", "established", "quiet_ms", "why"),
    [
        (2, False, 0, "too few replicas answer the leader, replica 2"),
        (None, False, 0, "the leader, replica 2, does not answer"),
        (3, True, 1000, "the leader, replica 2, does not answer"),
        (3, True, 999, "other replicas lost contact with the leader, replica 2"),
    ],
)
def test_the_end_of_a_leader_is_explained_by_what_this_replica_saw(
    three, leader, established, quiet_ms, why
):
    log = EventLog(three[1].replica)
    node = SimpleNamespace(handed_over=0, leader=leader, established=established)
    links = SimpleNamespace(ready={2: SimpleNamespace(heard_ms=log._now_ms - quiet_ms)})
    log._replica = SimpleNamespace(id=1, node=node, links=links)
    assert log._end_of(2, 1) == Line(WARNING, f"an election begins: {why}{CHECK}")


def test_replicas_that_answer_but_elect_nobody_are_an_error_after_ten_timeouts(quiet):
    error = (
        ERROR,
        "writes stop: enough replicas are connected, but none is elected. Read the other replicas'"
        " logs, and check their disks and the network between them",
    )
    one, other = quiet.followers
    with quiet.stuck_disk(one), quiet.stuck_disk(other):
        quiet.stop(quiet.leader)
        quiet.run(9000)
        assert error not in quiet.news(one)
        quiet.run(3000)
        assert quiet.news(one) == [error]


def test_the_summary_is_the_gravest_trouble_or_else_the_leader(quiet):
    leader, log = quiet.leader, quiet.logs[quiet[quiet.leader]]
    assert EventLog(quiet[leader].replica).summary == "no leader is known yet"
    assert log.summary.startswith("this replica leads")
    others = quiet.followers
    quiet.stop(*others)
    quiet.run(3000)
    assert log.summary.startswith("writes stop: start replica")
    quiet.start(*others)
    quiet.run(3000)
    assert " leads (epoch " in log.summary


def test_a_change_of_members_is_logged_only_once_it_is_committed(quiet):
    leader, (kept, removed) = quiet.leader, quiet.followers
    quiet.pause(kept, removed)
    quiet.node(leader).change(quiet.configuration([leader, kept]))
    quiet.run(300)
    assert quiet.news(leader) == []
    quiet.resume()
    quiet.run(500)
    voters = ", ".join(map(str, sorted([leader, kept])))
    changes = [text for _level, text in quiet.news(leader) if "members" in text]
    assert changes[-1] == f"the members have changed: voters {voters}; quorums majority"


def test_a_silent_replica_is_not_back_because_its_leader_has_become_a_follower(quiet):
    leader, still = quiet.leader, quiet.followers[0]
    quiet.pause(still)
    quiet.run(2000)
    assert quiet.news(leader) == [(WARNING, f"replica {still} {SILENT}")]
    quiet.node(leader).resign()
    quiet.run(4000)
    assert quiet.leader not in (None, leader)
    assert (INFO, f"replica {still} is connected") not in quiet.news(leader)


def test_a_pause_does_not_count_as_time_without_a_quorum(quiet):
    leader = quiet.leader
    quiet.stop(*quiet.followers)
    quiet.run(100)
    quiet.pause(leader)
    quiet.run(5000)
    quiet.resume()
    for run_ms, is_told in ((1000, False), (1000, True)):
        quiet.run(run_ms)
        assert (ERROR in {level for level, _text in quiet.news(leader)}) == is_told


def test_the_time_between_two_checks_of_an_idle_replica_is_no_outage(quiet):
    leader = quiet.leader
    log = quiet.logs.pop(quiet[leader])
    quiet.run(4000)
    quiet.stop(*quiet.followers)
    quiet.run(100)
    assert {line.level for line in log.due_lines()} == {WARNING}


def test_a_leader_that_still_commits_only_warns_of_a_missing_election_quorum():
    ensemble = LoggedEnsemble.led(3, quorums="simple L=3 R=2")
    leader = ensemble.leader
    ensemble.stop(ensemble.followers[0])
    ensemble.run(3000)
    level, text = ensemble.news(leader)[-1]
    assert (level, text[:17]) == (WARNING, "writes go on, but")


def test_a_lost_vote_is_logged(quiet):
    leader, (lost, other) = quiet.leader, quiet.followers
    quiet.stop(other)  # so the vote cannot be restored
    quiet.hosts[lost].wipe()
    quiet.start(lost)
    quiet.run(500)
    assert (WARNING, f"replica {lost} has no vote: {event_log.VOTELESS}") in quiet.news(leader)


def test_beside_too_old_replicas_the_advice_is_to_upgrade_and_not_to_rescue(quiet):
    quiet.stop(2, 3)
    replica = quiet[1].replica
    for _ in range(7):
        replica.links.too_old.update({2: replica.now_ms, 3: replica.now_ms})
        quiet.run(10_000)
    assert HOPELESS not in quiet.lines[1]
    assert Line(ERROR, f"replica 2 {TOO_OLD}") in quiet.lines[1]


def test_no_rescue_is_advised_while_another_replica_accepts_connections(quiet):
    quiet.stop(2, 3)
    quiet[1].replica.links.mute.add(2)
    quiet.run(65_000)
    assert HOPELESS not in quiet.lines[1]
