"""Installs coord into Windows' CPython under Wine, and runs wine.sh there."""

import os
import sys
from argparse import Namespace
from pathlib import Path

from tests.ensemble.commands.client_commands import COMMANDS
from tests.machines.steps import collect_wheels, run_alone
from tests.support.pages import PAGES, examples


def check(base: Path, work: Path, options: Namespace) -> str:
    os.environ |= {"COORD_PURE": "1", "LINUX_PYTHON": sys.executable}
    # pip evaluates environment markers for this host, so list the Windows-only dependencies of Trio
    # and click explicitly.
    target = ("cffi", "colorama", "--platform=win_amd64")
    collect_wheels(work / "wheels", options.wheel, *target)
    for number, (program, output) in enumerate(examples(PAGES["README.md"], "python")):
        (work / f"readme_{number}.py").write_text(program)
        (work / f"readme_{number}.py.output").write_text(output)
    met = run_alone("wine.sh", work)
    passed = (work / "passed").read_text().splitlines()
    missing = [x for x in COMMANDS if not any(f"{line} ".startswith(f"{x} ") for line in passed)]
    assert not missing, f"wine.sh lacks these commands: {', '.join(missing)}"
    return f"{met}; the README's Python, all {len(COMMANDS)} commands for clients"
