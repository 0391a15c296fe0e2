"""The compiled modules: of this very source, and as good as it."""

import ast
import os
import shutil
import tomllib
from importlib.machinery import EXTENSION_SUFFIXES

import pytest

from coord.cli.version import outdated
from tests.support.commands import ROOT, run_python

OF_SOME = {
    "client": "session transactions connection events pipeline watches",
    "client/recipes": "locks election",
    "client/recipes/locking": "acquiring contender_requests layouts order",
    "client/requests": "listeners watch_registry watch_set",
    "consensus": "checks messages",
    "replica": "disk_reserve",
    "replica/clients": "admission back_pressure connections replies requests",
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
"""They go into the corners of single modules. That whole ensembles do as their sources do is seen
from the trace of a seed, in `tests/proofs/simulation/test_seeds.py`."""
SOURCES_ONLY = (
    "tests/operations/test_episodes.py",
    "tests/replica/clients/test_back_pressure.py::test_a_turn_that_is_used_up_asks_for_the_next_one",
    "tests/replica/clients/test_back_pressure.py::test_when_all_have_parked_too_much_only_clients",
)
"""These list an object's fields, or replace a method or a constant. Compiled code permits none."""


def compiled_sources():
    patterns = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["coord"]["compiled"]
    found = [sorted(ROOT.glob(pattern)) for pattern in patterns]
    assert all(found), f"patterns that match nothing: {patterns}"
    return [path for paths in found for path in paths]


def extension_of(source):
    """The compiled form beside a source."""
    paths = (source.with_suffix(suffix) for suffix in EXTENSION_SUFFIXES)
    return next((path for path in paths if path.exists()), None)


@pytest.fixture(scope="module", autouse=True)
def installed():
    if not any(extension_of(source) for source in compiled_sources()):
        if shutil.which("cc") and not os.environ.get("COORD_PURE"):
            pytest.fail("not compiled, though there is a C compiler: pip install -e '.[dev]'")
        pytest.skip("no C compiler here: nothing was compiled, the sources run")


def test_every_module_is_compiled_from_its_present_source():
    """Else replicas would run what stands in no file."""
    names = [str(source.relative_to(ROOT)) for source in compiled_sources()]
    missing = [name for name in names if extension_of(ROOT / name) is None]
    stale = sorted({*missing, *outdated()})
    assert not stale, f"compile again with `pip install -e '.[dev]'`: {', '.join(stale)}"


def test_no_error_can_be_thrown_into_compiled_code_of_the_client():
    """mypyc miscounts references there, which would crash the user's process."""
    for source in compiled_sources():
        nodes = (
            list(ast.walk(ast.parse(source.read_text())))
            if source.is_relative_to(ROOT / "coord/client")
            else []
        )
        assert not any(isinstance(each, ast.AsyncFunctionDef) for each in nodes), source
        guarded = [each for each in nodes if isinstance(each, ast.Try | ast.With)]
        inside = [node for each in guarded for node in ast.walk(each)]
        assert not any(isinstance(each, ast.Yield | ast.YieldFrom) for each in inside), source


def test_the_compiled_modules_pass_the_tests_of_their_sources():
    chosen = (*TESTS_OF_COMPILED, *(f"--deselect={each}" for each in SOURCES_ONLY))
    run_python("-m", "pytest", "-n0", "--assert=plain", *chosen, COORD_TEST_COMPILED="1")
    where = run_python("-c", "import coord.state.tree as tree; print(tree.__file__)")
    assert where.strip().endswith(tuple(EXTENSION_SUFFIXES))
