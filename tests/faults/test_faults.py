"""The lists of faults are up to date."""

from tests.faults.catalog import listed_faults


def test_each_old_text_matches_once_and_each_named_test_exists():
    problems = [f"{x.module}: {x.what} {y}" for x in listed_faults() for y in x.problems()]
    assert problems == []
