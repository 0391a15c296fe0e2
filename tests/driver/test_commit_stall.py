"""When a replica reports a commit stall: writes are waiting, but none is committed."""

import math
from contextlib import ExitStack

import pytest
import trio

from coord.server.driver.commit_stall import BEGINS, CommitStall
from tests.replica.ensemble import ServedEnsemble
from tests.simulation.liveness.story import Story


class Watched:
    def __init__(self, ensemble, at):
        self.ensemble = ensemble
        number = ensemble.leader if at == "leader" else ensemble.followers[0]
        self.replica = ensemble[number].replica
        self.stall = CommitStall(self.replica)
        self.lines = []

    def stalls_after(self, seconds):
        for _ in range(seconds):
            self.ensemble.run(1000)
            self.lines += self.stall.look(self.replica.now_ms / 1000)
        return self.stall.is_there


@pytest.mark.parametrize("hung", [0, 1, 2])
@pytest.mark.parametrize("at", ["leader", "follower"])
def test_a_replica_notices_when_hung_disks_stop_the_commits(at, hung):
    ensemble = ServedEnsemble.led(3)
    watched = Watched(ensemble, at)
    client = ensemble.client(ensemble.leader)
    with ExitStack() as stack:
        for follower in ensemble.followers[:hung]:
            stack.enter_context(ensemble.stuck_disk(follower))
        client.create("/a")
        assert not watched.stalls_after(9)
        assert watched.stalls_after(4) == (hung == 2)
    assert not watched.stalls_after(1)
    assert len(watched.lines) == (2 if hung == 2 else 0)


@pytest.mark.parametrize("at", ["leader", "follower"])
def test_writes_that_the_leader_cannot_append_count_as_stalled(at):
    """Writes that wait to be appended count as a commit stall, although the log is all committed.

    The leader's disk hangs, so it soon appends no more entries. The followers have committed all
    that it has appended, and cannot elect a leader without it.
    """
    ensemble = ServedEnsemble.led(3, "simple L=3 R=1")
    watched = Watched(ensemble, at)
    client = ensemble.client(ensemble.followers[0])
    with ensemble.stuck_disk(ensemble.leader):
        for second in range(18):
            client.create(f"/{second}", bytes(ensemble.plan.limits.uncommitted // 2))
            watched.stalls_after(1)
        assert watched.replica.node.last_index == watched.replica.node.known_commit_index
        assert watched.stall.is_there


def test_a_replica_that_loses_the_others_soon_reports_no_stall_any_more():
    """A replica that has lost its peers stops reporting that commits stall.

    It cannot know: the other replicas may have resumed committing without it.
    """
    ensemble = ServedEnsemble.led(3)
    watched = Watched(ensemble, "leader")
    client = ensemble.client(ensemble.leader)
    one, other = ensemble.followers
    with ensemble.stuck_disk(one), ensemble.stuck_disk(other):
        client.create("/a")
        assert watched.stalls_after(13)
        ensemble.stop(one)
        ensemble.stop(other)
        assert not watched.stalls_after(14)


@pytest.mark.costly
def test_a_replica_that_hears_only_a_failing_candidate_soon_reports_no_stall_any_more():
    async def story(run):
        world = run.world
        world.elections.excuse(math.inf)
        followers = [number for number in world.machines if number != world.leader]
        *healthy, candidate, cut_off = (world.machines[each] for each in (world.leader, *followers))
        stall = CommitStall(run.replica(followers[-1]))

        async def stalls_after(seconds):
            for _ in range(4 * seconds):
                await trio.sleep(0.25)
                [*stall.look(trio.current_time())]
            return stall.is_there

        run.write(run.leader_site, 5000, per_second=1, at_once=1)
        await trio.sleep(2.5)
        for number in followers:
            world.hosts[number].stall_disk(15_000_000)
        assert await stalls_after(14)
        world.tcp.cut([cut_off], healthy)
        world.tcp.cut(healthy, [cut_off])
        world.tcp.drop_long_packets(candidate, world.machines.values())
        verdicts = []
        for _ in range(5):
            world.hosts[world.leader].pause(3_000_000)
            verdicts.append(await stalls_after(6))
        assert not any(verdicts[2:])
        world.tcp.cuts.clear()
        world.tcp.pass_long_packets()

    Story(story, sites="ABCAB", has_tls=False).to_the_end()


@pytest.mark.costly
def test_short_pauses_of_the_leader_do_not_hide_a_stall():
    """A commit stall is reported once, although the leader's process is paused repeatedly.

    The followers' disks hang. Each pause interrupts all replicas' service, but causes no election.
    """

    async def story(run):
        world = run.world
        leader = run.replica(world.leader)
        stall = CommitStall(leader)
        run.write(run.leader_site, 10, per_second=1, at_once=1)
        await trio.sleep(2.5)
        for number in world.machines.keys() - {leader.id}:
            world.hosts[number].stall_disk(40_000_000)
        lines = []
        for _ in range(5):
            world.hosts[leader.id].pause(1_500_000)
            await trio.sleep(1.5)
            for _ in range(100):
                await trio.sleep(0.05)
                lines += stall.look(trio.current_time() - leader.paused_ms / 1000)
        assert [line.text for line in lines] == [BEGINS]

    Story(story, distance="regions", election_ms=3000).to_the_end()


@pytest.mark.costly
@pytest.mark.parametrize("election_ms", [1000, 5000])
@pytest.mark.parametrize("wrong_mtu", ["everywhere", "at one follower"])
def test_a_wrong_mtu_is_a_lasting_stall_only_if_one_leader_after_another_fails(
    wrong_mtu, election_ms
):
    verdicts = []

    async def story(run):
        world = run.world
        world.elections.excuse(math.inf)
        stalls = [CommitStall(run.replica(number)) for number in world.machines]
        for site in "ABC":
            run.write(site, 5000, per_second=1, at_once=1)
        await trio.sleep(2.5)
        for number in world.machines if wrong_mtu == "everywhere" else [world.leader % 3 + 1]:
            world.tcp.drop_long_packets(world.machines[number], world.machines.values())
        for _ in range(4 * 130):
            await trio.sleep(0.25)
            for stall in stalls:
                [*stall.look(trio.current_time())]
            verdicts.append(any(stall.is_there for stall in stalls))
        world.tcp.pass_long_packets()

    # With TLS, no handshake would complete, and no replica would serve.
    Story(story, has_tls=False, election_ms=election_ms).to_the_end()
    if wrong_mtu == "everywhere":
        noticed_within_s = 40 if election_ms == 1000 else 100
        assert all(verdicts[4 * noticed_within_s :]), "the alert needs 30 s without a gap"
    else:
        assert not any(verdicts)


@pytest.mark.costly
def test_a_write_that_waits_at_a_follower_whose_link_comes_and_goes_is_no_stall():
    async def story(run):
        world = run.world
        number = world.leader % 3 + 1
        flapping = world.machines[number]
        others = [each for each in world.machines.values() if each is not flapping]
        stall = CommitStall(run.replica(number))

        async def watch_for_5_s():
            for _ in range(20):
                await trio.sleep(0.25)
                assert not [*stall.look(trio.current_time())]

        run.change_lines("ABC"[number - 1], mbit=1)
        run.write("ABC"[number - 1], 900_000, per_second=1, at_once=1)
        for _ in range(6):
            await watch_for_5_s()
            world.tcp.cut([flapping], others)
            world.tcp.cut(others, [flapping])
            world.tcp.reset(flapping, others)
            await watch_for_5_s()
            world.tcp.cuts.clear()
        assert run.replica(number).origin.pending

    Story(story).to_the_end()
