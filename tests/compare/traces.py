"""The trace of one seed or test, and the file format in which a recording process passes it on."""

import gzip
import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import attrs


@attrs.define
class Trace:
    name: str
    """The workload argument that runs only this trace's seed or test."""
    lines: list[str] = attrs.Factory(list)
    outcomes: list[str] = attrs.Factory(list)
    has_failed: bool = False
    is_repeatable: bool = True
    """False if threads, TLS or real time took part. Then only the outcomes are compared."""

    def compared(self) -> list[str]:
        lines = self.lines if self.is_repeatable else ["(threads, TLS or real time take part)"]
        return [*lines, *(f"outcome: {each}" for each in self.outcomes)]


@contextmanager
def writing_traces(path: Path) -> Iterator[Callable[[Trace], None]]:
    with gzip.open(path, "wt", compresslevel=1) as file:
        yield lambda trace: print(json.dumps(attrs.asdict(trace, recurse=False)), file=file)


def read_traces(path: Path) -> Iterator[Trace]:
    with gzip.open(path, "rt") as file:
        for line in file:
            yield Trace(**json.loads(line))
