"""Runs benchmarks at a tiny size, to check that they reach their end. Speed is not checked.

`NEED_ROOT` and `RUN_BY_OTHER_FILES` name the benchmarks that are left out.
"""

import shutil
import sys

import pytest

from benchmarks.__main__ import all_benchmarks
from coord.server.storage.tree import CHECKED_BYTES_MAX
from tests.ensemble.support.c_compiler import needs_compiler
from tests.support.commands import run, run_python

pytestmark = pytest.mark.release

RUN_BY_OTHER_FILES = {
    "breadth",
    "console",
    "ensemble",
    "hang",
    "neighbours",
    "papers",
    "uses",
}
NEED_ROOT = {"drill", "failover", "links", "outages", "sites", "stalls"}


def command(name, options, **constants):
    """Return the arguments for Python to run a benchmark, with `constants` overridden in it."""
    program = f"""
import sys
from benchmarks import {name} as benchmark
for constant, value in {constants}.items():
    assert hasattr(benchmark, constant), constant
    setattr(benchmark, constant, value)
sys.exit(benchmark.main(sys.argv[1:]))
"""
    return "-c", program, *options.split()


def test_each_benchmark_that_needs_no_root_has_a_run():
    run_here = {name.removeprefix("test_") for name in globals() if name.startswith("test_")}
    assert all_benchmarks().keys() - run_here == RUN_BY_OTHER_FILES | NEED_ROOT


def test_catchup():
    assert "the same state on every replica" in run_python(*command("catchup", "--znodes 100"))


def test_fleet():
    options = "--clients 2 --servers coord --events connect"
    done = run(sys.executable, *command("fleet", options, RECONNECT_ROUNDS=2))
    # A busy machine can cost a session of 10 s, and the exit status is then 1.
    assert "all of these" in done.stdout, done.stdout + done.stderr


def test_history():
    printed = run_python(*command("history", "--locks 10 --megabytes 1", RELEASES=2))
    assert "2 of 2 releases came back" in printed


@pytest.mark.release  # three replicas take half a minute to start under Valgrind
@pytest.mark.skipif(shutil.which("valgrind") is None, reason="valgrind is not installed")
@needs_compiler
def test_instructions():
    printed = run_python(*command("instructions", "--loads set --clients 1 --writes 2", WARM_UP=2))
    load, clients, *thousands = printed.splitlines()[-1].split()
    assert (load, clients) == ("set", "1")
    assert min(map(float, thousands)) > 0


def test_kills():
    assert "all properties hold" in run_python(*command("kills", "--rounds 1"))


def test_restart():
    assert "random reads a second" in run_python(*command("restart", "--znodes 100 --reading 0.1"))


def test_start():
    assert "coord serve" in run_python(*command("start", "--rounds 1 --against nothing"))


def test_storage(tmp_path):
    """`benchmarks storage` runs to its end with a tree too large to be verified when opened.

    The tree of a run at the default size exceeds that limit too.
    """
    options = command("storage", "--nodes 20000 --seconds 0", BATCH=2000)
    assert "transfer of 20,000 nodes" in run_python(*options, "--data", str(tmp_path))
    assert (tmp_path / "tree.1/data.mdb").stat().st_size > CHECKED_BYTES_MAX
