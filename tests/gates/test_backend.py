"""The build backend, on a small project: what it compiles or leaves, and where the client goes."""

import sys
import tarfile
import zipfile
from importlib.machinery import EXTENSION_SUFFIXES

import pytest

from tests.ensemble.commands import ROOT, committed, run

BACKEND = ROOT / ".build" / "backend.py"
PROJECT = """
[project]
name = "coord"
version = "0"

[tool.setuptools.package-data]
coord = ["commit.txt"]

[tool.coord]
compiled = ["coord/one.py", "coord/two.py"]
"""
FAILING_COMPILER = """#!/bin/sh
# Compiles what is small, quickly, and fails as a compiler does that gets no more memory.
case "$*" in *__native_*) exit 1;; esac
exec cc "$@" -O0
"""
HEADLESS_COMPILER = """#!/bin/sh
echo "<stdin>:1:10: fatal error: Python.h: No such file or directory" >&2; exit 1
"""
SUFFIX = EXTENSION_SUFFIXES[0]


@pytest.fixture
def project(tmp_path):
    pytest.importorskip("setuptools", minversion="77")
    (tmp_path / "coord").mkdir()
    (tmp_path / ".build").mkdir()
    (tmp_path / ".build" / "backend.py").write_text(BACKEND.read_text())
    (tmp_path / "pyproject.toml").write_text(PROJECT)
    for name in ("__init__", "one", "two"):
        (tmp_path / "coord" / f"{name}.py").write_text(f'"""{name}."""\nNAME: str = "{name}"\n')
    (tmp_path / "client" / "recipes").mkdir(parents=True)
    for name in ("__init__", "errors", "recipes/__init__"):
        (tmp_path / "client" / f"{name}.py").write_text(f'"""{name}."""\n')
    compiler = tmp_path / "cc"
    compiler.write_text(FAILING_COMPILER)
    compiler.chmod(0o755)
    return tmp_path


def build(project, hook, **environment):
    code = (
        "import sys; sys.path.insert(0, '.build'); import backend;"
        f"print(backend.{hook}(sys.argv[1]))"
    )
    made = project / "made"
    made.mkdir(exist_ok=True)
    program = (sys.executable, "-P", "-c", code, str(made))
    done = run(*program, folder=project, PYTHONPATH="", **environment)
    assert done.returncode == 0, done.stderr
    return made / done.stdout.splitlines()[-1]


def compiled_in(project):
    return [path.name for path in project.rglob(f"*{SUFFIX}")]


def test_what_is_built_from_a_checkout_knows_its_commit_and_so_does_an_archive(project):
    manual = {"docs/client.md", "docs/deployment/Containerfile"}
    (project / "docs" / "deployment").mkdir(parents=True)
    for name in manual:
        (project / name).write_text("# The client library\n")
    head = committed(project)
    with tarfile.open(build(project, "build_sdist")) as archive:
        archive.extractall(project / "unpacked", filter="data")
    (unpacked,) = (project / "unpacked").iterdir()
    assert all((unpacked / name).exists() for name in (".build/backend.py", *manual))
    for folder in (project, unpacked):
        with zipfile.ZipFile(build(folder, "build_wheel", COORD_PURE="1")) as wheel:
            commit = wheel.read("coord/commit.txt").decode()
        assert commit == f"{head}\n"


def test_where_one_module_cannot_be_compiled_none_is_left_to_be_imported(project):
    build(project, "build_editable", COORD_PURE="", CC=str(project / "cc"))
    assert compiled_in(project) == []
    assert "the C compiler failed" in (project / "coord" / "not_compiled.txt").read_text()
    assert not (project / "coord" / "compiled.json").exists()


def reason_in(project, **environment):
    with zipfile.ZipFile(build(project, "build_wheel", **environment)) as wheel:
        found = zipfile.Path(wheel, "coord/not_compiled.txt")
        return found.read_text() if found.exists() else ""


def test_a_package_that_could_not_be_compiled_knows_why_and_no_later_one_inherits_that(project):
    headless = project / "headless"
    headless.write_text(HEADLESS_COMPILER)
    headless.chmod(0o755)
    assert "Python.h: No such file" in reason_in(project, COORD_PURE="", CC=str(headless))
    assert reason_in(project, COORD_PURE="", CC="/no/cc") == "there is no C compiler /no/cc"
    assert reason_in(project, COORD_PURE="1") == ""


def test_an_installation_without_compiling_removes_what_an_earlier_one_compiled(project):
    for path in ("coord__mypyc", "coord/one", "coord/gone"):
        (project / f"{path}{SUFFIX}").write_bytes(b"of older sources")
    (project / "coord" / "not_compiled.txt").write_text("there is no C compiler")
    build(project, "build_editable", COORD_PURE="1")
    assert not (project / "coord" / "not_compiled.txt").exists()
    assert compiled_in(project) == []


def test_a_wheel_holds_the_client_once_and_lines_that_lead_there_from_its_older_name(project):
    (project / "coord" / "client").write_text("../client")  # a link, as git writes it on Windows
    with zipfile.ZipFile(build(project, "build_wheel", COORD_PURE="1")) as wheel:
        held = {name: wheel.read(name).decode() for name in wheel.namelist() if "client" in name}
    assert held == {
        "coord/client/__init__.py": '"""__init__."""\n',
        "coord/client/errors.py": '"""errors."""\n',
        "coord/client/recipes/__init__.py": '"""recipes/__init__."""\n',
        "client/__init__.py": '"""__init__."""\n',
        "client/errors.py": "from coord.client.errors import *\n",
        "client/recipes/__init__.py": "from coord.client.recipes import *\n",
    }


def test_what_compiles_is_asked_for_only_where_something_is_compiled(project):
    """Else who only wants to try coord waits for mypy."""
    hook = "get_requires_for_build_wheel"
    assert "mypy" in str(build(project, hook, COORD_PURE=""))
    assert "mypy" not in str(build(project, hook, COORD_PURE="1"))
    assert "mypy" not in str(build(project, hook, CC="/no/compiler"))
