"""Run seeds: `python -m tests.simulation --seeds A:B` runs A to B - 1, and reports each run.

Each seed has six kinds of run.

- `protocol` is long: up to eight replicas on a model of the disk, changes of members, and clients
  that check their replies against a model.
- `library` is short: real storage on simulated devices, under the real client library and its
  recipes.
- `reservations` is like `library`, but longer, and its clients also take reservations.
- `shards` has the faults of `reservations`, and workers of `run_shards` that start and stop.
- `timeouts` is like `library`, with callers that time out and are cancelled at any step.
- `liveness` has faults that coord must survive, on simulated TCP: living holders must keep their
  locks, and dead holders must lose them. liveness/run.py has the rules and their exceptions.

From seed 100 on, `library`, `shards` and `timeouts` often have the faults of lockouts.py too. These
and `reservations` may also draw five voters, observers, lost messages and changes of members: see
combinations.py. In the final table, "seeds:" counts the runs that have drawn a combination, and
"excuse:" counts the checks that have passed only by an exception to their rule.
"""

import argparse
import gc
import sys
import time
import traceback
from collections import Counter

from tests.simulation.combinations import COMBINATIONS
from tests.simulation.crashing_holders import FATES
from tests.simulation.invariant_table import exercised
from tests.simulation.library import LibraryRun
from tests.simulation.liveness.plan import COMBINATIONS as LIVENESS_COMBINATIONS
from tests.simulation.liveness.plan import Fault
from tests.simulation.liveness.run import LivenessRun
from tests.simulation.network import NAMES
from tests.simulation.reserving import ReservingRun
from tests.simulation.run import Run
from tests.simulation.sharding import ShardingRun
from tests.simulation.timeouts import ImpatientRun

TRACE_LINES = 60
LINE_LENGTH = 220

FAULTS = (
    "loss", "duplicate", "straggler", "clog", "broken link", "second link", "mutiny",
    "partition", "one-way partition", "swallowed by a partition",
    "crash", "crash between effects", "restart", "pause", "clock jump", "resignation",
    "a write was done, untold", "unsynced data lost", "bit rot", "bit rot among votes",
    "slow disk", "full disk", "wiped disk", "client cut", "client death",
    "change interrupted", "sync at a deposed leader", "starved replica", "slow links",
    "congestion", "blackout", "leader deposed at an expiry", "lossy leader",
)  # fmt: skip
OTHERS = (
    "role leader", "role established", "snapshot sent", "snapshot installed",
    "session resumed", "session expired", "session upgraded", "session closed", "expiry refused",
    "write seen again", "write refused under an old attachment", "request lost",
    "event", "watch ended in silence", "watch fired late",
    "reap", "sweep", "close answered after a sweep",
    "sweep finished by a write", "entries left for the next round",
    "tree distrusted", "found DamagedTree", "found DamagedEntry", "found DiskFull",
    "log begun anew at the tree", "log shown up to damage",
    "removed, and ended", "removed while it was away", "Hello overtaken",
    "windows: by_votes", "windows: collisions", "windows: settled",
    "hand-over for a site", "hand-over for links", "hand-over for loss", "hand-over in vain",
    "log waits for a checkpoint",
    "held back: Propose", "held back: Forward", "held back: SnapshotChunk",
)  # fmt: skip
CHANGES = (
    "one joins", "one leaves", "learner to voter", "observer to voter", "voter to observer",
    "another disk", "another address", "other quorums",
)  # fmt: skip
ACCESS = (
    "add", "remove", "add password", "drop old passwords", "grant", "revoke",
    "open", "warn", "closed", "login refused", "read served", "read refused", "read by older rules",
    "write served", "write refused", "write of a removed password", "event served",
    "setWatches served", "setWatches refused", "barred for a password", "barred for a grant",
    "handshake of a barred session", "write of a barred session",
    "ping at a replica without the bar",
)  # fmt: skip
PROTOCOL_INVARIANTS = (*range(1, 15), 16, *range(20, 30), *range(31, 35), 38, *range(42, 46))
LIBRARY_FAULTS = (
    "power cut", "power cut in a flush", "page kept", "page lost", "page torn", "name lost",
    "rotten page", "full disk", "wiped disk", "client cut", "silent client", "late replies",
    "congestion", "blackout", *FATES,
)  # fmt: skip
LIBRARY_OTHERS = (
    "flavour trio", "flavour asyncio", "raised LockLost", "snapshot installed", "found DamagedLog",
    "log shown up to damage", "log writes ahead", "tree distrusted",
    "access: a holder is changed",
    "log waits for a checkpoint", "checkpoint goes on in the next round",
)  # fmt: skip
COMBINED = (
    *(f"seeds: {name}" for name in COMBINATIONS),
    "fault loss", "reply from an observer", "reply from a member that has joined",
    "change: one joins", "change: one leaves", "change: other quorums",
    "seeds: a change under faults",
)  # fmt: skip
PARTS = {
    "protocol": Run,
    "library": LibraryRun,
    "reservations": ReservingRun,
    "shards": ShardingRun,
    "timeouts": ImpatientRun,
    "liveness": LivenessRun,
}
ON_SLOW_LINKS = {"Piece"}
"""Messages that `protocol` runs need not send, because their links have no bandwidth limit."""
EXPECTED = {
    "protocol": (
        *(f"fault {name}" for name in FAULTS),
        *sorted(set(NAMES.values()) - ON_SLOW_LINKS),
        *OTHERS,
        *(f"change: {name}" for name in CHANGES),
        *(f"access: {name}" for name in ACCESS),
        *map(exercised, PROTOCOL_INVARIANTS),
    ),
    "library": (
        *COMBINED,
        *(f"fault {name}" for name in LIBRARY_FAULTS),
        *LIBRARY_OTHERS,
        *map(exercised, (29, 40, 41, *range(50, 62), 70, 71)),
    ),
    "reservations": (
        *COMBINED,
        *("fault clock jump", "fault pause", "snapshot installed", "windows: by_votes"),
        *("fault congestion", "fault blackout", "a holder lingers"),
        *("a second block is refused", "a second block takes over"),
        *map(exercised, (29, *range(50, 55), 59, 60, 61, *range(80, 86))),
    ),
    "shards": (
        *COMBINED,
        *("fault power cut", "fault pause", "fault silent client", "flavour asyncio"),
        *("a worker stops", "a last batch is written"),
        *map(exercised, (29, *range(87, 90))),
    ),
    "timeouts": (
        *COMBINED,
        *("a caller times out", "a caller is cancelled", "a body begins after its timeout"),
        *map(exercised, (29, 50, 51, 55, 59, 60, 61, 75, 76, 77, 78)),
    ),
    "liveness": (
        *(f"seeds: {name}" for name in LIVENESS_COMBINATIONS),
        "windows: by_votes",
        *(f"fault {fault.value}" for fault in Fault),
        *("fault lost segment", "planned stop", "drain", "client moved"),
        *("hand-over for a site", "hand-over for links", "hand-over for loss"),
        *("far behind", "change during lag", "change during lag: refused"),
        *("fault one replica down", "a doomed holder moves", "a lock outlasts the fault"),
        *("released on a crash", *map(exercised, (29, *range(90, 101)))),
    ),
}
"""For each kind of run, the events that many seeds should cover. The summary lists missing ones."""


def table(counts: Counter[str], expected: list[str]) -> list[str]:
    cells = [f"{name:<40}{counts[name]:>12}" for name in sorted({*counts, *expected})]
    half = (len(cells) + 1) // 2
    rest = [*cells[half:], ""]
    return [f"{left}    {right}".rstrip() for left, right in zip(cells, rest, strict=False)]


def failure_lines(failed: Run, error: Exception) -> list[str]:
    """Rerun a failed seed with tracing, and return its last steps and the error."""
    run = type(failed)(failed.plan, is_traced=True)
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


def parsed_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation", description=__doc__)
    parser.add_argument("--seeds", default="0:20", help="A:B runs the seeds A to B - 1")
    parser.add_argument("--only", choices=PARTS, help="only this one of each seed's runs")
    parser.add_argument(
        "--fast", action="store_true", help="only those where voters may commit without the leader"
    )
    parser.add_argument("--access", action="store_true", help="only those with users and grants")
    parser.add_argument("--trace", action="store_true", help="print what happens in each seed")
    parser.add_argument("--quiet", action="store_true", help="no line for a seed that holds")
    return parser.parse_args()


def main() -> int:
    options = parsed_options()
    first, last = (int(part) for part in options.seeds.split(":"))
    parts = [options.only] if options.only else list(PARTS)
    plans = [(part, PARTS[part].draw_plan(seed)) for seed in range(first, last) for part in parts]
    plans = [(part, plan) for part, plan in plans if plan.is_fast or not options.fast]
    plans = [(part, plan) for part, plan in plans if plan.faults.access or not options.access]
    # Exclude imported objects from garbage collection: scanning them takes a fifth of the time.
    gc.freeze()
    # Use the same collector thresholds as the server.
    gc.set_threshold(50_000, 20, 20)
    counts: Counter[str] = Counter()
    failures: list[int] = []
    answered = 0
    begun = time.process_time()
    for part, plan in plans:
        seed = plan.seed
        run = PARTS[part](plan, is_traced=options.trace)
        try:
            run.to_the_end()
        except Exception as error:  # noqa: BLE001 - whatever ends a seed is a failure of it
            failures.append(seed)
            print(f"seed {seed}: FAILED: {run}")
            print("\n".join(failure_lines(run, error)), flush=True)
        else:
            if not options.quiet:
                print(f"seed {seed}: {run}", flush=True)
        if options.trace:
            print("\n".join(run.world.lines))
        answered += run.world.answered
        counts.update(run.world.counts)
        counts.update(run.world.network.sent)
        counts.update({f"excuse: {cause}": n for cause, n in run.world.excuses.items()})
        counts[f"system {run.plan.quorums.split()[0].partition('=')[0]}"] += 1
    seconds = time.process_time() - begun
    expected = list(dict.fromkeys(name for part in parts for name in EXPECTED[part]))
    print("\n".join(table(counts, expected)))
    zero = [name for name in expected if not counts[name]]
    print(
        f"{len({plan.seed for _, plan in plans})} seeds, "
        f"{len(failures)} failed{failures or ''}, {answered} client "
        f"operations in {seconds:.0f} s of CPU ({answered / max(seconds, 0.001):.0f}/s), "
        f"counts of zero: {', '.join(zero) or 'none'}"
    )
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
