"""Every row of the `neighbours` benchmark runs to its end on coord, at a small size."""

from functools import partial

import pytest

from benchmarks import neighbours
from benchmarks.neighbour_run import NeighbourRun
from tests.support.servers import PATIENT_MS

pytestmark = pytest.mark.release


@pytest.fixture(scope="module", autouse=True)
def lasting_leader():
    """Lengthen the election timeout: a row fails if a busy machine causes a change of leader."""
    with pytest.MonkeyPatch.context() as patch:
        patient = partial(neighbours.CoordWithConsole, election_ms=PATIENT_MS)
        patch.setattr(neighbours, "CoordWithConsole", patient)
        yield


@pytest.fixture(scope="module")
def servers():
    with neighbours.HostingServers("coord") as hosting:
        yield hosting


@pytest.mark.parametrize("name", neighbours.ROWS)
def test_each_row_measures_all_of_its_figures(name, servers):
    row = neighbours.ROWS[name]
    with NeighbourRun(servers.ensemble) as run:
        row.load(run, max(1, row.size // 1000))
    assert run.figures["took_s"] > 0
    assert run.figures["megabytes"] > 0


def test_a_wrong_result_is_printed_and_gives_status_1(monkeypatch, capsys):
    def wrong(_run, _size):
        raise AssertionError("the znode is missing")

    monkeypatch.setitem(neighbours.ROWS, "creates", neighbours.ROWS["creates"]._replace(load=wrong))
    assert neighbours.main(["--rows", "creates", "--scale", "0.001", "--servers", "coord"]) == 1
    _, title, outcome = capsys.readouterr().out.splitlines()
    assert title == "creates: 1,000 creates below 3 levels"
    assert outcome.endswith("fails: AssertionError('the znode is missing')")
