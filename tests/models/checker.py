"""Runs a Promela model through spin: translated, compiled and searched in a temporary folder."""

import re
import shutil
import subprocess
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Protocol

import attrs

LACKING = [tool for tool in ("spin", "gcc") if shutil.which(tool) is None]
ABSENT = "".join(
    f"no model checker: {tool} is not installed (apt-get install {tool})" for tool in LACKING[:1]
)
"""The reason why no model can be searched on this machine; "" if spin and gcc are installed."""

STEPS_MAX = 100_000
"""The limit of a search's depth.

A search that reaches it is incomplete.
"""
MEMORY_MB = 6000


class CheckerError(Exception):
    """spin, gcc or the search has failed, or the search's report is not understood.

    The text includes the tool's output.
    """


class PromelaModel(Protocol):
    """A Promela file, with the macros that set its sizes, its quorums and its variant."""

    @property
    def file(self) -> Path: ...

    @property
    def macros(self) -> Mapping[str, str]:
        """The preprocessor macros with which spin translates the file."""
        ...


@attrs.frozen
class Fault:
    """A model with a deliberate bug, and the number of the invariant that the bug must break."""

    name: str
    model: PromelaModel
    breaks: int

    def __str__(self) -> str:
        return f"{self.name}: {self.model}"


@attrs.frozen
class SearchResult:
    states: int
    depth: int
    """The steps of the longest path that the search followed, the model's set-up included."""
    seconds: float
    """The time of the search alone, without translating and compiling."""
    is_complete: bool
    """Whether every state was visited."""
    broken: int | None
    """The number of the first broken invariant; 0 for any other assertion, None if all hold."""
    trace: str
    """The steps that break the invariant, one on each line."""


def search(model: PromelaModel, is_long: bool = False) -> SearchResult:
    """Search the states of a model, up to the first failed assertion or a limit of the search.

    With `is_long`, the verifier is optimized and compresses its states. Raises CheckerError.
    """
    file, macros = str(model.file), model.macros.items()
    defined = [f"-D{name}={value}" if value else f"-D{name}" for name, value in macros]
    with tempfile.TemporaryDirectory(prefix="model-") as folder:
        _run(folder, "spin", *defined, "-a", file)
        modes = ["-O2", "-DCOLLAPSE"] if is_long else ["-O0"]
        modes += ["-w", "-DSAFETY", "-DNOREDUCE", f"-DMEMLIM={MEMORY_MB}"]
        _run(folder, "gcc", *modes, "-o", "pan", "pan.c")
        report = _run(folder, "./pan", f"-m{STEPS_MAX}", "-w24" if is_long else "-w20")
        found = re.search(r"assertion violated (.*) \(at depth", report)
        trace = ""
        if found:
            trail = f"{model.file.name}.trail"
            replay = _run(folder, "spin", *defined, "-T", "-t", "-k", trail, file)
            trace = replay.partition("spin: trail ends")[0]
    return _read(report, found.group(1) if found else None, trace)


def _read(report: str, assertion: str | None, trace: str) -> SearchResult:
    errors = _number(r"errors: (\d+)", report)
    if errors and assertion is None:
        raise CheckerError(report)
    number = re.match(r"\(+(\d)&&", assertion or "")
    broken = None if assertion is None else int(number.group(1)) if number else 0
    return SearchResult(
        states=int(_number(r"([\d.e+]+) states, stored", report)),
        depth=int(_number(r"depth reached (\d+)", report)),
        seconds=_number(r"elapsed time ([\d.e+-]+)", report),
        is_complete=not errors and "not completed" not in report and "too small" not in report,
        broken=broken,
        trace=trace,
    )


def _number(pattern: str, report: str) -> float:
    found = re.search(pattern, report)
    if found is None:
        raise CheckerError(report)
    return float(found.group(1))


def _run(folder: str, *command: str) -> str:
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=1800)
    if done.returncode:
        raise CheckerError(f"{' '.join(command)}: {done.stdout}{done.stderr}")
    return done.stdout
