"""Run seeds: `python -m tests.simulation --seeds A:B` runs A to B - 1, one line each."""

import argparse
import gc
import sys
import time
import traceback
from collections import Counter

from tests.simulation.network import NAMES
from tests.simulation.plan import draw_plan
from tests.simulation.run import Run

TRACE_LINES = 60
LINE_LENGTH = 220

FAULTS = (
    "loss", "duplicate", "straggler", "clog", "broken link", "second link", "mutiny",
    "partition", "one-way partition", "swallowed by a partition",
    "crash", "crash between effects", "restart", "pause", "clock jump", "resignation",
    "a write was done, untold", "unsynced data lost", "bit rot", "bit rot among votes",
    "slow disk", "full disk", "wiped disk", "client cut", "client death",
    "change interrupted", "sync at a deposed leader",
)  # fmt: skip
OTHERS = (
    "role leader", "role established", "snapshot sent", "snapshot installed",
    "session resumed", "session expired", "session upgraded", "session closed", "expiry refused",
    "write seen again", "write refused under an old attachment", "request lost",
    "event", "watch ended in silence", "reap", "sweep", "close answered after a sweep",
    "entries left for the next round",
    "tree distrusted", "found DamagedTree", "found DamagedEntry", "found DiskFull",
    "log begun anew at the tree", "log shown up to damage",
    "removed, and ended", "removed while it was away", "Hello overtaken",
    "windows: by_votes", "windows: collisions", "windows: settled",
)  # fmt: skip
CHANGES = (
    "one joins", "one leaves", "learner to voter", "observer to voter", "voter to observer",
    "another disk", "another address", "other quorums",
)  # fmt: skip
PREMISES = tuple(range(1, 15)) + tuple(n for n in range(20, 35) if n != 30)
EXPECTED = (
    *(f"fault {name}" for name in FAULTS),
    *sorted(NAMES.values()),
    *OTHERS,
    *(f"change: {name}" for name in CHANGES),
    *(f"premise {number:02}" for number in PREMISES),
)
"""What a long series must have met."""


def table(counts: Counter[str]) -> list[str]:
    cells = [f"{name:<40}{counts[name]:>12}" for name in sorted({*counts, *EXPECTED})]
    half = (len(cells) + 1) // 2
    rest = [*cells[half:], ""]
    return [f"{left}    {right}".rstrip() for left, right in zip(cells, rest, strict=False)]


def failure_lines(seed: int, error: Exception) -> list[str]:
    """What broke, and the last steps before; the seed is run again to trace them."""
    run = Run.of(seed, is_traced=True)
    try:
        run.to_the_end()
    except Exception as again:  # noqa: BLE001 - it is the same one
        error = again
    where = traceback.extract_tb(error.__traceback__)[-3:]
    return [
        *(line[:LINE_LENGTH] for line in run.world.lines[-TRACE_LINES:]),
        *(f"  {frame.filename}:{frame.lineno} in {frame.name}" for frame in where),
        f"  {type(error).__name__}: {error}",
    ]


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation", description=__doc__)
    parser.add_argument("--seeds", default="0:20", help="A:B runs the seeds A to B - 1")
    parser.add_argument(
        "--fast", action="store_true", help="only those where voters may commit without the leader"
    )
    parser.add_argument("--trace", action="store_true", help="print what happens in each seed")
    parser.add_argument("--quiet", action="store_true", help="no line for a seed that holds")
    options = parser.parse_args()
    first, last = (int(part) for part in options.seeds.split(":"))
    seeds = [s for s in range(first, last) if not options.fast or draw_plan(s).is_fast]
    gc.freeze()  # what was imported is no garbage, and looking at it takes a fifth of the time
    counts: Counter[str] = Counter()
    failures: list[int] = []
    answered = 0
    begun = time.process_time()
    for seed in seeds:
        run = Run.of(seed, is_traced=options.trace)
        try:
            run.to_the_end()
        except Exception as error:  # noqa: BLE001 - whatever ends a seed is a failure of it
            failures.append(seed)
            print(f"seed {seed}: FAILED: {run}")
            print("\n".join(failure_lines(seed, error)), flush=True)
        else:
            if not options.quiet:
                print(f"seed {seed}: {run}", flush=True)
        if options.trace:
            print("\n".join(run.world.lines))
        answered += run.world.answered
        counts.update(run.world.counts)
        counts.update(run.world.network.sent)
        counts[f"system {run.plan.quorums.split()[0].partition('=')[0]}"] += 1
    seconds = time.process_time() - begun
    print("\n".join(table(counts)))
    zero = [name for name in EXPECTED if not counts[name]]
    print(
        f"{len(seeds)} seeds, {len(failures)} failed{failures or ''}, {answered} client "
        f"operations in {seconds:.0f} s of CPU ({answered / max(seconds, 0.001):.0f}/s), "
        f"counts of zero: {', '.join(zero) or 'none'}"
    )
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
