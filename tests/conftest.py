"""Configures pytest: plugins, source or compiled code, and how tests are spread over workers."""

import argparse
import atexit
import gc
import importlib
import os
import random
import shutil
import signal
import sys
import tempfile
from collections.abc import Generator
from contextlib import suppress
from pathlib import Path

import hypothesis
import pytest
from xdist.remote import Producer
from xdist.scheduler import LoadScopeScheduling

from tests.support.plugins.selection import is_long, names_no_tests
from tests.support.pure import run_sources
from tests.support.source_only import SOURCE_ONLY_FILES, needs_sources
from tests.support.systems.stubs import LIKE, SYSTEMS, environment_like, is_like_windows

TESTS_COMPILED_CODE = bool(os.environ.get("COORD_TEST_COMPILED"))
EXAMPLES = 10
if not TESTS_COMPILED_CODE:
    run_sources()  # tests run the sources, unless COORD_TEST_COMPILED is set
    EXAMPLES = 40

hypothesis.settings.register_profile(
    "suite",
    deadline=None,  # a stall of the machine must not fail a test
    suppress_health_check=[hypothesis.HealthCheck.too_slow],
    max_examples=EXAMPLES,
    print_blob=True,
)
hypothesis.settings.load_profile("suite")

# An assertion in a shared fixture shows its values, too: a rare failure may not come again.
pytest.register_assert_rewrite("tests.ensemble")

pytest_plugins = [
    "coord.client.testing.pytest_plugin",
    "tests.support.plugins.selection",
    "tests.support.plugins.compiled",
    "tests.support.plugins.stalls",
    "tests.support.plugins.chance",
    "tests.support.plugins.leaks",
    "tests.support.plugins.hangs",
    "tests.support.plugins.skips",
    "tests.support.plugins.releases",
]

MEMORY = Path("/dev/shm")
"""The folder for temporary files, if it has room: a flush to a busy disk can take seconds."""

SERVERS = ("[coord", "[zookeeper")
"""Parts of a test's id that show that it is parametrized with real coord or ZooKeeper servers."""

WAITING = ("benchmarks/", "tests/ensemble/")
"""The tests of these folders spend much of their time waiting for real servers."""

LONG_TIMEOUT_S = 1200
"""The time limit of a test in the long folders. pyproject.toml has that of the others."""

WORKERS_MAX = 8
"""The most pytest workers that `-n auto` starts.

Each worker collects all tests, and a container may see cores that it may not use.
"""


def use_memory() -> None:
    """Put the temporary files of this process and its children in /dev/shm, if that has room.

    A `TMPDIR` in the environment takes precedence.
    """
    if "TMPDIR" in os.environ or not MEMORY.is_dir():
        return
    told = os.statvfs(MEMORY)
    if told.f_bavail * told.f_frsize >= 2 << 30 and not told.f_flag & os.ST_NOEXEC:
        os.environ["TMPDIR"] = tempfile.tempdir = str(MEMORY)


def pretend() -> None:
    """Apply `--like`, which imitates another system, to this process and its children.

    The option is parsed here because pytest would parse it only after coord has been imported.
    """
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    parser.add_argument("--like", choices=SYSTEMS)
    if (system := parser.parse_known_args()[0].like) and LIKE not in os.environ:
        folder = Path(tempfile.mkdtemp(prefix="coord-like-"))
        folder.chmod(0o755)
        atexit.register(shutil.rmtree, folder, ignore_errors=True)
        os.environ.update(environment_like(system, folder))
        importlib.import_module("tests.support.systems.hiding").hide(folder)


def restore_interrupt_signals() -> None:
    """Restore SIGINT and SIGQUIT if ignored, as in `pytest &`: children would ignore them too."""
    for name, handler in (("SIGINT", signal.default_int_handler), ("SIGQUIT", signal.SIG_DFL)):
        if hasattr(signal, name) and signal.getsignal(signal.Signals[name]) == signal.SIG_IGN:
            signal.signal(signal.Signals[name], handler)


use_memory()
restore_interrupt_signals()
pretend()
collect_ignore = [f"client/{file}" for file in SOURCE_ONLY_FILES if TESTS_COMPILED_CODE]
if is_like_windows():  # these files import the server, which does not run on Windows
    collect_ignore += [
        "client/flavours/test_beside_release.py",
        "client/flavours/test_connection_strings.py",
    ]
os.environ.pop("COORD_ENV_FILE", None)  # a developer's shell may point it at production
os.environ["COORD_SCRATCH_DATA"] = "1"  # so that no replica warns about its data being in memory
# Tests read what their subprocesses print, and Python prints this kind of deprecation.
os.environ.setdefault("PYTHONWARNINGS", "ignore::FutureWarning")
# Where the environment forbids bytecode, hundreds of processes would compile the same sources.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--servers",
        choices=("coord", "zookeeper"),
        help="run the tests of the client against three real servers of this kind",
    )
    parser.addoption(
        "--like", choices=SYSTEMS, help="hide from coord, in every process, what this system lacks"
    )


@pytest.hookimpl(tryfirst=True)  # before pytest-xdist, whose workers call it as well
def pytest_cmdline_main(config: pytest.Config) -> None:
    """Start no workers for a single test file, or when the debugger is requested."""
    files = {Path(argument.partition("::")[0]) for argument in config.args}
    if config.option.usepdb or (len(files) == 1 and files.pop().is_file()):
        config.option.numprocesses = 0


def pytest_xdist_auto_num_workers(config: pytest.Config) -> int | None:
    """Return the number of workers, at most `WORKERS_MAX`.

    It may be more than the cores, because tests with real servers mostly wait. Return None if
    PYTEST_XDIST_AUTO_NUM_WORKERS is set, so that pytest-xdist uses that number.
    """
    if "PYTEST_XDIST_AUTO_NUM_WORKERS" in os.environ:
        return None
    cores = os.cpu_count() or 1
    if hasattr(os, "sched_getaffinity"):
        cores = len(os.sched_getaffinity(0))
    if config.option.markexpr == "compiled":  # none of those tests waits for servers
        return min(cores, WORKERS_MAX)
    few_wait = names_no_tests(config) or config.option.markexpr == "short" or config.option.sample
    return min(cores + 1 if few_wait else 2 * cores, WORKERS_MAX)


def shares_servers(test: str) -> bool:
    return any(part in test for part in SERVERS)


def order_for_workers(items: list[pytest.Item]) -> None:
    """Keep the cores busy: mix the slow files that wait for servers with those that compute.

    The largest unit of work, the tests that share servers, comes first. Half of the quick files
    join the mix. The others come last, and fill the gaps at the end.
    """
    waiting = sorted({item.path for item in items if item.nodeid.startswith(WAITING)})
    slow = [item.path for item in items if is_long(item.nodeid)]
    slow += [item.path for item in items if item.get_closest_marker("costly")]
    computing = [path for path in dict.fromkeys(slow) if path not in waiting]
    place = {path: at / len(kind) for kind in (waiting, computing) for at, path in enumerate(kind)}
    quick = dict.fromkeys(item.path for item in items if item.path not in place)
    place |= {path: 2 * at / len(quick) for at, path in enumerate(quick)}
    items.sort(key=lambda item: -1 if shares_servers(item.nodeid) else place[item.path])


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if hasattr(config, "workerinput"):
        order_for_workers(items)
    for item in items:
        if is_long(item.nodeid) and config.getoption("timeout") is None:
            item.add_marker(pytest.mark.timeout(LONG_TIMEOUT_S))
    if TESTS_COMPILED_CODE:
        items[:] = [item for item in items if not needs_sources(item.nodeid)]


class Scopes(LoadScopeScheduling):
    """Gives each test file to one worker, and all tests that share real servers to one worker.

    With `-m compiled`, the other tests are handed out singly. With `--servers`, one worker gets
    all tests.
    """

    def _split_scope(self, nodeid: str) -> str:
        if self.config.getoption("--servers") or shares_servers(nodeid):
            return "servers"
        if self.config.option.markexpr == "compiled":  # one file would outlast all the others
            return nodeid
        return nodeid.partition("::")[0]


def import_shuffled(config: pytest.Config, worker: str) -> None:
    """Import the test files in an order that differs from worker to worker.

    The workers then share the work of compiling them to bytecode.
    """
    found = sorted(path for folder in config.args for path in Path(folder).rglob("test_*.py"))
    for path in random.Random(worker).sample(found, len(found)):
        if config.hook.pytest_ignore_collect(collection_path=path.absolute(), config=config):
            continue
        # Pytest imports it again, and reports that.
        with suppress(Exception, pytest.skip.Exception):
            importlib.import_module(".".join(path.with_suffix("").parts))


@pytest.hookimpl(wrapper=True)
def pytest_collection(session: pytest.Session) -> Generator[None, object, object]:
    """Collect with the garbage collector off, then freeze the imported modules so it skips them."""
    gc.disable()
    try:
        if hasattr(session.config, "workerinput"):
            import_shuffled(session.config, session.config.workerinput["workerid"])
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.enable()


def pytest_xdist_make_scheduler(config: pytest.Config, log: Producer) -> Scopes:
    config.option.loadscopereorder = False  # it would begin with the files of many tests
    return Scopes(config, log)
