"""Makes the leader's links to the other replicas lose packets for good.

Another replica must take over in time, and must not hand over for packet loss again (invariant 99).
"""

import trio

from tests.simulation.invariant_table import exercised
from tests.simulation.invariants import require
from tests.simulation.liveness.faults import FaultInjector
from tests.simulation.liveness.plan import LEADER_LOSS, LOSSY_LEADER_BOUND_S

AFTERWARDS_S = 30
"""How long the run continues after the hand-over: long enough to notice a second one."""


class LossyLeader(FaultInjector):
    async def inject(self, nursery: trio.Nursery) -> None:
        world = self.world
        await trio.sleep(self._random.uniform(0, 4))
        leader = world.leader or 1
        self._begin_fault(nursery)
        self._lose_packets(leader)
        with trio.move_on_after(LOSSY_LEADER_BOUND_S) as limit:
            while world.leader in (None, leader):  # noqa: ASYNC110 - the world has no event for it
                await trio.sleep(0.5)
        require(not limit.cancelled_caught, f"99: replica {leader} still leads over lossy links")
        moves = world.counts["hand-over for loss"]
        await trio.sleep(AFTERWARDS_S)
        require(world.counts["hand-over for loss"] == moves, "99: the next leader hands over too")
        world.counts[exercised(99)] += 1

    def _lose_packets(self, leader: int) -> None:
        world = self.world
        sick = world.machines[leader]
        outward = [(sick, other) for other in world.machines.values()]
        inward = [(other, sick) for other in world.machines.values()]
        ways = self._random.choice((outward, inward, outward + inward))
        world.tcp.losses = dict.fromkeys(ways, LEADER_LOSS)
