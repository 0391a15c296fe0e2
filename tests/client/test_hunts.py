"""A few seeds of `python -m tests.client.hunts`, whose docstring says what they show."""

import pytest

from tests.client.hunts import HUNTS


@pytest.mark.parametrize(("kind", "seed"), [*((kind, 0) for kind in HUNTS), ("work", 1)])
async def test_random_faults_break_no_rule_of_the_recipes(fake, kind, seed):
    report = await HUNTS[kind](fake, seed, seconds=30).run()
    assert report["mishaps"] >= 5
    assert report.total() - report["mishaps"] > 10
