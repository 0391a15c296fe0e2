"""Several clients write and each replica has a watcher, while replicas are killed with SIGKILL.

`python -m benchmarks kills` runs this for longer, and reports how long writes were interrupted.
"""

import pytest

from tests.ensemble.support.load_under_kills import LoadUnderKills
from tests.support.processes import wait_for
from tests.support.servers import PATIENT_MS, CoordEnsemble

GAP_S_MAX = 40.0
"""The longest allowed pause in writes after a kill.

It is far above a normal failover, and far below the election timeout of 90 s, for which followers
would wait on a silent leader.
"""


@pytest.mark.short
def test_followers_leaders_and_all_replicas_are_killed_and_nobody_else_is_disturbed(tmp_path):
    """With an election timeout of 90 s, followers must notice a dead leader by its closed links.

    The quorums are plain majorities written as weights, so that the code for weighted quorums also
    runs in the compiled build.
    """
    quorums = "weighted 1=1 2=1 3=1 R=2"
    patient = CoordEnsemble(tmp_path, quorums=quorums, election_ms="90s")
    with patient as ensemble, LoadUnderKills(ensemble) as workload:
        alone = [workload.kill(ensemble.followers()[:1]), workload.kill([ensemble.leader()])]
        assert [felt.needlessly_lost for felt in alone] == [0, 0]
        assert max(felt.gap_s for felt in alone) < GAP_S_MAX
        workload.kill(list(ensemble.ids))
        workload.verify()
        assert all(each.losses for each in workload.clients), "a client has felt no kill"


def by_votes(ensemble):
    return sum(int(ensemble.metrics(i)["zk_coord_entries_by_votes_total"]) for i in ensemble.ids)


def test_entries_decided_by_votes_survive_a_kill_of_the_leader(tmp_path):
    with (
        CoordEnsemble(tmp_path, 3, tick_ms=PATIENT_MS, quorums="simple L=2 R=2 F=3") as ensemble,
        LoadUnderKills(ensemble, writers=2) as workload,
    ):
        for _ in range(2):
            before = by_votes(ensemble)
            wait_for(lambda before=before: by_votes(ensemble) > before, "decisions by votes")
            leader = ensemble.leader()
            epoch = ensemble.metrics(leader)["zk_coord_epoch"]
            workload.kill([leader])
            assert ensemble.metrics(leader)["zk_coord_epoch"] != epoch, "there was no election"
        workload.verify()
