"""The drill's command line: runs the selected rows, and prints each as it ends."""

import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Iterable, Sequence
from pathlib import Path

from benchmarks.drill.network import network_missing
from benchmarks.drill.row_runner import run_row
from benchmarks.drill.rows import ROWS
from benchmarks.drill.verdict import LIMITS_S, failures, longest_waits
from tests.support.runs import options
from tests.support.stalling_disks import disks_missing

ENDING_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def print_line(title: str, cells: Iterable[object]) -> None:
    print(f"{title:<20}" + "".join(f"{cell:>9}" for cell in cells), flush=True)


def print_row(name: str, folder: Path, python: Path, patience: float) -> list[str]:
    """Run one row of the drill, print its figures, and return its failures."""
    began = time.monotonic()
    try:
        record = run_row(ROWS[name], folder, python, patience)
    except Exception as error:  # noqa: BLE001 - the logs must stay, and the other rows must run
        (folder / "traceback").write_text(traceback.format_exc())
        print_line(name, ["FAILED"])
        return [f"unfinished row: {type(error).__name__}: {error}"]
    found = failures(record, ROWS[name].expected, patience)
    waits = [f"{wait.seconds:.1f}" for wait in longest_waits(record).values()]
    took_s = round(time.monotonic() - began)
    print_line(name, ["FAILED" if found else "ok", *waits, record.diagnosis.status, took_s])
    if alerts := sorted({alert.name for alert in record.signals[-1].alerts}):
        print(f"    alerts: {', '.join(alerts)}", flush=True)
    return found


def passes(name: str, python: Path, patience: float) -> bool:
    """Run one row of the drill, and return whether it passed. Keep its folder only if it failed."""
    folder = Path(tempfile.mkdtemp(prefix=f"drill-{name}-"))
    found = []
    try:
        found = print_row(name, folder, python, patience)
    finally:
        if found:
            for line in (*found, f"The logs are in {folder}"):
                print(f"    {line}", flush=True)
        else:
            shutil.rmtree(folder)
    return not found


def _leave(number: int, _frame: object) -> None:
    for each in ENDING_SIGNALS:  # a second signal must not interrupt the cleanup
        signal.signal(each, signal.SIG_IGN)
    sys.exit(128 + number)


def tools_missing() -> str | None:
    """Return why the drill cannot run here, or None."""
    if not shutil.which("promtool"):
        return "the drill cannot judge alerts: install Prometheus's promtool"
    return disks_missing() or network_missing()


def main(description: str | None, arguments: Sequence[str]) -> int:
    given = options(description, arguments, rows=list(ROWS), installation="", patience=1.0)
    python = Path(sys.executable)
    if given.installation:
        python = Path(given.installation, "bin", "python").absolute()
        if not python.with_name("coord").exists():
            sys.exit(f"{given.installation} has no bin/coord: name a virtual environment of coord")
    if missing := tools_missing():
        sys.exit(missing)
    for each in ENDING_SIGNALS:
        if signal.getsignal(each) != signal.SIG_IGN:  # keep a signal ignored, as under nohup
            signal.signal(each, _leave)
    subprocess.run([python, "-I", "-m", "coord", "--version"], check=True)
    print_line("", ["", *LIMITS_S, "status", "took"])
    print_line("limit", ["", *(f"{limit * given.patience:.1f}" for limit in LIMITS_S.values())])
    failed = [name for name in given.rows if not passes(name, python, given.patience)]
    print(f"Failed rows: {' '.join(failed)}" if failed else "Every row has passed.")
    return 1 if failed else 0
