"""An in-memory ensemble whose replicas are in different sites, with network delays."""

from itertools import permutations

from coord.base.wire.opcodes import OpCode
from coord.base.wire.requests import AlterRequest, ReconfigRequest
from tests.replica.ensemble import ServedEnsemble, superuser

REGIONS = {"AB": 20, "AC": 40, "BC": 50}
"""The one-way network delay between each pair of sites, in ms."""
TWO_SITES = "hierarchical [1,2] [3,4] [5] groups=2 members=1"


class Sites(ServedEnsemble):
    """An in-memory ensemble in which replica N is in the site named by letter N of `sites`.

    It begins with the last voter as its leader.
    """

    def __init__(self, sites="ABC", preferred="AB", quorums="majority", delays=REGIONS, **plan):
        plan |= {"sites": sites, "leader_sites": preferred, "sleeps": True}
        voters = len(sites) - plan.get("observers", 0)
        super().__init__(voters, quorums, **plan)
        for one, other in permutations(self.replicas, 2):
            pair = "".join(sorted(sites[one - 1] + sites[other - 1]))
            self.network.distance_us[one, other] = 1000 * delays.get(pair, 0)
        self.run(3000)
        if self.await_leader() != voters:
            self.node(self.leader).resign(voters)
            self.until(lambda: self.leader == voters)

    @property
    def moves(self):
        return sum(self.counts[f"hand-over for {why}"] for why in ("a site", "links", "loss"))

    @property
    def back_off_s(self):
        return self[self.leader].replica.placement.memory.record.back_off_s

    def await_site(self, site, within_s=25):
        self.until(
            lambda: self.leader and self.plan.sites[self.leader - 1] == site, 1000 * within_s
        )
        self.run(3000)

    def stays(self, seconds=40):
        before = self.leader, self.moves
        self.run(1000 * seconds)
        return (self.leader, self.moves) == before

    def restart_as_planned(self, number):
        self[number].replica.announce_stop()
        self.node(number).resign()
        self.run(1500)
        self.stop(number)
        self.start(number)
        self.run(2000)

    def move(self, number):
        self.run(1000)
        wanted = ReconfigRequest(f"leader={number}", None, None, -1)
        superuser(self, self.leader).send(OpCode.ALTER, AlterRequest(wanted, False))
        self.run(1000)
        assert self.leader == number
