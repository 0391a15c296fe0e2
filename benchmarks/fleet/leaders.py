"""Election winners that use coord's blocking client, and count how often they lose leadership."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

from coord import client
from tests.support.processes import PATIENCE_S, wait_for

LEADERS = 12


class FleetLeader:
    """The only candidate in its election. It rejoins the election after losing leadership."""

    def __init__(self, config: client.ClientConfig, path: str) -> None:
        self.is_leading = False
        self.terms_lost = 0
        self._config = config
        self._path = path
        self._is_over = False
        self._woken = threading.Event()

    def run(self) -> None:
        with client.blocking.connect(self._config) as zk:
            while not self._is_over:
                with (
                    suppress(client.LockLost, client.TimedOut),
                    zk.lead(self._path, timeout=PATIENCE_S / 4) as term,
                ):
                    self.is_leading = True
                    term.on_lost(self._on_lost)
                    self._woken.wait()
                self._woken.clear()

    def stop(self) -> None:
        self._is_over = True
        self._woken.set()

    def _on_lost(self) -> None:
        self.is_leading = False
        self.terms_lost += 1
        self._woken.set()


@contextmanager
def leading(config: client.ClientConfig, parent: str) -> Iterator[list[FleetLeader]]:
    """Run the leaders in threads. Enter the block once each has won its election."""
    leaders = [FleetLeader(config, f"{parent}/leader-{number}") for number in range(LEADERS)]
    with ThreadPoolExecutor(LEADERS) as threads:
        jobs = [threads.submit(leader.run) for leader in leaders]
        try:
            wait_for(lambda: all(leader.is_leading for leader in leaders), "all leaders lead")
            yield leaders
        finally:
            for leader in leaders:
                leader.stop()
        for job in jobs:
            job.result()
