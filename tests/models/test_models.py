"""The model checker spin accepts the correct Promela models, and finds the bugs in broken ones.

The models cover consensus, the fast path, sessions and fail-overs. These tests search a few small
instances of each kind. `python -m tests.models` searches larger ones and all bugs. With `--quick`
it searches all the small ones instead of the larger.
"""

import pytest

from tests.faults.catalog import listed_faults
from tests.models import requests, sessions, voters, windows
from tests.models.checker import ABSENT, PromelaModel, SearchResult, search
from tests.models.configurations import (
    BROKEN,
    BROKEN_CHANGES,
    CLEAN,
    REACHED,
    SizedModel,
    counted,
)

pytestmark = pytest.mark.skipif(bool(ABSENT), reason=ABSENT)


def searched(model: PromelaModel) -> SearchResult:
    found = search(model)
    print(f"{model}: {found.states} states, {found.depth} deep")
    print(found.trace)
    return found


@pytest.mark.parametrize(
    "model",
    [CLEAN[1], CLEAN[-1], windows.CLEAN[-1], requests.CLEAN[0], *sessions.CLEAN, voters.CLEAN[0]],
    ids=str,
)
def test_no_run_breaks_an_invariant(model):
    found = searched(model)
    assert found.broken is None
    assert found.is_complete
    assert found.states > 1000


@pytest.mark.parametrize(
    "fault",
    [BROKEN[0], BROKEN[-1], *BROKEN_CHANGES[::6], *windows.BROKEN[:2], *requests.BROKEN[-2:]],
    ids=str,
)
def test_a_broken_variant_is_found(fault):
    assert searched(fault.model).broken == fault.breaks


@pytest.mark.parametrize("fault", sessions.BROKEN, ids=str)
def test_sessions_end_too_early_under_the_rules_of_0_7_and_without_any_one_rule(fault):
    assert searched(fault.model).broken == fault.breaks


def test_each_planted_fault_of_sessions_is_planted_and_caught_in_the_real_code_too():
    macros = {macro for fault in sessions.BROKEN for macro in fault.model.variant.split()}
    assert macros - set(sessions.EVERYTHING.split()) == sessions.CAUGHT_IN_THE_CODE.keys()
    catchers = {fault.test.partition("::")[2] for fault in listed_faults()}
    assert {name for names in sessions.CAUGHT_IN_THE_CODE.values() for name in names} <= catchers


@pytest.mark.parametrize("fault", voters.BROKEN[::2], ids=str)
def test_voters_lose_an_acknowledged_write_without_a_rule(fault):
    assert searched(fault.model).broken == fault.breaks


def test_the_correct_model_reaches_the_states_that_it_is_about():
    assert searched(REACHED[-1]).broken == 0


def test_no_read_is_stale_if_it_intersects_every_replication_quorum():
    """No read is stale if the replicas that confirm it intersect every replication quorum.

    Here an election needs any one of three replicas, a commit all three, and a read's confirmation
    two. Those two cannot prove who leads (invariant I5 of broadcast.pml), so only I4 is checked: no
    read is stale.
    """
    found = searched(SizedModel(counted(1, 3, 2), epochs=2, variant=("READS_ONLY",)))
    assert found.broken is None
    assert found.is_complete
