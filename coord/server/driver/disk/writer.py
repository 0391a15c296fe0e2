"""A thread for jobs that wait for the disk.

Trio's worker threads deliver results through Trio's queue, which can take over 100 ms beside a busy
loop. This thread delivers them through the poller.

The hand-over costs more than a write to a quick disk, mostly for the GIL. A lock or a queue would
wake the thread while the loop holds the GIL, so that it falls asleep again at once. A bell is rung
without the GIL. In the other direction, the loop saves a system call if it need not read its bell.
"""

import os
from collections import deque
from collections.abc import Callable
from threading import Event, Thread
from typing import Any

from coord.base.host import unix
from coord.server.driver.net.poller import Handler, Poller
from coord.server.driver.net.readiness import EDGE, READ, RING, has_edge_bells, open_bell

Job = Callable[[], Any]
Done = Callable[[Any], None]


class Writer(Handler):
    """Runs jobs in order. The queue has no bound, so callers limit their own jobs."""

    def __init__(self, poller: Poller, name: str) -> None:
        self._poller = poller
        self._jobs: deque[tuple[Job, Done] | None] = deque()
        self._done: deque[tuple[Done, Any, BaseException | None]] = deque()
        self._job_bell, self._job_button = open_bell()
        unix.set_blocking(self._job_bell, True)
        self._bell, self._button = open_bell()
        self._is_edge = has_edge_bells()
        self.busy = 0
        poller.add(self._bell, self, READ | EDGE if self._is_edge else READ)
        self._runner = Thread(target=self._run, name=name, daemon=True)
        self._runner.start()

    def submit(self, job: Job, done: Done) -> None:
        """Run `job` in the thread, then `done` with its result in the loop.

        The loop raises the job's exception, so a failed write ends the replica.
        """
        self.busy += 1
        self._hand_over((job, done))

    def ready(self, _events: int) -> None:
        """Deliver the results of finished jobs."""
        if not self._is_edge:
            os.read(self._bell, 256)
        while self._done:
            done, result, error = self._done.popleft()
            self.busy -= 1
            if error is not None:
                raise error
            done(result)

    def run(self, job: Job) -> None:
        """Run `job` after the waiting jobs. This blocks the loop, so use it rarely."""
        finished = Event()

        def notify() -> None:
            try:
                job()
            finally:
                finished.set()

        self.submit(notify, lambda _none: None)
        finished.wait()

    def close(self) -> None:
        """End the thread after the waiting jobs."""
        self._hand_over(None)
        self._runner.join()
        self._poller.remove(self._bell)
        for descriptor in {self._job_bell, self._job_button, self._bell, self._button}:
            os.close(descriptor)

    def _hand_over(self, job: tuple[Job, Done] | None) -> None:
        self._jobs.append(job)
        os.write(self._job_button, RING)

    def _next_job(self) -> tuple[Job, Done] | None:
        while not self._jobs:
            os.read(self._job_bell, 256)
        return self._jobs.popleft()

    def _run(self) -> None:
        while (job := self._next_job()) is not None:
            self._do(*job)
            del job  # else a checkpoint's memtable would stay in memory until the next job
            os.write(self._button, RING)

    def _do(self, job: Job, done: Done) -> None:
        try:
            self._done.append((done, job(), None))
        except BaseException as failure:  # noqa: BLE001 - raised again in the loop
            self._done.append((done, None, failure))
