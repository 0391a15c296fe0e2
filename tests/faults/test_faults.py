"""The lists of planted faults match the code, and a sample of them is repeatable."""

import pytest

from tests.faults.catalog import listed_faults, sample

pytestmark = pytest.mark.short


def test_each_fault_matches_its_source_once_and_names_an_existing_test():
    problems = [f"{x.module}: {x.what} {y}" for x in listed_faults() for y in x.problems()]
    assert problems == []


def test_a_sample_changes_with_the_seed_but_not_when_other_faults_are_removed():
    faults = listed_faults()
    chosen = sample(faults, 10, seed=0)
    others = [fault for fault in faults if fault not in chosen]
    assert len(chosen) == 10
    assert sample(others[::2] + chosen, 10, seed=0) == chosen
    assert sample(faults, 10, seed=1) != chosen
