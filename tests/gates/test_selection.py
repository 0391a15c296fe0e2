"""Which tests plain `pytest` and its options select, and which warnings fail a test."""

import re
import shutil
import sys

import pytest

from tests.faults.catalog import listed_faults
from tests.support.commands import run, run_python
from tests.support.pages import PAGES, ROOT

COPIED = (
    "README.md",
    "pyproject.toml",
    "tests/faults/catalog.py",
    "tests/support/pages.py",
    "tests/support/plugins/compiled.py",
    "tests/support/plugins/selection.py",
    "tests/support/source_only.py",
)
CONFTEST = """
pytest_plugins = ["tests.support.plugins.selection", "tests.support.plugins.compiled"]
def pytest_addoption(parser):
    parser.addoption("--servers")
    parser.addoption("--seed", default=0)
"""
LOCKS = """
import pytest
def test_first(): pass
def test_catcher(): pass
def test_cited(): pass
@pytest.mark.costly
def test_costly(): pass
@pytest.mark.parametrize("number", [1, 2])
def test_case(number): pass
"""
CATCHERS = (
    "tests/test_locks.py::test_catcher",
    "tests/test_locks.py::test_costly",
    "tests/test_locks.py::test_case[2]",
    "tests/ensemble/test_kills.py::test_long",
)
FILES = {
    "docs/guarantees.md": (
        '[test](../tests/test_locks.py "test_cited") [all](../tests/test_model.py)'
    ),
    "tests/__init__.py": "",
    "tests/conftest.py": CONFTEST,
    "tests/faults/locks.toml": "".join(
        f"[[fault]]\nmodule = ''\nwhat = ''\nold = ''\nnew = ''\ntest = '{test}'\n"
        for test in CATCHERS
    ),
    "tests/test_locks.py": LOCKS,
    "tests/test_model.py": "def test_model(): pass",
    "tests/test_other.py": "def test_other(): pass",
    "tests/ensemble/test_kills.py": (
        "import pytest\ndef test_long(): pass\n@pytest.mark.short\ndef test_marked(): pass"
    ),
}
SHORT = {"catcher", "cited", "case[2]", "model", "marked"}
ALL = SHORT | {"first", "costly", "case[1]", "other", "long"}

MANY_TESTS = """
import pytest
pytestmark = pytest.mark.parametrize("number", range(100))
def test_any(number): pass
@pytest.mark.sampled
def test_version(number): pass
"""

SERVED_TESTS = """
import pytest
pytestmark = pytest.mark.parametrize("number", range({count}))
@pytest.fixture
def fake(): pass
def test_served(fake, number): pass
@pytest.mark.costly
def test_costly(fake, number): pass
@pytest.fixture
def beside_threads(): pass
def test_threads(fake, beside_threads, number): pass
@pytest.mark.sampled
def test_pure(number): pass
"""

SIMULATIONS = """
import pytest
def test_run(): pass
def test_patching(monkeypatch): pass
@pytest.fixture
def patched(monkeypatch): pass
def test_patched(patched): pass
@pytest.mark.short
def test_short(): pass
"""
HIDDEN_PATCHES = """
import importlib.machinery, pytest
from coord.base import frozen
from coord.base import lazy
lazy.__file__ += importlib.machinery.EXTENSION_SUFFIXES[0]
def test_source(): pytest.MonkeyPatch().setattr(frozen, "__doc__", "")
def test_compiled(): pytest.MonkeyPatch().setattr(lazy, "__doc__", "")
def test_by_name(): pytest.MonkeyPatch().setattr("coord.base.lazy.__doc__", "")
"""

LIBRARY = """
import warnings
def warn(text, kind, level=1): warnings.warn(text, kind, stacklevel=level)
warn("at import", DeprecationWarning)
"""
WARNING_TESTS = """
from library import warn
def test_inside():
    for kind in (DeprecationWarning, PendingDeprecationWarning, FutureWarning):
        warn("old", kind)
    warn("\\nThis package is deprecated.", UserWarning)
def test_our_call(): warn("old", DeprecationWarning, level=2)
def test_leak(): warn("unclosed socket", ResourceWarning)
"""


def passing(folder, files, *arguments):
    """Run pytest in a small project with our settings. Return the passed tests, and the output."""
    for name in (*COPIED, *files):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        if name in files:
            (folder / name).write_text(files[name])
        else:
            shutil.copy(ROOT / name, folder / name)
    command = (sys.executable, "-m", "pytest", "-n0", "-rp", "-p", "no:hypothesispytest")
    done = run(*command, *arguments, folder=folder, PYTHONPATH="")
    return set(re.findall(r"PASSED .*::test_(.*)", done.stdout)), done.stdout + done.stderr


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("", SHORT),
        ("-m short", SHORT),
        ("--all", ALL),
        ("tests", ALL),
        ("-k other", {"other"}),
        ("-m costly", {"costly"}),
        ("--quick", ALL - {"long", "marked"}),
    ],
)
def test_only_a_command_that_selects_nothing_gets_the_default(tmp_path, arguments, expected):
    passed, output = passing(tmp_path, FILES, *arguments.split())
    assert passed == expected, output
    assert output.count("pytest --all") == (0 if arguments else 1)


@pytest.mark.parametrize(
    ("arguments", "expected"), [("", {"inside", "our_call"}), ("-m short", {"inside"})]
)
def test_a_deprecation_in_another_package_is_no_error(tmp_path, arguments, expected):
    files = FILES | {"library.py": LIBRARY, "tests/test_model.py": WARNING_TESTS}
    passed, output = passing(tmp_path, files, *arguments.split())
    assert passed - SHORT == expected, output


def test_a_sample_has_a_tenth_of_the_tests_and_all_with_the_mark_sampled(tmp_path):
    files = FILES | {"tests/test_model.py": MANY_TESTS}
    passed, output = passing(tmp_path, files, "-m", "short", "--sample")
    assert 5 <= sum(name.startswith("any[") for name in passed) <= 20, output
    assert sum(name.startswith("version[") for name in passed) == 100


def test_a_sample_at_real_servers_has_cheap_tests_that_use_them_and_survives_additions(tmp_path):
    def sample(count):
        files = FILES | {"tests/test_model.py": SERVED_TESTS.format(count=count)}
        return passing(tmp_path, files, "--servers", "coord", "--sample")[0]

    before, after = sample(300), sample(600)
    assert 0 < len(before) < 30
    assert all(name.startswith("served[") for name in after)
    assert before == after & {f"served[{number}]" for number in range(300)}


def test_a_run_in_which_no_test_meets_the_real_servers_fails():
    unserved = "tests/client/locks/queue/test_layouts.py::test_a_marker_is_a_uuid_of_version_4"
    done = run(sys.executable, "-m", "pytest", unserved, "--servers", "coord")
    assert done.returncode == pytest.ExitCode.NO_TESTS_COLLECTED, done.stdout
    assert "0 tests have passed against three servers of coord" in done.stdout


def test_a_simulation_runs_compiled_unless_it_patches_or_another_step_runs_it(tmp_path):
    files = FILES | {
        "tests/simulation/test_runs.py": SIMULATIONS,
        "tests/simulation/bank/test_bank.py": "def test_bug(): pass",
    }
    passed, output = passing(tmp_path, files, "-m", "compiled")
    assert passed == {"run"}, output
    passed, output = passing(tmp_path, files, "-m", "not compiled")
    assert passed == ALL | {"patching", "patched", "short", "bug"}, output


def test_a_simulation_fails_if_it_patches_a_compiled_module(tmp_path):
    files = FILES | {"tests/simulation/test_runs.py": HIDDEN_PATCHES}
    passed, output = passing(tmp_path, files, "-m", "compiled")
    assert passed == {"source"}, output
    assert output.count("Failed: The test patches __doc__ in coord.base.lazy") == 2


def test_the_short_selection_has_tests_of_every_package_and_of_nine_in_ten_faults():
    cases = set(run_python("-m", "pytest", "-n0", "--collect-only").splitlines())
    tests = cases | {case.partition("[")[0] for case in cases}
    faults = listed_faults()
    assert sum(fault.test in tests for fault in faults) >= 0.9 * len(faults)

    parts = ("programs", "server", "core", "base")
    inner = (path for part in parts for path in ROOT.glob(f"coord/{part}/*/__init__.py"))
    packages = {"cli", "client", *(path.parent.name for path in inner)}
    tested = {test.split("/")[1] for test in tests if test.startswith("tests/")}
    assert packages - tested == set()


def test_the_test_command_of_the_readme_is_plain_pytest():
    assert re.findall(r"&& \S*pytest(.*)", PAGES["README.md"]) == [""]
