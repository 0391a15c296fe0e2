"""Runs subprocesses and shell scripts for the checks on real systems."""

import shutil
import subprocess
import sys
from pathlib import Path

from tests.support.pages import ROOT

HERE = Path(__file__).parent
STEP_S = 3600
PIP = (sys.executable, "-m", "pip", "--quiet")
PRELUDE = (HERE / "prelude.sh").read_text()
ALONE = ("setpriv", "--pdeathsig=KILL", "unshare", "--pid", "--kill-child", "--mount-proc")
"""Runs a command in private pid and mount namespaces, which end when the caller dies."""


def run(*words: str | Path, **options) -> None:
    subprocess.run(
        [*map(str, words)], stdin=subprocess.DEVNULL, check=True, timeout=STEP_S, **options
    )


def run_alone(script: str, work: Path) -> str:
    """Run a shell script in new network and pid namespaces, and return its summary.

    The summary is the lines that the script has written to the file `met`, joined by commas.
    """
    name = Path(script).name
    (work / name).write_text(PRELUDE + (HERE / script).read_text())
    run("unshare", "--net", "--pid", "--kill-child", "--mount-proc", "bash", name, cwd=work)
    return ", ".join((work / "met").read_text().splitlines())


def emptied(folder: Path) -> Path:
    if folder.exists():
        shutil.rmtree(folder)
    folder.mkdir(parents=True)
    return folder


def collect_wheels(folder: Path, wheel: Path | None, *target: str) -> None:
    """Put coord's wheel and its dependencies into a folder. `target` has pip's platform options."""
    run(*PIP, "wheel", "--no-deps", "--wheel-dir", emptied(folder), wheel or ROOT)
    (own,) = folder.iterdir()
    run(*PIP, "download", "--only-binary=:all:", "--dest", folder, f"{own}[server]", *target)
