"""Earlier releases as the cases of a test, of which CI runs only the telling ones."""

from collections.abc import Iterable
from typing import Any

import pytest

from tests.ensemble.upgrade import RELEASES, ROLLING


def cases(releases: Iterable[str], *, always: Iterable[str] = ()) -> list[Any]:
    """Mark each `release`, but not `always`, the first, the first rolling and the last two."""
    kept = {RELEASES[0], ROLLING[0], *RELEASES[-2:], *always}
    return [
        pytest.param(each, marks=() if each in kept else pytest.mark.release) for each in releases
    ]
