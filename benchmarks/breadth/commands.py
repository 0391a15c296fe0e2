"""Runs the command `coord` against the benchmark's servers."""

import os
import resource
import subprocess
import sys

from benchmarks.breadth.meter import Meter
from benchmarks.uses.client_processes import Failed

COORD = (sys.executable, "-m", "coord")


def environment(meter: Meter) -> dict[str, str]:
    """Return the variables with which a command reaches the servers, and logs in with --secure."""
    variables = {key: text for key, text in os.environ.items() if not key.startswith("COORD_")}
    variables["COORD_HOSTS"] = "{}:{}".format(*meter.address)
    if login := meter.stage.login:
        variables["COORD_AUTH"] = f"digest:{login.credential}"
        variables["COORD_TLS_CA"] = str(login.authority)
    return variables


def sample_command(meter: Meter, *words: str) -> str:
    """Measure one run of a command, including its start, and return its output."""
    with meter.sample(lambda: sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])):
        done = subprocess.run(
            [*COORD, *words], env=environment(meter), capture_output=True, text=True, check=False
        )
    if done.returncode:
        raise Failed(f"`coord {' '.join(words)}` has failed: {done.stderr.strip()}")
    return done.stdout
