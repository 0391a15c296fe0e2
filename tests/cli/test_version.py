"""What `coord --version` prints: the version, the commit if known, and whether code is compiled."""

import json
import re
import tomllib
from hashlib import blake2b
from importlib.machinery import EXTENSION_SUFFIXES

import pytest

from coord.cli.version import commit, outdated, version
from tests.support.commands import ROOT, committed, coord_here


@pytest.fixture
def package(tmp_path):
    (tmp_path / "coord").mkdir()
    (tmp_path / "coord" / "one.py").write_text("")
    return tmp_path / "coord"


def test_the_version_is_one_line_with_the_projects_version():
    said = coord_here("--version")
    number = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    known = rf"coord {re.escape(number)} \((commit [0-9a-f]+(-dirty)?, )?(not )?compiled.*\)\n"
    assert said.returncode == 0
    assert re.fullmatch(known, said.stdout)


def test_the_version_of_a_checkout_names_the_commit_and_local_changes(package):
    head = committed(package.parent)
    assert commit(package) == head
    (package / "one.py").write_text("changed = True")
    assert commit(package) == f"{head}-dirty"


def test_the_version_of_a_package_names_the_commit_that_the_build_recorded(package):
    assert "commit" not in version(package)
    (package / "commit.txt").write_text("0123456789ab\n")
    assert "(commit 0123456789ab, not compiled, " in version(package)


def test_the_version_says_why_the_build_could_not_compile(package):
    (package / "not_compiled.txt").write_text("there is no C compiler gcc")
    assert "(not compiled: there is no C compiler gcc, Python " in version(package)


def test_a_compiled_module_whose_source_changed_or_went_is_outdated(package):
    digest = blake2b(b"as compiled").hexdigest()
    names = ("same", "changed", "gone")
    (package / "compiled.json").write_text(json.dumps({f"coord/{n}.py": digest for n in names}))
    for name, text in (("same", b"as compiled"), ("changed", b"else"), ("pure", b"else")):
        (package / f"{name}.py").write_bytes(text)
    for name in (*names, "unrecorded", "shared__mypyc"):
        (package / f"{name}{EXTENSION_SUFFIXES[0]}").write_bytes(b"")
    assert outdated(package) == ["coord/changed.py", "coord/gone.py", "coord/unrecorded.py"]
    assert "compiled from other sources: install it again" in version(package)
