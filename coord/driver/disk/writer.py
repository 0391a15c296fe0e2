"""A thread for jobs that wait for the disk.

Trio's worker threads deliver results through Trio's queue, which can take over 100 ms beside a busy
loop. This thread delivers them through the poller.
"""

import os
from collections import deque
from collections.abc import Callable
from queue import SimpleQueue
from threading import Event, Thread
from typing import Any

from coord.driver.net.poller import Handler, Poller
from coord.driver.net.readiness import RING, open_bell

Job = Callable[[], Any]
Done = Callable[[Any], None]


class Writer(Handler):
    """Runs jobs in order. The queue has no bound, so callers limit their own jobs."""

    def __init__(self, poller: Poller, name: str) -> None:
        self._poller = poller
        self._jobs: SimpleQueue[tuple[Job, Done] | None] = SimpleQueue()
        self._done: deque[tuple[Done, Any, BaseException | None]] = deque()
        self._bell, self._button = open_bell()
        self.busy = 0
        poller.add(self._bell, self)
        self._runner = Thread(target=self._run, name=name, daemon=True)
        self._runner.start()

    def submit(self, job: Job, done: Done) -> None:
        """Run `job` in the thread, then `done` with its result in the loop.

        The loop raises the job's exception, so a failed write ends the replica.
        """
        self.busy += 1
        self._jobs.put((job, done))

    def ready(self, _events: int) -> None:
        """Deliver the results of finished jobs."""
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
        self._jobs.put(None)
        self._runner.join()
        self._poller.remove(self._bell)
        for descriptor in {self._bell, self._button}:
            os.close(descriptor)

    def _run(self) -> None:
        while (job := self._jobs.get()) is not None:
            self._do(*job)
            del job  # else a checkpoint's memtable would stay in memory until the next job
            os.write(self._button, RING)

    def _do(self, job: Job, done: Done) -> None:
        try:
            self._done.append((done, job(), None))
        except BaseException as failure:  # noqa: BLE001 - raised again in the loop
            self._done.append((done, None, failure))
