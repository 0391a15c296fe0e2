"""Parsing the file that COORD_ENV_FILE names, in the encodings and styles that people use."""

import shlex

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.base.text.env_file_reader import with_env_file

HOSTS = "COORD_HOSTS=a:2181,b:2181/app\n"
PLAIN = f"{HOSTS}COORD_AUTH=digest:shop:hidden\n"


def read(file, content):
    file.write_bytes(content if isinstance(content, bytes) else content.encode())
    return with_env_file({"COORD_ENV_FILE": str(file)}, lambda _name, text: text)


@pytest.mark.parametrize(
    "content",
    [
        PLAIN,
        PLAIN.rstrip(),
        PLAIN.replace("\n", "\r\n").encode("utf-8-sig"),
        PLAIN.replace("\n", "\r"),
        PLAIN.replace("\n", "\r\n").encode("utf-16"),
        PLAIN.replace("COORD_", "\ufeffCOORD_"),
        PLAIN.replace("COORD_", "  export\tCOORD_").replace("=", " = ").replace("\n", " \t\n\n"),
        PLAIN.replace("=", '="').replace("\n", "\" # it's ours\n"),
        PLAIN.replace("=", "='").replace("\n", "';\n"),
        PLAIN.replace("\n", "  # COORD_TLS=true\n"),
        f"#!/bin/sh\nset -a\n# COORD_TLS=true\n{PLAIN}export COORD_HOSTS COORD_AUTH\n",
        f"KEY='a\nb'\nMY_COORD_TLS=1\n{PLAIN}ZK=${{COORD_HOSTS:-a}} # COORD_TLS=1\n",
        f"COORD_AUTH=digest:shop:old\nCOORD_ENV_FILE=other\n{PLAIN}",
    ],
)
def test_every_way_to_save_a_file_gives_the_same_variables(tmp_path, content):
    assert read(tmp_path / "shop.env", content) == {
        "COORD_HOSTS": "a:2181,b:2181/app",
        "COORD_AUTH": "digest:shop:hidden",
    }


@pytest.mark.parametrize(
    ("written", "password"),
    [
        ("digest:a:b#c=d$1\\e'f", "b#c=d$1\\e'f"),
        ("'digest:a:b #${c} '", "b #${c} "),
        ("'digest:a:it'\\''s'", "it's"),
        ('"digest:a:\\"b\\" \\${c} \\d"', '"b" ${c} \\d'),
    ],
)
def test_a_password_keeps_its_special_characters(tmp_path, written, password):
    found = read(tmp_path / "shop.env", f"{HOSTS}COORD_AUTH={written}")
    assert found["COORD_AUTH"] == f"digest:a:{password}"


@given(st.text(st.characters(codec="utf-8", exclude_characters="\0\r\n")))
def test_a_value_that_is_quoted_for_a_shell_is_read_as_the_shell_would(tmp_path_factory, text):
    file = tmp_path_factory.mktemp("quoted") / "shop.env"
    assert read(file, f"{HOSTS}COORD_AUTH={shlex.quote(text)}\n")["COORD_AUTH"] == text


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("COORD_AUTH='digest:shop:hidden", "straight quotes"),
        ("COORD_AUTH=digest:shop:'hidden word'", "straight quotes"),
        ("COORD_AUTH=\u201cdigest:shop:hidden\u201d", "straight quotes"),
        ("export COORD_HOSTS=a COORD_AUTH=digest:shop:hidden", "several variables"),
        ("COORD_TLS_CA=ca.pemCOORD_AUTH=digest:shop:hidden", "several variables"),
        ("COORD_AUTH=digest:shop:$(cat hidden)", "needs a shell"),
        ('COORD_AUTH="digest:hidden:$PASSWORD"', "needs a shell"),
        ("COORD_AUTH: digest:shop:hidden", "the form"),
        ("COORD_AUTH digest:shop:hidden", "the form"),
        ("coord_auth=digest:shop:hidden", "the form"),
        ("set COORD_AUTH=digest:shop:hidden", "the form"),
        ("setenv COORD_AUTH digest:shop:hidden", "the form"),
        ("$env:COORD_AUTH = 'digest:shop:hidden'", "the form"),
        ("Environment=COORD_AUTH=digest:shop:hidden", "the form"),
        ("COORD_AUTH=digest:shop:hidden\xe4".encode("latin-1"), "as UTF-8"),
    ],
)
def test_a_line_for_coord_is_refused_rather_than_skipped_or_shown(tmp_path, line, said):
    content = HOSTS.encode() + (line if isinstance(line, bytes) else line.encode())
    with pytest.raises(ValueError, match=f"shop.env: line 2 .*{said}") as raised:
        read(tmp_path / "shop.env", content)
    assert "hidden" not in str(raised.value)


@pytest.mark.parametrize("content", ["", "COORD_HOSTS=\n", "COORD_AUTH=digest:shop:hidden"])
def test_a_file_must_name_the_servers(tmp_path, content):
    with pytest.raises(ValueError, match=r"shop\.env has no line for COORD_HOSTS"):
        read(tmp_path / "shop.env", content)


def test_a_files_text_in_place_of_its_name_is_not_shown():
    with pytest.raises(ValueError, match="set it to the file's name") as raised:
        with_env_file({"COORD_ENV_FILE": PLAIN}, lambda _name, text: text)
    assert "hidden" not in str(raised.value)
