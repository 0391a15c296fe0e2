"""The counts of followers and pending syncs in `mntr`, as a Prometheus exporter reads them."""

from coord.core.status.status import Status
from tests.replica.ensemble import ServedEnsemble
from tests.status.moments import answer_to, exporter, moments


def test_followers_are_counted_as_long_as_they_answer():
    three = ServedEnsemble.led(3)
    leader = three.leader

    def followers() -> tuple[float, ...]:
        table = exporter(answer_to("mntr", Status(three[leader].replica)))
        names = ("synced_followers", "learners", "coord_voters_counting", "coord_voters_configured")
        return tuple(table[f"zk_{name}"] for name in names)

    assert followers() == (2, 2, 3, 3)
    three.pause(three.followers[0])
    three.run(1200)
    assert followers() == (1, 1, 2, 3)
    three.resume()
    three.run(500)
    assert followers() == (2, 2, 3, 3)
    three.change({leader, three.followers[0]}, learners={three.followers[1]})
    table = exporter(answer_to("mntr", Status(three[leader].replica)))
    assert table["zk_synced_non_voting_followers"] == 1


def test_syncs_that_wait_are_counted():
    waiting = [exporter(answer_to("mntr", status))["zk_pending_syncs"] for status in moments()]
    assert waiting[-3:] == [0, 1, 1]
