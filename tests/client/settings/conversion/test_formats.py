"""The JSON and TOML formats: round trips, JSON that is refused, and None in TOML."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.client._settings.conversion.formats import from_json, from_toml, to_json, to_toml

VALUES = st.recursive(
    st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text(),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner),
    max_leaves=8,
)


@given(st.dictionaries(st.text(), VALUES, max_size=4))
def test_a_table_reads_back_as_it_was_written(table):
    assert from_json(to_json(table)) == table
    assert from_toml(to_toml(table)) == table


@pytest.mark.parametrize(
    ("data", "cause"), [(b'{"a": 1, "a": 2}', "duplicate"), (b"NaN", "NaN"), (b"1e999", "1e999")]
)
def test_json_that_parsers_read_differently_is_refused(data, cause):
    with pytest.raises(ValueError, match=cause):
        from_json(data)


def test_toml_leaves_out_a_key_of_none_and_refuses_none_in_a_list():
    assert from_toml(to_toml({"a": None, "b": {"c": None}})) == {"b": {}}
    with pytest.raises(ValueError, match="None"):
        to_toml({"a": [None]})
