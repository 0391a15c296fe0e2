"""A leader stays while a large write crosses narrow links, and no holder loses its lock.

Complete replicas and the real client run on simulated TCP. These cases are no general promise: on
lines of 0.6 Mbit/s, an idle holder can lose its lock.
"""

import math

import attrs
import pytest
import trio

from tests.simulation.liveness.plan import (
    ANY_TWO_SITES,
    LARGE_BYTES,
    Fault,
    LivenessPlan,
    draw_liveness_plan,
)
from tests.simulation.liveness.run import LivenessRun
from tests.simulation.tcp import Line

pytestmark = pytest.mark.costly


class PatientPlan(LivenessPlan):
    bound_s = 90


class NarrowRun(LivenessRun):
    """A simulation that limits the bandwidth of the links between replicas.

    A client of the leader then writes 900 kB.
    """

    linger_s = 0

    def __init__(self, sites, quorums, distance, mbit, *, seed=0):
        fields = attrs.asdict(draw_liveness_plan(seed), recurse=False)
        fields |= {"sites": sites, "voters": len(sites), "quorums": quorums, "distance": distance}
        fields |= {"fault": Fault.LARGE_WRITES, "loss": 0.0, "leader_sites": ""}
        super().__init__(PatientPlan(**fields))
        self._mbit = mbit
        self.led_s = math.inf
        """How many seconds the leader stayed in office after the write began; inf if to the end."""
        self.write_s = 0.0

    async def _inject(self, nursery):
        world = self.world
        leader = world.leader
        self._narrow(world.machines[leader])
        program = type(world.programs[0])(world, "large", world.machines[leader].site, [leader])
        async with program.connect() as zk:
            began = trio.current_time()
            nursery.start_soon(self._time_office, world.hosts[leader].life.node, began)
            await zk.put("/large", bytes(LARGE_BYTES), idempotent=True)
            self.write_s = trio.current_time() - began
        await trio.sleep(self.linger_s)
        self._programs.is_over.set()
        self._programs.has_fault.set()  # the run's own large writer ends without a write

    async def _time_office(self, node, began):
        epoch = node.epoch
        while node.epoch == epoch and node.established:  # noqa: ASYNC110 - no event tells of it
            await trio.sleep(0.1)
        self.led_s = trio.current_time() - began

    def _narrow(self, leader):
        replicas = self.world.machines.values()
        for sock in self.world.tcp.sockets.values():
            ends = sock.machine, sock.other.machine
            if all(end in replicas for end in ends):
                sock._sender._line = Line(sock._sender._line.delay_us, self._mbit)


LAYOUTS = [
    ("ABC", "majority", "zones"),
    ("AABBC", "majority", "regions"),
    ("AABBC", ANY_TWO_SITES, "regions"),
]
IDS = ["three", "five", "any two sites"]


@pytest.mark.parametrize(("layout", "mbit"), [*zip(LAYOUTS, (0.3, 0.5, 1), strict=True)], ids=IDS)
def test_a_leader_stays_if_all_links_are_narrow_and_sends_the_write_once(layout, mbit):
    run = NarrowRun(*layout, mbit)
    run.to_the_end()
    assert run.led_s == math.inf
    assert run.write_s < 1.2 * 8 * LARGE_BYTES / (mbit * 1e6)


class LaggingSiteRun(NarrowRun):
    """A simulation in which only the leader's links to one other site, A or B, become slow."""

    linger_s = 10

    def _narrow(self, leader):
        site = "B" if leader.site == "A" else "A"
        replicas = self.world.machines.values()
        for sock in self.world.tcp.sockets.values():
            remote = sock.other.machine
            if sock.machine is leader and remote in replicas and remote.site == site:
                sock._sender._line = Line(sock._sender._line.delay_us, self._mbit)


def test_holders_leave_a_site_whose_replicas_wait_for_a_committed_entry():
    run = LaggingSiteRun(*LAYOUTS[2], 0.8)
    run.to_the_end()
    assert run.led_s == math.inf
    assert run.write_s < 3
