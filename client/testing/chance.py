"""Seeds every source of randomness in a test.

A Trio program that uses `client` has three: Trio's choice of the next task; the `random` module, by
which clients order the servers and draw their pauses; and the ensemble itself.
"""

import random
from collections.abc import Iterator
from contextlib import contextmanager

from trio._core import _run as trio_run


@contextmanager
def decided_by(seed: int) -> Iterator[random.Random]:
    """Seed Trio and `random` while a block runs, and yield a generator for the ensemble.

    The states of `random` and of Trio's scheduler are restored at the end.
    """
    scheduler: random.Random = trio_run._r  # noqa: SLF001 - Trio has no public way to seed it
    states = random.getstate(), scheduler.getstate()
    was_determined = trio_run._ALLOW_DETERMINISTIC_SCHEDULING  # noqa: SLF001
    # Without this setting, the order of tasks depends on their addresses in memory.
    vars(trio_run)["_ALLOW_DETERMINISTIC_SCHEDULING"] = True
    random.seed(f"random {seed}")
    scheduler.seed(f"scheduler {seed}")
    try:
        yield random.Random(f"ensemble {seed}")
    finally:
        vars(trio_run)["_ALLOW_DETERMINISTIC_SCHEDULING"] = was_determined
        random.setstate(states[0])
        scheduler.setstate(states[1])
