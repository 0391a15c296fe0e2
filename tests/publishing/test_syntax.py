"""Syntax warnings for YAML and TOML: they name the file and line, and omit the file's secrets."""

from pathlib import Path

import pytest

from coord.programs.publishing.syntax import syntax_warnings


@pytest.mark.parametrize(
    ("name", "data"),
    [
        ("a.yaml", b"a: 1\nb: secret: x\nc: 1\n"),
        ("a.yml", b"a: 1\nb: *secret\n"),
        ("a.YAML", b"a: 1\nb: [secret\n"),
        ("a.yaml", b"- secret: 1\n  secret: 2\n"),
        ("a.yaml", b"a: 1\nb: secret\x01\n"),
        ("a.yaml", b"a: 1\nb: secret\xff\n"),
        ("a.toml", b"a = 1\nb = secret\nc = 1\n"),
        ("a.toml", b"[secret]\n[secret]\n"),
        ("a.toml", b"a = 1\nb = ['secret'\n"),
    ],
)
def test_a_syntax_warning_gives_file_and_line_but_no_file_content(name, data):
    (warning,) = syntax_warnings({Path(name): data})
    assert warning.startswith(f"{name} is not valid")
    assert "in line 2," in warning
    assert "secret" not in warning


@pytest.mark.parametrize(
    ("name", "data"),
    [
        ("a.yaml", b"a: 1\n---\na: !Ref b\n"),
        ("a.yaml", b"a: &a [*a]\n"),
        ("a.yaml", b"# nothing\n"),
        ("a.toml", b"\xef\xbb\xbfa = 1\r\n"),
    ],
)
def test_a_valid_file_gets_no_warning(name, data):
    assert syntax_warnings({Path(name): data}) == []
