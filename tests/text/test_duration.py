"""Durations as people write them."""

import pytest

from coord.base.text.duration import seconds_of

pytestmark = pytest.mark.short


@pytest.mark.parametrize("text", ["", " ", "s", "1s and"])
def test_a_duration_without_a_number_or_with_extra_words_is_refused(text):
    with pytest.raises(ValueError, match="is not a duration"):
        seconds_of(text)
