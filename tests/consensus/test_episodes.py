"""What state an episode leaves in the nodes. The tests list the fields that may differ or grow.

An episode is a series of steps that ends where it began, such as a link that breaks and returns.
"""

from collections.abc import Callable, Mapping
from types import SimpleNamespace

from coord.core.consensus.node import Node
from tests.consensus.clockwork import Clockwork
from tests.consensus.damaged_logs import damage
from tests.simulation.ensemble import SimulatedEnsemble
from tests.support.episodes import twice


def because(reason: str, names: str) -> dict[str, str]:
    return dict.fromkeys(names.split(), reason)


MAY_GROW = {
    **because("the world around the node", "reader draw"),
    **because("the log's tail, up to its limit", "EntryLog.<list>"),
    **because("what the leader has stored", "FollowerRole.<tuple>"),
}
MAY_DIFFER = {
    **because("clocks, counters and indexes", "<running>"),
    **because("a clock", "now_ms deadline_ms contact_ms excused_ms"),
    **because("the leader's last word", "FollowerRole.<Heartbeat>"),
    **because("a counter", "number stored_number counts answered_beat window_counts"),
    **because("an index", "commit_index durable_index overdue_index last reach"),
    **because("an index", "Progress.next Progress.stored told_commit told_stored"),
    **because("once learned, true for good", "has_met_ensemble seen_epoch handed_over"),
}
NEW_EPOCH = {
    **because("belongs to the epoch", "promised current_epoch epoch"),
    **because("only the first leader founds", "LeaderRole.<bool>"),
}
WINDOWS = because("a counter", "window closed") | because("an index", "after")


def leaves_nothing(
    nodes: Callable[[], list[Node]],
    episode: Callable[[], None],
    may_differ: Mapping[str, str] = {},
    may_grow: Mapping[str, str] = {},
) -> None:
    def run(subject: SimpleNamespace) -> None:
        episode()
        subject.nodes = nodes()

    subject = SimpleNamespace(nodes=nodes())
    twice(subject, run, may_differ={**MAY_DIFFER, **may_differ}, may_grow={**MAY_GROW, **may_grow})


class EpisodeStage(SimulatedEnsemble):
    """Three simulated voters. A test's steps must end with the replica `first` as leader again."""

    def __init__(self, **plan):
        super().__init__(3, **plan)
        self.first = self.await_leader()
        self.second, self.third = self.followers
        self.rest()

    def nodes(self) -> list[Node]:
        return [self.node(number) for number in (self.first, self.second, self.third)]

    def rest(self) -> None:
        self.commit()
        self.until(self.is_level)
        self.run(400)

    def hand_over(self, heir: int) -> None:
        self.node(self.await_leader()).resign(heir)
        self.until(lambda: self.leader == heir)
        self.rest()


def test_writes_and_reads_leave_nothing_behind():
    stage = EpisodeStage()

    def episode():
        stage.commit(size=3000)
        stage.node(stage.first).barrier(-1)
        stage.rest()

    leaves_nothing(stage.nodes, episode)


def test_a_link_that_breaks_and_returns_leaves_nothing_behind():
    stage = EpisodeStage()

    def episode():
        stage.network.isolate({stage.third})
        stage.commit()
        stage.run(600)
        stage.network.mend()
        stage.rest()

    leaves_nothing(stage.nodes, episode)


def test_a_hand_over_and_back_leaves_nothing_behind():
    stage = EpisodeStage()

    def episode():
        stage.hand_over(stage.second)
        stage.hand_over(stage.first)

    leaves_nothing(stage.nodes, episode, NEW_EPOCH)


def test_a_failed_hand_over_leaves_nothing_behind():
    stage = EpisodeStage()

    def episode():
        stage.node(stage.second).abstain(abstains=True)
        stage.node(stage.first).resign(stage.second)
        stage.run(600)
        stage.node(stage.second).abstain(abstains=False)
        stage.rest()

    leaves_nothing(
        stage.nodes,
        episode,
        because(
            "the next hand-over tries another voter",
            "LeaderRole.<number> LeaderRole.<tuple> LeaderRole.<set>",
        ),
    )


def test_an_election_that_truncates_entries_and_a_change_leaves_nothing_behind():
    stage = EpisodeStage()

    def episode():
        wanted = stage.configuration(stage.replicas, "simple L=3 R=2")
        stage.network.isolate({stage.first})
        stage.propose(stage.first)
        stage.node(stage.first).change(wanted)
        stage.await_leader(other_than=stage.first)
        stage.commit()
        stage.network.mend()
        stage.rest()
        stage.hand_over(stage.second if stage.leader == stage.third else stage.third)
        stage.hand_over(stage.first)

    leaves_nothing(stage.nodes, episode, NEW_EPOCH)


def test_a_voter_that_becomes_a_learner_and_a_voter_again_leaves_nothing_behind():
    stage = EpisodeStage()

    def episode():
        stage.change((stage.first, stage.second), learners=[stage.third])
        stage.change(stage.replicas)
        stage.rest()

    leaves_nothing(
        stage.nodes,
        episode,
        because("an index", "newest_index configuration_index follows"),
        because("a stale candidate is judged by them", "ConfigurationLog.<list>"),
    )


def test_a_snapshot_leaves_nothing_behind():
    stage = EpisodeStage(flush_every=2)

    def episode():
        before = stage.node(stage.third).last_index
        stage.network.isolate({stage.third})
        while stage.node(stage.first).base_index <= before + 1:
            stage.commit(size=1000)
            stage.run(100)
        stage.network.mend()
        stage.rest()

    leaves_nothing(stage.nodes, episode)


def test_a_repair_leaves_nothing_behind():
    stage = EpisodeStage()

    def episode():
        stage.commit()
        stage.rest()
        damage(stage, stage.third, lost=1)
        stage.start(stage.third)
        assert stage.node(stage.third).owes
        stage.rest()

    leaves_nothing(
        stage.nodes,
        episode,
        because("set at the start", "Journal.<number>*2"),
    )


def test_a_window_that_decides_collides_and_closes_for_a_read_leaves_nothing_behind():
    ensemble = Clockwork(3, "simple L=2 R=2 F=3")
    leader = ensemble.leader

    def episode():
        leader.offer(b"alone")
        ensemble.pass_time(300)
        for writer in ensemble.followers:
            writer.offer(b"by %d" % writer.id)
        ensemble.pass_time(600)
        leader.read(leader.applied)
        ensemble.pass_time(600)

    leaves_nothing(
        lambda: [each.node for each in ensemble.replicas],
        episode,
        WINDOWS
        | because("one index for each disk", "voted Voting.<dict> FollowerRole.<dict>")
        | because("an index", "LeaderRole.<number>*2 WindowKeeper.<number>"),
    )


def test_windows_of_another_leader_leave_nothing_behind():
    ensemble = Clockwork(3, "simple L=2 R=2 F=3")
    leader = ensemble.leader
    other = ensemble.followers[0]

    def episode():
        for heir in other, leader:
            heir.offer(b"decided")
            ensemble.pass_time(200)
            for writer in ensemble.followers:
                writer.offer(b"by %d" % writer.id)
            ensemble.leader.node.resign(heir.id)
            ensemble.pass_time(1200)
            assert ensemble.leader is heir

    may_differ = WINDOWS | NEW_EPOCH | because("a clock", "FollowerRole.<number>")
    leaves_nothing(lambda: [each.node for each in ensemble.replicas], episode, may_differ)
