"""The modules that mypyc compiles are up to date, and pass a selection of their sources' tests.

mypyc reaches two things directly: `Final` names of compiled modules, and attributes of objects
whose declared class is compiled. It looks up everything else by name each time, including
attributes of `Any` and of a `coord.base.frozen.record`. Avoid that on the path of a request.
`coord/core/consensus/log.py` shows an attrs class that mypyc compiles to a C struct.

These are known differences from Python. The client's compiled modules are checked for 1 to 3.

1. A generator or coroutine must not wait inside `except`, `finally` or `async with`. Its exception
   would leak to other code, and can crash the process.
2. `super().__init__(*arguments)` passes one tuple.
3. After `if x is None`, mypyc assumes that `x` stays None, even if another thread or task changes
   it. Code that mypy finds unreachable raises an error.
4. `yield from` throws into an uncompiled generator with three arguments, which warns. A
   compiled generator must delegate only to compiled generators.
5. `raise … from` sets no cause, and a StopIteration that leaves a coroutine counts as its return.
6. Compiled code runs no signal handler and raises no exception that another thread has set. A loop
   that waits must call an interpreted function.
7. A class keeps only plain types as annotations, so a record for `jute` must be in a module that
   is not compiled.
8. Compiled functions have no frames, docstrings or signatures. So `Client` is not compiled.
"""

import ast
import os
import shutil
import tomllib
from importlib.machinery import EXTENSION_SUFFIXES

import pytest

from coord.cli.version import NOT_COMPILED, outdated
from tests.support.commands import ROOT, run_python

OF_SOME = {
    "consensus": "checks messages",
    "replica": "disk_reserve",
    "replica/clients": "admission back_pressure connections hidden_events replies requests",
    "replica/peers": "links",
    "replica/writes": "forwarding group_commit",
    "storage": "checkpoint checksum lmdb_pages log memtable tree tree_against_dict_store tree_file",
    "driver/disk": "checkpointer",
}
TESTS_OF_COMPILED = (
    "tests/state",
    "tests/operations",
    *(f"tests/{at}/test_{name}.py" for at, names in OF_SOME.items() for name in names.split()),
)
"""The unit tests that also run on the compiled modules. For whole ensembles,
`tests/simulation/test_seeds.py` checks that compiled and interpreted code give the same trace."""
SOURCES_ONLY = (
    "tests/operations/test_episodes.py",
    "tests/replica/clients/test_back_pressure.py::test_a_turn_that_is_used_up_asks_for_the_next_one",
    "tests/replica/clients/test_back_pressure.py::test_when_all_have_parked_too_much_only_clients",
)
"""Tests that cannot run compiled: they list an object's fields, or patch a method or constant."""
WAITS = (ast.Await, ast.Yield, ast.YieldFrom, ast.AsyncFor)


def compiled_sources():
    patterns = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["coord"]["compiled"]
    found = [sorted(ROOT.glob(pattern)) for pattern in patterns]
    assert all(found), f"patterns that match nothing: {patterns}"
    return [path for paths in found for path in paths]


def extension_of(source):
    """Return the compiled extension module next to a source file, or None."""
    paths = (source.with_suffix(suffix) for suffix in EXTENSION_SUFFIXES)
    return next((path for path in paths if path.exists()), None)


@pytest.fixture
def compiled():
    """Skip the test if nothing is compiled, but fail it if compiling failed and `cc` exists."""
    record = ROOT / "coord" / NOT_COMPILED
    if record.exists() and shutil.which("cc"):
        reason = record.read_text(encoding="utf-8")
        pytest.fail(f"compiling has failed: {reason}. For details: pip install -v -e '.[dev]'")
    if not any(extension_of(source) for source in compiled_sources()):
        pytest.skip("coord was installed with COORD_PURE=1, or without a C compiler")


@pytest.mark.usefixtures("compiled")
def test_every_module_is_compiled_from_its_present_source():
    """With a stale compiled module, replicas would run code that differs from the source files."""
    names = [str(source.relative_to(ROOT)) for source in compiled_sources()]
    missing = [name for name in names if extension_of(ROOT / name) is None]
    stale = sorted({*missing, *outdated()})
    assert not stale, f"compile again with `pip install -e '.[dev]'`: {', '.join(stale)}"


def miscompiled(text):
    """Yield the line numbers of constructs that mypyc compiles wrongly.

    * `await`, `yield` or `async for` inside `except` or `finally`
    * `async with`
    * `*arguments` in a call of a `super()` method
    """
    for node in ast.walk(ast.parse(text)):
        match node:
            case ast.AsyncWith():  # it awaits `__aexit__` in a handler
                yield node.lineno
            case ast.Try(handlers=handlers, finalbody=last):
                inside = (each for part in (*handlers, *last) for each in ast.walk(part))
                yield from (each.lineno for each in inside if isinstance(each, WAITS))
            case ast.Call(func=ast.Attribute(value=ast.Call(func=ast.Name(id="super")))):
                yield from (each.lineno for each in node.args if isinstance(each, ast.Starred))


@pytest.mark.parametrize(
    "text",
    [
        "async with a: pass",
        "try: a\nexcept E: yield",
        "try: a\nfinally: await b",
        "super().__init__(*a)",
    ],
)
def test_the_gate_finds_what_mypyc_gets_wrong(text):
    assert len(list(miscompiled(text))) == 1


def test_the_compiled_modules_of_the_client_have_nothing_of_that():
    ours = [each for each in compiled_sources() if each.is_relative_to(ROOT / "coord/client")]
    assert not [(each.name, line) for each in ours for line in miscompiled(each.read_text())]


def test_mypy_takes_no_line_of_the_compiled_client_for_unreachable():
    """mypyc compiles such a line to an error, although another thread or task may reach it."""
    ours = [str(each) for each in compiled_sources() if each.is_relative_to(ROOT / "coord/client")]
    options = "--warn-unreachable", "--follow-imports=silent", f"--cache-dir={os.devnull}"
    run_python("-m", "mypy", *options, *ours)


@pytest.mark.release
@pytest.mark.usefixtures("compiled")
def test_the_compiled_modules_pass_the_tests_of_their_sources():
    chosen = (*TESTS_OF_COMPILED, *(f"--deselect={each}" for each in SOURCES_ONLY))
    run_python("-m", "pytest", "-n0", "--assert=plain", *chosen, COORD_TEST_COMPILED="1")


@pytest.mark.usefixtures("compiled")
def test_a_process_that_a_test_starts_runs_the_compiled_modules():
    where = run_python("-c", "import coord.core.state.tree as tree; print(tree.__file__)")
    assert where.strip().endswith(tuple(EXTENSION_SUFFIXES))


def test_no_compiled_module_has_a_lazy_import():
    """mypyc would import the module at once."""
    assert [each.name for each in compiled_sources() if "\nlazy " in each.read_text()] == []
