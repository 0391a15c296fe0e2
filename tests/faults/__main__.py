"""Put each planted fault into a copy of the checkout, and run the test that must find it.

A planted fault is a small deliberate bug. tests/faults/*.toml lists faults about consensus,
quorums, storage, sessions, access, locks and more:

    [[fault]]
    module = "client/_base/runtime/proofs.py"
    what = "A proof that arrives late moves the last proof back."
    old = 'self.ordered = max(self.ordered, sent_at)'
    new = 'self.ordered = sent_at'
    test = "tests/client/session/test_session.py"

`old` must match once. Keep it to short code without comments; '''...''' holds several lines.
`test` is a test's id, or files and folders separated by spaces. This command runs those, and
writes the id of the first test that fails into the list. Plain `pytest` runs the quick tests that
the lists name, so name one case of a test whose cases take seconds.

A fault is found if the test fails or hangs with it, and passes without it. An error at import or
collection does not count, nor does a NameError. The exit status is 0 if all faults are found.
"""

import argparse
import re
import signal
import sys
import tempfile
from collections import Counter
from pathlib import Path

from tests.faults.catalog import ROOT, ListedFault, listed_faults, sample
from tests.faults.changed_modules import NoHistoryError, changed_since_release
from tests.faults.trial import STARTUP_S, CheckoutCopy

SLOW_CASE = re.compile(r"tests/(ensemble|exploration|models|simulation)/[^[]*\[[\w.-]+\]")
"""Matches one parametrized case of a slow test. For these, a fault records the failing case.

For a fast test it records only the function, whose name changes less often than its parameters.
"""


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "python -m tests.faults", description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    add = parser.add_argument
    add("paths", nargs="*", type=Path, help="modules, folders or lists; default: all")
    add("-k", default="", metavar="TEXT", help="only faults whose `what` contains this text")
    add("--new", action="store_true", help="only faults that name no test yet")
    add("--sample", type=int, metavar="N", help="only N of the selected faults, chosen by --seed")
    add(
        "--changed",
        type=int,
        metavar="N",
        help="only up to N faults in modules that have changed since the last release;\n"
        "with --sample, up to N such faults in addition",
    )
    add("--seed", type=int, default=0, help="seed of --sample and --changed; default: 0")
    add("--seconds", type=float, default=90, help="time limit for each test; default: 90")
    add("--verbose", action="store_true", help="print pytest's output")
    add("--list", action="store_true", help="print module, fault and test; run nothing")
    add("--check", action="store_true", help="print old texts and tests that are gone; run nothing")
    return parser.parse_args()


def is_below(paths: list[Path], *candidates: Path) -> bool:
    return not paths or any(x.is_relative_to(path.resolve()) for x in candidates for path in paths)


def chosen_among(faults: list[ListedFault], options: argparse.Namespace) -> list[ListedFault]:
    """Return the faults that --sample and --changed choose, or all without those options.

    The same files and the same seed give the same choice.
    """
    if options.sample is None and options.changed is None:
        return faults
    chosen = sample(faults, options.sample or 0, options.seed)
    if options.changed:
        try:
            changed = changed_since_release(ROOT)
        except NoHistoryError as error:
            print(f"--changed selects no fault: {error}", file=sys.stderr)
        else:
            others = [fault for fault in faults if fault.module in changed and fault not in chosen]
            chosen += sample(others, options.changed, options.seed)
    return chosen


def try_fault(
    copy: CheckoutCopy, fault: ListedFault, passing: set[str], limit_s: float
) -> tuple[str, str]:
    """Apply a fault and run its test. Return "found", "SURVIVED" or "ERROR", and an explanation.

    `passing` caches the tests that are known to pass on the unchanged code.
    """
    try:
        with copy.with_fault(fault):
            tests = [fault.test] if fault.names_a_test else fault.test.split()
            outcome, test = copy.run(tests, fault.module, limit_s)
    except (ValueError, SyntaxError) as error:
        return "ERROR", str(error)
    if outcome in ("passed", "error"):
        return ("SURVIVED", fault.test) if outcome == "passed" else ("ERROR", test)
    patience_s = max(limit_s, STARTUP_S)
    if test not in passing and copy.run([test], fault.module, patience_s)[0] != "passed":
        return "ERROR", f"{test} does not pass without the fault"
    passing.add(test)
    if not fault.names_a_test:
        fault.record(test if SLOW_CASE.fullmatch(test) else test.partition("[")[0])
    return "found", test + (" (hangs)" if outcome == "hung" else "")


def try_faults(faults: list[ListedFault], options: argparse.Namespace) -> bool:
    verdicts: Counter[str] = Counter()
    passing: set[str] = set()
    # Treat SIGTERM like Ctrl-C, so that cleanup kills the running test and removes the copy.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="coord-faults-") as folder:
        copy = CheckoutCopy(Path(folder))
        for fault in faults:
            copy.output.write_text("")
            verdict, detail = try_fault(copy, fault, passing, options.seconds)
            verdicts[verdict] += 1
            print(f"{verdict:<8} {fault.module}: {fault.what}\n{'':<8} {detail:.200}", flush=True)
            if options.verbose:
                print(copy.output.read_text(errors="replace"))
    print(f"{len(faults)} faults:", ", ".join(f"{n} {name}" for name, n in verdicts.items()))
    return verdicts["found"] == len(faults)


def main() -> int:
    options = parse_options()
    faults = [
        fault
        for fault in listed_faults()
        if is_below(options.paths, ROOT / fault.module, fault.file)
        and options.k in fault.what
        and not (options.new and fault.names_a_test)
    ]
    faults = chosen_among(faults, options)
    if options.check:
        lines = [f"{x.file.name}: {x.module}: {x.what} {y}" for x in faults for y in x.problems()]
    elif options.list:
        lines = [f"{fault.module} | {fault.what} | {fault.test}" for fault in faults]
    elif not faults:
        lines = ["no fault is selected"]
    else:
        return 0 if try_faults(faults, options) else 1
    sys.stdout.writelines(f"{line}\n" for line in lines)
    return 1 if lines and not options.list else 0


if __name__ == "__main__":
    sys.exit(main())
