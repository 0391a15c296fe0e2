"""Each row of the drill passes, and a drill that is stopped cleans up.

All tests but that of one row have the mark `release`.
"""

import signal
import sys
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from benchmarks.drill.rows import ROWS
from benchmarks.drill.table import tools_missing
from tests.support.processes import REPOSITORY, ServerProcess, stretched, wait_for

ALWAYS = ("leader-killed",)
ROW_S = 600

pytestmark = pytest.mark.timeout(ROW_S + 60)


@pytest.fixture(autouse=True)
def needs_tools():
    if reason := tools_missing():
        pytest.skip(reason)


@contextmanager
def drill(folder, row):
    # Use a patience of at least 3: the load average does not yet include the drill itself, nor the
    # next test of the other pytest worker.
    options = ["--rows", row, f"--patience={max(3, stretched(1.5))}"]
    variables = {"TMPDIR": str(folder), "PYTHONPATH": str(REPOSITORY)}
    command = [sys.executable, "-m", "benchmarks", "drill", *options]
    process = ServerProcess(command, folder, variables)
    process.start()
    try:
        yield process
    finally:
        process.terminate()


def processes_in(folder):
    found = []
    for link in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if (link / "cwd").readlink().is_relative_to(folder):
                found.append(link.name)
    return found


@pytest.mark.parametrize(
    "row", [pytest.param(row, marks=() if row in ALWAYS else pytest.mark.release) for row in ROWS]
)
def test_a_row_passes(tmp_path, row):
    with drill(tmp_path, row) as process:
        wait_for(lambda: not process.running, "the drill ends", seconds=ROW_S)
    assert process.status == 0, process.output
    assert [row, "ok"] in [line.split()[:2] for line in process.output.splitlines()]
    assert list(tmp_path.glob("drill-*")) == []


@pytest.mark.release
def test_sigterm_while_the_disks_hang_leaves_no_process_and_no_file(tmp_path):
    with drill(tmp_path, "all-hung") as process:
        wait_for(lambda: list(tmp_path.glob("drill-*/commands")), "the fault", seconds=ROW_S)
        assert len(processes_in(tmp_path)) > 10
    assert process.status == 128 + signal.SIGTERM, process.output
    assert list(tmp_path.glob("drill-*")) == []
    wait_for(lambda: not processes_in(tmp_path), "all processes have ended")
