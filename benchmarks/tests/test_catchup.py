"""A follower is paused during many writes, and catches up while clients keep writing."""

from benchmarks.catchup import catch_up
from tests.support import frames
from tests.support.probe import Probe
from tests.support.servers import CoordEnsemble

ZNODES = 6000
BYTES = 8000
"""The size of each znode. Together they exceed what the log keeps for an absent follower."""
WRITES_MIN = 10
"""The fewest writes during the catch-up. About 170 are usual, but a busy machine has fewer."""


def test_a_follower_that_is_far_behind_gets_a_snapshot_while_writes_go_on(tmp_path):
    with CoordEnsemble(tmp_path) as ensemble:

        def write(leader):
            with Probe(ensemble.address(leader)) as probe:
                bodies = (frames.create_body(f"/{n}", bytes(BYTES), 0) for n in range(ZNODES))
                for xid in [probe.send(frames.CREATE, body) for body in bodies]:
                    probe.reply_to(xid)

        found = catch_up(ensemble, write)
    assert found.by_snapshot
    assert found.writes >= WRITES_MIN
