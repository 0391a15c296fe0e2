"""When packet loss makes a leader hand over, and when the leader stays.

A hand-over needs loss on the leader's own links, and a suitable successor with clean links. The
leader stays if, for example, it is pinned, `leader_by_links` is off, or all links lose packets.
"""

import attrs
import pytest

from coord.core.replica.messages import Probe, ProbeReply, decode, encode
from tests.replica.peers.placement.sites import TWO_SITES, Sites

pytestmark = pytest.mark.costly

HEAVY_FIRST = "weighted 1=3 2=1 3=1 R=3"
"""Quorums in which replica 1 alone is a replication quorum."""


class Lossy(Sites):
    def __init__(self, sites="AAA", preferred="", quorums="majority", **plan):
        super().__init__(sites, preferred, quorums, **{"delays": {}} | plan)

    def lose(self, some, others=None, share=0.15):
        self.network.lose_packets(some, others or self.replicas, share)

    def hands_over(self, within_s=40):
        """Wait for the one hand-over that packet loss causes, and return the new leader's id."""
        before = self.leader
        self.until(lambda: self.leader not in (None, before), 1000 * within_s)
        assert self.moves == self.counts["hand-over for loss"] == 1
        return self.leader

    def probes_per_s(self):
        before = self.network.sent["Probe"]
        self.run(10_000)
        return (self.network.sent["Probe"] - before) / 10


@pytest.mark.parametrize(
    ("sites", "quorums"),
    [
        ("AAA", "majority"),
        ("AAA", HEAVY_FIRST),
        ("AABBC", "majority"),
        ("AABBC", "simple L=4 R=2"),
        ("AABBC", TWO_SITES),
    ],
)
def test_a_leader_whose_links_lose_packets_hands_over_once(sites, quorums):
    ensemble = Lossy(sites, quorums=quorums)
    ensemble.lose([ensemble.leader])
    assert ensemble.stays(15)
    ensemble.hands_over(25)
    assert ensemble.stays(30)


@pytest.mark.parametrize(("lag_s", "is_overlooked"), [(4, True), (8, False)])
def test_a_lossy_leader_overlooks_only_a_short_lag_of_its_successors(lag_s, is_overlooked):
    ensemble = Lossy()
    ensemble.lose([3])
    placement = ensemble[3].replica.placement
    ensemble.until(lambda: placement._better_ms.get(1, 0) >= 4000, 40_000)
    with ensemble.stuck_disk(1):
        ensemble.propose(3)
        ensemble.run(1000 * lag_s + 500)
    assert ensemble.stays(14) != is_overlooked


def test_a_lossy_leader_hands_over_although_its_links_keep_breaking():
    ensemble = Lossy()
    ensemble.lose([3])
    for follower in (1, 2) * 5:
        ensemble.run(5000)
        ensemble.network.break_link(follower, 3)
    assert ensemble.moves == ensemble.counts["hand-over for loss"] == 1


@pytest.mark.parametrize("sites", ["AAA", "AAAAA"])
def test_a_lossy_leader_makes_a_restarted_successor_qualify_again(sites):
    ensemble = Lossy(sites)
    ensemble.lose([ensemble.leader])
    placement = ensemble[ensemble.leader].replica.placement
    ensemble.until(lambda: placement._better_ms.get(1, 0) >= 8000, 40_000)
    ensemble.stop(1)
    ensemble.start(1)
    ensemble.run(15_000)
    assert ensemble.leader not in (None, 1)
    assert placement._better_ms.get(1, 0) < 8000, "its time before the restart does not count"


@pytest.mark.parametrize(("up_ms", "down_ms"), [(6000, 300), (10_000, 1000)])
def test_a_lossy_leader_does_not_hand_over_to_a_preferred_voter_that_keeps_crashing(up_ms, down_ms):
    ensemble = Lossy("ABB", "AB")
    ensemble.lose([3])
    for _ in range(6):
        ensemble.stop(1)
        ensemble.run(down_ms)
        ensemble.start(1)
        ensemble.run(up_ms)
        assert ensemble.leader != 1


@pytest.mark.parametrize("ways", [[(3, 1), (3, 2)], [(1, 3), (2, 3)]], ids=["sent", "received"])
def test_loss_in_one_direction_suffices(ways):
    ensemble = Lossy()
    ensemble.lose([3])
    ensemble.network.packet_loss = dict.fromkeys(ways, 0.15)
    ensemble.hands_over(60)


@pytest.mark.parametrize(
    ("quorums", "lossy"), [("majority", [1, 2]), ("simple L=4 R=2", [1, 2, 3])]
)
def test_a_leader_stays_while_it_reaches_a_quorum_over_its_other_links(quorums, lossy):
    ensemble = Lossy("AAAAA", quorums=quorums)
    ensemble.lose([5], lossy)
    assert ensemble.stays()


def test_the_link_to_a_dead_voter_is_not_a_clean_one():
    ensemble = Lossy("AAAAA")
    ensemble.stop(1)
    ensemble.lose([5], [2, 3])
    ensemble.hands_over()


def test_a_leader_stays_if_every_quorum_needs_it():
    ensemble = Lossy(quorums="simple L=1 R=3")
    ensemble.lose([3])
    assert ensemble.stays()


def test_a_clean_link_to_an_observer_does_not_keep_the_leader():
    ensemble = Lossy("AAAA", observers=1)
    ensemble.lose([3], [1, 2])
    assert ensemble.hands_over() in (1, 2)


def test_clean_links_to_an_observer_make_no_successor():
    ensemble = Lossy("AAAA", observers=1)
    ensemble.lose([1, 2, 3], [1, 2, 3])
    assert ensemble.stays()


def test_the_lead_moves_within_the_preferred_site():
    ensemble = Lossy("BAA", "AB")
    ensemble.lose([3])
    assert ensemble.hands_over() == 2


def test_the_lead_moves_to_no_less_preferred_site():
    ensemble = Lossy("CBA", "AB")
    ensemble.lose([3])
    assert ensemble.stays()


def test_a_pinned_leader_stays():
    ensemble = Lossy()
    ensemble.move(2)
    ensemble.lose([2])
    assert ensemble.stays()


def test_the_leader_stays_if_leader_by_links_is_off():
    class SwitchedOff(Lossy):
        settings = Lossy.settings.with_leader_by_links(is_on=False)

    ensemble = SwitchedOff()
    ensemble.lose([3])
    assert ensemble.stays()


def test_the_leader_stays_if_one_more_failure_would_block_the_election():
    ensemble = Lossy("AAAAA", quorums="simple L=4 R=2")
    ensemble.stop(1)
    ensemble.lose([5])
    assert ensemble.stays()


def test_hand_overs_back_off_if_the_loss_follows_the_lead():
    ensemble = Lossy()
    for _ in range(3):
        leader = ensemble.leader
        ensemble.network.packet_loss.clear()
        ensemble.lose([leader])
        ensemble.until(lambda leader=leader: ensemble.leader not in (None, leader), 90_000)
    ensemble.run(3000)
    assert ensemble.back_off_s == 60


@pytest.mark.parametrize("share", [0.03, 0.06, 0.15])
def test_loss_everywhere_moves_no_leader_although_only_its_links_are_in_use(share):
    ensemble = Lossy()
    ensemble.lose(ensemble.replicas, share=share)
    for _ in range(240):
        ensemble.propose(3)
        ensemble.run(500)
    assert (ensemble.leader, ensemble.moves) == (3, 0)


@pytest.mark.parametrize(
    ("sites", "quorums"), [("AAA", "majority"), ("AAA", HEAVY_FIRST), ("AAAAA", "simple L=4 R=2")]
)
def test_loss_everywhere_moves_no_leader_whose_links_get_it_first_and_heal_last(sites, quorums):
    ensemble = Lossy(sites, quorums=quorums)
    *followers, leader = ensemble.replicas
    ensemble.lose([leader])
    assert ensemble.stays(15)
    ensemble.lose(followers)
    assert ensemble.stays(30)
    ensemble.lose(followers, followers, 0)
    assert ensemble.stays(10)
    ensemble.lose([leader], share=0)
    assert ensemble.stays(30)


@pytest.mark.parametrize(
    ("sites", "preferred", "moves"), [("CBA", "", 0), ("BBBAA", "", 1), ("BBBAA", "B", 1)]
)
def test_loss_between_two_sites_moves_the_leader_at_most_once(sites, preferred, moves):
    ensemble = Lossy(sites, preferred, delays={"AB": 20})
    ensemble.lose(*([n for n in ensemble.replicas if sites[n - 1] == site] for site in "AB"))
    ensemble.run(120_000)
    assert ensemble.moves == moves


def run_older_release(ensemble, number):
    """Make a replica's probes and probe replies look like those of an older release.

    They still report packet loss, but no longer say whether a link was found clean or faulty.
    """
    carry = ensemble.network.carry

    def without_findings(frame):
        if frame[0] not in (Probe.TAG, ProbeReply.TAG):
            return frame
        message = decode(frame)
        losses = dict(zip(message.links[::2], message.links[1::2], strict=True))
        return encode(attrs.evolve(message, links=b"".join(map(bytes, losses.items()))))

    def carry_as_older(end):
        if end.process.id == number:
            end.queue = [without_findings(frame) for frame in end.queue]
        carry(end)

    ensemble.network.carry = carry_as_older


@pytest.mark.parametrize("older", [1, 2])
def test_the_links_of_an_older_release_never_count_as_clean(older):
    ensemble = Lossy()
    run_older_release(ensemble, older)
    ensemble.lose([3])
    assert ensemble.stays()


def test_an_older_release_outside_the_successors_quorum_prevents_no_hand_over():
    ensemble = Lossy("AAAAA")
    run_older_release(ensemble, 1)
    ensemble.lose([5])
    assert ensemble.hands_over() != 1


def test_the_further_probes_are_bounded_and_end_after_the_hand_over():
    ensemble = Lossy()
    ensemble.lose([3])
    ensemble.run(10_000)
    assert 12 < ensemble.probes_per_s() < 45
    ensemble.hands_over()
    ensemble.run(12_000)
    assert ensemble.probes_per_s() < 10
