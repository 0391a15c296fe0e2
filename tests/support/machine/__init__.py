"""Gives real server processes a slow disk, slow links or a wrong clock, through small C files."""

import os
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from tests.support.processes import ServerProcess

COMPILER = "cc"
HERE = Path(__file__).parent


class NotCompiled(Exception):  # noqa: N818 - it names what was found
    """A C file could not be compiled: the compiler is missing, or has failed."""


def compiled(source: Path, folder: Path, *options: str) -> Path:
    """Compile a C file into a folder, and return the path of the result."""
    program = folder / source.stem
    command = [COMPILER, "-O2", "-o", str(program), str(source), *options]
    try:
        subprocess.run(command, check=True)
    except FileNotFoundError as missing:
        reason = f"{source.name} needs a C compiler, and `{COMPILER}` is not installed"
        raise NotCompiled(reason) from missing
    except subprocess.CalledProcessError as failed:
        reason = f"`{COMPILER}` cannot compile {source.name}; why stands above"
        raise NotCompiled(reason) from failed
    return program


def preloaded(name: str, folder: Path) -> dict[str, str]:
    """Compile the C file `name` of this package; return the environment that preloads it."""
    library = compiled(HERE / f"{name}.c", folder, "-shared", "-fPIC", "-ldl")
    # Keep the libraries that are already preloaded.
    return {"LD_PRELOAD": ":".join([str(library), *os.environ.get("LD_PRELOAD", "").split()])}


def slow_disk(folder: Path, delay_ms: float) -> dict[str, str]:
    """Return the environment variables that make each flush of a process take `delay_ms` longer."""
    return {**preloaded("slow_disk", folder), "SLOW_DISK_NS": str(round(delay_ms * 1e6))}


def slow_clock(folder: Path, times: int) -> dict[str, str]:
    """Return the variables that slow a process's clocks, except its processor time, by `times`."""
    return {**preloaded("slow_clock", folder), "SLOW_CLOCK": str(times)}


@contextmanager
def slow_links(
    folder: Path, delay_ms: float, targets: Mapping[int, int], jitter_ms: float = 0.0
) -> Iterator[ServerProcess]:
    """Run a TCP relay during a block, which delays each message by `delay_ms` in each direction.

    `targets` maps each port of the relay to the port that it forwards to. `jitter_ms` is the mean
    of an additional random delay.
    """
    program = compiled(HERE / "slow_links.c", folder, "-pthread", "-lm")
    ports = [str(port) for pair in targets.items() for port in pair]
    times = [str(round(each * 1e6)) for each in (delay_ms, jitter_ms)]
    relay = ServerProcess([str(program), *times, *ports], folder)
    relay.start()
    try:
        yield relay
    finally:
        relay.kill()
