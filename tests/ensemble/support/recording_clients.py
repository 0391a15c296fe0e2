"""Clients in threads that record their pauses, disconnections and lost locks during a fault."""

import itertools
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress

from kazoo.client import KazooState
from kazoo.exceptions import KazooException

from coord.client import LockLost, blocking
from coord.client._base.session import Prove
from tests.support.processes import wait_for
from tests.support.servers import kazoo

REST_S = 0.1
"""A client's sleep between two calls. Every measured pause includes it."""


class RecordingClients(ExitStack):
    """Clients that record their pauses and losses. All of them end with the `with` block.

    Each `add_…` method starts one client, and returns once that client works.
    """

    def __init__(self, session_s: float) -> None:
        super().__init__()
        self.holds: list[blocking.Held] = []
        self.disconnections: list[str] = []
        """The hosts string of an idle kazoo client, once for each connection that it lost."""
        self.reads: list[list[float]] = []
        self.writes: list[list[float]] = []
        """For each reader or writer, when its calls returned."""
        self._session_s = session_s
        self._is_over = threading.Event()
        self._turns: list[threading.Lock] = []
        """One thread lock for each reader, writer and lock holder, held during its repeated calls.

        `resting` takes all to pause the clients.
        """

    @property
    def losses(self) -> list[str]:
        """The reason for each lost lock."""
        return [held.lost for held in self.holds if held.lost]

    def add_holder(
        self, hosts: str, *, writes: bool = False, prefer_near: bool = True, prove: Prove = "sync"
    ) -> None:
        """Start a coord client that holds a new lock and, with `writes`, keeps writing under it."""
        path, count = f"/{uuid.uuid4()}", len(self.holds)
        zk = self.enter_context(
            blocking.connect(hosts, session_timeout=self._session_s, prefer_near=prefer_near)
        )
        self._turns.append(turn := threading.Lock())

        def hold() -> None:
            with suppress(LockLost), zk.lock(path, prove=prove) as held:
                self.holds.append(held)
                while not self._is_over.wait(REST_S):
                    if writes:
                        with turn:
                            held.client.set(path, b"written by the holder")

        self._start(hold, lambda: len(self.holds) > count)

    def add_idle_kazoo(self, hosts: str) -> None:
        """Connect a kazoo client that only pings, as it does while it holds a lock."""

        def note(state: str) -> None:
            if state == KazooState.SUSPENDED:
                self.disconnections.append(hosts)

        self.enter_context(kazoo(hosts, timeout=self._session_s)).add_listener(note)

    def add_reader(self, hosts: str) -> None:
        zk = self.enter_context(kazoo(hosts, timeout=self._session_s))
        self.reads.append(self._repeat(lambda: zk.exists("/")))

    def add_writer(self, hosts: str) -> None:
        zk = self.enter_context(kazoo(hosts, timeout=self._session_s))
        path = zk.create("/writer-", sequence=True)
        self.writes.append(self._repeat(lambda: zk.set(path, b"written")))

    @contextmanager
    def resting(self) -> Iterator[None]:
        """Let no client read or write during a block."""
        with ExitStack() as stack:
            for turn in self._turns:
                stack.enter_context(turn)
            yield

    def wait_for_progress(self) -> None:
        """Wait until one more call of each reader and writer has returned."""
        now = time.monotonic()
        wait_for(
            lambda: all(times[-1] > now for times in self.reads + self.writes),
            "all clients read and write",
        )

    def _repeat(self, call: Callable[[], object]) -> list[float]:
        times: list[float] = []
        self._turns.append(turn := threading.Lock())

        def repeat() -> None:
            while not self._is_over.wait(REST_S):
                with turn, suppress(KazooException):
                    call()
                    times.append(time.monotonic())

        self._start(repeat, lambda: bool(times))
        return times

    def _start(self, work: Callable[[], None], has_begun: Callable[[], bool]) -> None:
        """Run `work` in a thread. The end of the `with` block raises its error."""
        job = self.enter_context(ThreadPoolExecutor(1)).submit(work)
        self.callback(job.result)
        self.callback(self._is_over.set)
        wait_for(lambda: has_begun() or job.done(), "a client begins")


def longest_pause_s(clients: list[list[float]], since: float) -> float:
    """Return the longest time without a reply for any of these clients, after `since`."""
    return max(
        later - earlier
        for times in clients
        for earlier, later in itertools.pairwise(
            [since, *(at for at in times if at > since), time.monotonic()]
        )
    )
