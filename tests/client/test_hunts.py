"""A few seeds of `python -m tests.client.hunts`, whose docstring says what they show."""

import pytest

from tests.client.hunts import HUNTS


@pytest.mark.parametrize(("kind", "seed"), [*((kind, 0) for kind in HUNTS), ("work", 1)])
async def test_all_comes_right_whatever_goes_wrong(fake, kind, seed):
    report = await HUNTS[kind](fake, seed, seconds=30).run()
    assert report["mishaps"] >= 5
    assert report.total() - report["mishaps"] > 10
