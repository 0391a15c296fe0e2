"""Seeds the sources of randomness in a test.

A Trio program that uses `client` has three: Trio's choice of the next task; the `random` module, by
which clients order the servers and draw their pauses; and the ensemble itself.

`new_marker` stays random. Markers identify holders, and some are secrets, so a client of real
servers in the same process must never get predictable ones.
"""

import random
import sys
import warnings
from collections.abc import Iterator
from contextlib import contextmanager

import trio

_IS_DETERMINED = "_ALLOW_DETERMINISTIC_SCHEDULING"
"""Without this setting of Trio, the order of tasks depends on their addresses in memory."""


@contextmanager
def decided_by(seed: int) -> Iterator[random.Random]:
    """Seed Trio and `random` while a block runs, and yield a generator for the ensemble.

    The states of `random` and of Trio's scheduler are restored at the end.
    """
    state = random.getstate()
    random.seed(f"random {seed}")
    try:
        with _scheduler_seeded(seed):
            yield random.Random(f"ensemble {seed}")
    finally:
        random.setstate(state)


@contextmanager
def _scheduler_seeded(seed: int) -> Iterator[None]:
    """Trio has no public way to do this. If its private names change, tests run with a warning."""
    names = getattr(sys.modules.get("trio._core._run"), "__dict__", {})
    if not {"_r", _IS_DETERMINED} <= names.keys():
        warnings.warn(
            f"coord cannot seed the scheduler of Trio {trio.__version__}, so the same seed may run"
            " tasks in another order. To replay a run, upgrade coord or install an older Trio",
            RuntimeWarning,
            stacklevel=1,
        )
        yield
        return
    state, was_determined = names["_r"].getstate(), names[_IS_DETERMINED]
    names[_IS_DETERMINED] = True
    names["_r"].seed(f"scheduler {seed}")
    try:
        yield
    finally:
        names[_IS_DETERMINED] = was_determined
        names["_r"].setstate(state)
