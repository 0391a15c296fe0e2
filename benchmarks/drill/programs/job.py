"""The child command of `coord elect` in the drill. While it runs, it records that it leads."""

import os
import signal
import time

from benchmarks.drill.notes import Event, Notebook
from benchmarks.drill.plan import Plan
from benchmarks.drill.programs import begin

CHECK_EVERY_S = 0.5


def main(plan: Plan) -> None:
    notebook = Notebook(plan.folder, "elect")
    path = os.environ["COORD_TERM_PATH"]
    since = time.monotonic()
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    while not signal.sigtimedwait([signal.SIGTERM], CHECK_EVERY_S):
        notebook.note(Event.TERM, path, since=since)
    notebook.note(Event.LOST_HOLD, f"`coord elect {path}` has stopped its command")


if __name__ == "__main__":
    main(begin())
