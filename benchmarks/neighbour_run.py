"""Runs one row of `neighbours`: clients that make the load, and a reader that times its reads."""

import multiprocessing
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cached_property
from multiprocessing.connection import Connection
from pathlib import Path

from tests.support.probe import ClosedError, Probe
from tests.support.servers import ProcessEnsemble

SESSION_MS = 3_600_000
"""A session timeout of an hour, because the clients that generate a load send no pings."""
PATIENCE_S = 120.0
READ_EVERY_S = 0.005


def own_megabytes(pid: int) -> float:
    """Return a process's anonymous memory in MiB, without mapped files, which can be evicted."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return sum(int(line.split()[1]) / 1024 for line in lines if line.startswith("RssAnon:"))


def loop_seconds(pid: int) -> float:
    """Return the CPU time of a process's main thread, in which a replica's loop runs."""
    return int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) / 1e9


def read_on(
    address: tuple[str, int], pid: int, parent: Connection, *, writes: bool = False
) -> None:
    """Read every 5 ms until the parent process sends a message, then reply with the maxima.

    They are the longest read, the server loop's CPU time during one read, and the server's
    anonymous memory. With `writes`, each request is a write instead.
    """
    wait_s = loop_s = megabytes = 0.0
    with Probe(address, seconds=PATIENCE_S, timeout_ms=SESSION_MS) as client:
        parent.send(None)
        with suppress(ClosedError, OSError):
            is_over = False
            while not is_over:  # once at least, however short the load is
                is_over = parent.poll(READ_EVERY_S)
                used_s, begun = loop_seconds(pid), time.monotonic()
                if writes:
                    client.set("/", b"")
                else:
                    client.try_exists("/")
                wait_s = max(wait_s, time.monotonic() - begun)
                loop_s = max(loop_s, loop_seconds(pid) - used_s)
                megabytes = max(megabytes, own_megabytes(pid))
            parent.send({"wait_s": wait_s, "loop_s": loop_s, "megabytes": megabytes})


class NeighbourRun(ExitStack):
    """The clients and results of one row of `neighbours`.

    All clients connect to the leader, which has the most work. They are disconnected on exit.
    """

    def __init__(self, started: Callable[[], ProcessEnsemble]) -> None:
        """`started` returns the running ensemble. It is called only if the load needs servers."""
        super().__init__()
        self.figures: dict[str, float] = {}
        self._started = started
        self._paused_s = 0.0

    @cached_property
    def ensemble(self) -> ProcessEnsemble:
        return self._started()

    @cached_property
    def _leader(self) -> int:
        return self.ensemble.leader()

    @property
    def hosts(self) -> str:
        return self.ensemble.hosts_of([self._leader])

    @property
    def admin_address(self) -> tuple[str, int]:
        return "127.0.0.1", self.ensemble.spare_ports[self._leader]

    def client(self) -> Probe:
        probe = Probe(
            self.ensemble.address(self._leader), seconds=PATIENCE_S, timeout_ms=SESSION_MS
        )
        self.callback(probe.drop)
        return probe

    def pause(self) -> None:
        """Sleep 50 ms between two polls, and fail once these pauses add up to 20 minutes."""
        time.sleep(0.05)
        self._paused_s += 0.05
        assert self._paused_s < 10 * PATIENCE_S, "it does not end"

    @contextmanager
    def measured(self) -> Iterator[None]:
        """Time a block, while a client in another process measures how long its reads wait."""
        context = multiprocessing.get_context("spawn")  # a fork would inherit the load's sockets
        ours, theirs = context.Pipe()
        where = self.ensemble.address(self._leader), self.ensemble.processes[self._leader].pid
        neighbour = context.Process(target=read_on, args=(*where, theirs))
        neighbour.start()
        theirs.close()
        try:
            ours.recv()
            begun = time.monotonic()
            yield
            self.figures["took_s"] = time.monotonic() - begun
            ours.send(None)
            self.figures |= ours.recv()
        except EOFError, BrokenPipeError:
            raise AssertionError("a connection was lost") from None
        finally:
            neighbour.kill()
            neighbour.join()
            ours.close()
        assert self.ensemble.leader() == self._leader, "the leader was deposed"
