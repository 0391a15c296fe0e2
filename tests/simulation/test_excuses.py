"""Seeds and plans that need an *excuse*: an exception that an invariant's check allows.

If a seed no longer needs its excuse, look for another seed: the table of `python -m
tests.simulation` counts each excuse. If no seed needs an excuse, remove it from its check.
"""

import attrs
import pytest

from tests.simulation.device import needs_device
from tests.simulation.library import LibraryRun
from tests.simulation.plan import Faults
from tests.simulation.reserving import ReservingRun
from tests.simulation.run import Run
from tests.simulation.timeouts import ImpatientRun

pytestmark = [needs_device, pytest.mark.usefixtures("introductions_only_with_locks")]


@pytest.mark.parametrize(
    ("kind", "seed", "excuses"),
    [
        (Run, 52, {"no exit, a peer has left too"}),
        (Run, 95, {"29, a local session has moved"}),
        (Run, 3, {"no exit, it has never joined", "no exit, faults go on"}),
        (LibraryRun, 11, {"50, a cancellation is ignored"}),
        (ReservingRun, 25, {"60, a znode without a label"}),
        (ReservingRun, 18, {"82, a new leader"}),
    ],
)
def test_a_seed_needs_its_excuses(kind, seed, excuses):
    run = kind.of(seed)
    run.to_the_end()
    assert excuses <= set(+run.world.excuses)


@pytest.mark.parametrize(
    ("seed", "tick_ms", "cause"),
    [(395, 2000, "a locked-out session"), (753, 600, "a refused delete")],
)
def test_a_znode_that_a_lockout_has_left_blocks_its_own_client(seed, tick_ms, cause):
    """The client is alone, because any znode of a rival would justify `Taken` without an excuse."""
    plan = attrs.evolve(ImpatientRun.draw_plan(seed), clients=1, tick_ms=tick_ms, faults=Faults())
    run = ImpatientRun(plan)
    run.to_the_end()
    assert run.world.excuses[f"60, {cause}"] > 0
    assert not run.world.excuses["60, a znode without a label"]


@pytest.mark.parametrize(
    ("faults", "causes"),
    [
        (Faults(congestion=1200), {"a stalled link"}),
        (Faults(pause=700), {"a stalled voter or disk", "no leader or quorum"}),
    ],
)
def test_a_reservation_expires_late_while_its_quorum_stalls(faults, causes):
    plan = attrs.evolve(ReservingRun.draw_plan(1), quorums="simple L=1 R=3", faults=faults)
    run = ReservingRun(plan)
    run.to_the_end()
    assert {f"82, {cause}" for cause in causes} <= set(+run.world.excuses)
