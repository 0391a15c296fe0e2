"""Runs the linters, mypy and the project's own coding rules as tests."""

import ast
import re
import shutil
import subprocess
import sys
import tomllib
from typing import Annotated, get_origin

import pytest

from coord.base import jute
from tests.support.commands import run
from tests.support.pages import ROOT, blocks, linked_programs, page
from tests.support.source_only import SOURCE_ONLY

SOURCES = sorted(
    path for folder in ("coord", "client", "benchmarks") for path in (ROOT / folder).rglob("*.py")
)
TESTS = sorted((ROOT / "tests").rglob("*.py"))
SLEEPLESS = [
    path
    for path in TESTS
    if path.parent not in (ROOT / "tests/gates", ROOT / "tests/support")
    and {ROOT / "tests/ensemble", ROOT / "tests/machines"}.isdisjoint(path.parents)
]
NAMES_REFUSED = {"util", "utils", "helpers", "helper", "common", "misc", "base", "manager", "core"}
TOP_LEVEL_FILES = {"pyproject.toml", "README.md", "LICENSE"}
TOP_LEVEL = TOP_LEVEL_FILES | {"docs", "coord", "client", "tests", "benchmarks"}
LOOKED_AT = (ast.TryStar, ast.Attribute, ast.Import, ast.ImportFrom)
FOR_LINUX = "^benchmarks/(uses|fleet|links|sites|drill|failover|breadth|console)[/.]"
EXITS = {"sys.exit", "exit", "SystemExit"}
IMPORT_RULES = "import sys; from importlinter.cli import lint_imports; sys.exit(lint_imports())"
LEAN_CLIENT = """
import sys, coord.client
lean = ["client", "base"]
lean.append("shared__mypyc")  # the library of the compiled modules
ours = {name.split(".")[1] for name in sys.modules if name.startswith("coord.")}
others = {*"lmdb click rich structlog kazoo hypothesis pytest".split()} & {*sys.modules}
assert ours <= {*lean} and not others, ours | others
"""
"""A program that asserts that importing the client loads no server code or server dependency."""


@pytest.mark.lint
@pytest.mark.parametrize(
    "arguments",
    [
        ("-m", "ruff", "check", "--no-cache", "."),
        ("-m", "ruff", "format", "--no-cache", "--check", "."),
        ("-c", IMPORT_RULES),
        ("-c", LEAN_CLIENT),
    ],
    ids=["ruff", "format", "imports", "client"],
)
def test_a_tool_finds_nothing(arguments):
    done = run(sys.executable, *arguments)
    assert done.returncode == 0, done.stdout + done.stderr


def test_an_import_against_the_layers_of_the_client_fails(tmp_path):
    shutil.copytree(
        ROOT / "coord", tmp_path / "coord", ignore=shutil.ignore_patterns("*.so", "*.pyc")
    )
    shutil.copy(ROOT / ".importlinter", tmp_path)
    with (tmp_path / "coord/client/_connection/connection.py").open("a") as file:
        file.write("import coord.client._watches.mirror\n")
    done = run(sys.executable, "-c", IMPORT_RULES, folder=tmp_path)
    assert done.returncode == 1
    assert "coord.client._connection is not allowed to import coord.client._watches" in done.stdout


@pytest.mark.lint
def test_mypy_finds_nothing_in_the_sources_and_in_whole_programs(tmp_path):
    checked = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["mypy"]["files"]
    guides = page("guide/programs") + page("guide/flavours") + page("guide/shards")
    programs = [*blocks(guides, "python"), *linked_programs(guides).values()]
    for number, program in enumerate(programs):
        if "celery" not in program:  # Celery has no type hints
            (tmp_path / f"program_{number}.py").write_text(program)
    # Use mypy's cache only if it exists. A fresh checkout is probably checked only once, and
    # writing the cache takes a fifth of the time.
    cache = ROOT / ".mypy_cache"
    options = ["--cache-dir", str(cache if cache.exists() else "/dev/null")]
    test_a_tool_finds_nothing(["-m", "mypy", *options, *checked, *map(str, tmp_path.iterdir())])


@pytest.mark.parametrize("platform", ["darwin", "win32"])
@pytest.mark.lint
@pytest.mark.release
def test_mypy_finds_nothing_for_other_systems(platform):
    cache = ROOT / ".mypy_cache"  # a subfolder for each platform, or they overwrite each other
    options = ["--cache-dir", str(cache / platform if cache.exists() else "/dev/null")]
    options += ["--exclude", FOR_LINUX]
    test_a_tool_finds_nothing(["-m", "mypy", "--platform", platform, *options])


def faults_at(node, path):
    """Yield a message for each of the project's coding rules that an AST node breaks."""
    match node:
        case ast.Import() | ast.ImportFrom() if re.search(r"\btest_", ast.unparse(node)):
            yield "it imports a test file: move what they share into a support module beside them"
        case ast.TryStar():
            # If a part of the group is left, what `except*` raises is wrapped in a new group,
            # so the caller's plain `except` would miss it.
            handling = [x for handler in node.handlers for x in ast.walk(handler)]
            if any(isinstance(x, ast.Raise) and x.exc for x in handling):
                yield "an exception is raised within an except*: raise it after the statement"
            if EXITS & {ast.unparse(x.func) for x in ast.walk(node) if isinstance(x, ast.Call)}:
                yield "a process is ended within an except*"
        case ast.Attribute(ctx=ast.Store() | ast.Del(), value=owner):
            name = getattr(owner, "id", "")
            if name == "connection" and ROOT / "coord" in path.parents:
                yield "what a connection holds is written by itself alone"
            if name != "self" and path.parent == ROOT / "coord/core/status":
                yield "what tells of a replica never writes to it"


def statements(node):
    """Yield all statements nested in an AST node. Skipping the expressions saves most time."""
    for child in ast.iter_child_nodes(node):
        if isinstance(child, ast.stmt | ast.excepthandler | ast.match_case):
            yield child
            yield from statements(child)


def faults(path):
    text = path.read_text(encoding="utf-8")
    tree = ast.parse(text)
    if path in SOURCES and (path.stem in NAMES_REFUSED or not ast.get_docstring(tree)):
        yield "its name is no noun that says what it has, or it has no docstring"
    if re.search("TO" + "DO|FIX" + "ME|XX" + "X", text):
        yield "something is left to do"
    if re.search(r"\btime\.sleep\(", text) and path in SLEEPLESS:
        yield "a test sleeps that has no real servers"
    if "pytest.mark" + ".short" in text and not path.match("test_*.py"):
        yield "the mark `short` is outside a test file, where the short selection does not look"
    # The rules about expressions apply only to coord/, so elsewhere only statements are visited.
    for node in ast.walk(tree) if ROOT / "coord" in path.parents else statements(tree):
        if isinstance(node, LOOKED_AT):
            yield from faults_at(node, path)


@pytest.mark.parametrize(("handler", "count"), [("raise B", 1), ("if a: raise b", 1), ("raise", 0)])
def test_raising_a_new_exception_inside_except_star_is_reported(handler, count):
    [node] = ast.parse(f"try: raise A\nexcept* A:\n {handler}").body
    assert len(list(faults_at(node, ROOT))) == count


@pytest.mark.parametrize(
    ("statement", "count"),
    [
        ("from tests.client.watches.test_cache import grow", 1),
        ("from tests.client import tree, test_cache as cache", 1),
        ("import tests.test_jute", 1),
        ("def late():\n from benchmarks.tests.test_benchmark import run", 1),
        ("from tests.client.tree import latest_zxid", 0),
    ],
)
def test_an_import_of_a_test_file_is_reported(tmp_path, statement, count):
    (tmp_path / "module.py").write_text(statement)
    assert len(list(faults(tmp_path / "module.py"))) == count


def test_nothing_in_tests_imports_benchmarks():
    """The benchmarks import `tests`. A test that needs them belongs in benchmarks/tests."""
    statement = re.compile(r"^\s*(from|import) benchmarks\b", re.MULTILINE)
    assert [path for path in TESTS if statement.search(path.read_text(encoding="utf-8"))] == []


@pytest.mark.lint
def test_a_module_keeps_the_rules():
    assert [f"{path}: {fault}" for path in SOURCES + TESTS for fault in faults(path)] == []


def test_no_compiled_module_declares_a_field_with_a_jute_wire_type():
    """mypyc reduces `Long` to `int`, so the serializer could not tell how to encode the field."""
    patterns = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["coord"]["compiled"]
    kinds = [name for name, kind in vars(jute).items() if get_origin(kind) is Annotated]
    assert {"Long", "Items"} <= {*kinds}
    field = re.compile(rf"^    \w+: (jute\.)?({'|'.join(kinds)})\b", re.MULTILINE)
    paths = [path for pattern in patterns for path in ROOT.glob(pattern)]
    assert [path for path in paths if field.search(path.read_text(encoding="utf-8"))] == []


def test_each_test_that_is_excluded_from_the_compiled_run_exists():
    for listed in SOURCE_ONLY:
        file, _, prefix = listed.partition("::")
        assert f"def {prefix}" in (ROOT / file).read_text("utf-8"), listed


def test_the_top_level_holds_the_named_things_only():
    listed = subprocess.check_output(["git", "ls-tree", "--name-only", "HEAD"], cwd=ROOT, text=True)
    assert {name for name in listed.split() if not name.startswith(".")} <= TOP_LEVEL
