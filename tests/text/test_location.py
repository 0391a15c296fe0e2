"""File paths expand `~`, `$NAME` and `${NAME}`. Unset and empty variables are refused."""

from pathlib import Path

import pytest

from coord.base.text.location import located


@pytest.mark.parametrize(
    ("text", "path"),
    [
        ("~/coord", "/home/ann/coord"),
        ("~", "/home/ann"),
        ("$DATA/coord", "/srv/coord"),
        ("${DATA}/a-$NUMBER.d", "/srv/a-1.d"),
        ("$BELOW_HOME/x", "/home/ann/data/x"),
        ("/srv/a~b", "/srv/a~b"),
        ("/srv/a$$DATA$", "/srv/a$DATA$"),
        ("data", "data"),
    ],
)
def test_a_path_is_expanded_as_in_a_shell(monkeypatch, text, path):
    variables = {"HOME": "/home/ann", "DATA": "/srv", "NUMBER": "1", "BELOW_HOME": "~/data"}
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert located(text) == Path(path)


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("$NOWHERE/coord", "the variable NOWHERE is not set"),
        ("${EMPTY}/coord", "the variable EMPTY is not set"),
        ("${DATA:-/srv}/coord", "the variable DATA:-/srv is not set"),
        ("~nobody-of-that-name/coord", "no home folder is known for ~nobody-of-that-name"),
        ("", "a path must not be blank"),
        ("a\0b", "a path must not be blank"),
    ],
)
def test_an_unknown_or_empty_variable_is_refused_by_name(monkeypatch, text, reason):
    monkeypatch.setenv("EMPTY", "")
    monkeypatch.delenv("NOWHERE", raising=False)
    with pytest.raises(ValueError, match=reason):
        located(text)


def test_a_folder_of_the_very_name_is_not_left_behind(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "~" / "coord").mkdir(parents=True)
    with pytest.raises(ValueError, match="/~/coord exists too"):
        located("~/coord")
