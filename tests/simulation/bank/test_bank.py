"""The simulation finds each bug in `BANK`. `python -m tests.simulation.bank` prints where."""

import pytest

from tests.simulation.bank.first_seeds import first_seeds, seeds_for
from tests.simulation.bank.seed_search import BANK, OF_LIBRARY_RUNS, first_catch
from tests.simulation.device import needs_device

pytestmark = pytest.mark.usefixtures("introductions_only_with_locks")


def test_each_recorded_seed_belongs_to_a_known_bug():
    assert set(first_seeds()) <= {bug.__name__ for bug in BANK}


CASES = [pytest.param(bug, marks=needs_device if bug in OF_LIBRARY_RUNS else ()) for bug in BANK]


@pytest.mark.parametrize("bug", CASES, ids=lambda bug: bug.__name__)
def test_a_known_bug_is_found(bug):
    """With the bug patched in, some seed violates an invariant."""
    found = first_catch(bug, seeds_for(bug.__name__), seconds_max=120.0)
    print(found)
    assert found is not None
