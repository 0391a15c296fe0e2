"""Reserves loopback ports, starts and signals server processes, and waits with time limits.

A `ServerProcess` dies with the thread that started it (PR_SET_PDEATHSIG), or with the forkserver if
it is a forked replica. So it does not outlive a test run that was killed. Start servers from the
main thread.
"""

import contextlib
import os
import random
import signal
import socket
import ssl
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import attrs

from tests.support.forked import COMMAND, IS_USED, Forked, may_fork

# These ports lie below the kernel's range for outgoing connections. Otherwise a client that
# connects to a dead server's port could be given that very port, and connect to itself.
PORTS = range(12_000, 32_000)

REPOSITORY = Path(__file__).resolve().parents[2]
POLL_S = 0.02
PATIENCE_S = 120.0
"""The default limit of a wait. It is generous, so that a busy machine does not fail a test."""
ANSWER_S = 5.0
"""The timeout of a four-letter word.

A ZooKeeper that is still starting never answers a request that came too early, so the caller must
time out and ask again.
"""
UVICORN_PING_S = int(PATIENCE_S / 3)
"""The value for uvicorn's `--timeout-worker-healthcheck`: how long it waits for a worker's answer.

With the default of 5 s, uvicorn kills healthy workers on a busy machine. But a worker that dies
during a ping is replaced only after this time, so it must stay well below `PATIENCE_S`.
"""
LAUNCHER = (
    "import ctypes, os, signal, sys\n"
    "ctypes.CDLL(None).prctl(1, signal.SIGKILL)\n"
    # Under nohup the tests ignore SIGHUP. Replicas would inherit that, and never get the signal.
    "signal.signal(signal.SIGHUP, signal.SIG_DFL)\n"
    "os.execvp(sys.argv[1], sys.argv[1:])\n"
)


RESERVATIONS_MAX = 400
"""How many port reservations are kept open at a time.

Each costs a descriptor, and a long test run makes over a thousand. An older port is no longer
needed, or a server listens on it.
"""
_reservations: list[socket.socket] = []
_ever_reserved: set[int] = set()


def wait_for[T](condition: Callable[[], T | None], what: str, *, seconds: float = PATIENCE_S) -> T:
    """Poll `condition` until its result is true, and return that. Raise TimeoutError about `what`.

    Time by which this process oversleeps does not count, because the machine was stalled.
    """
    deadline = time.monotonic() + seconds
    while True:
        answer = condition()
        if answer:
            return answer
        if (now := time.monotonic()) > deadline:
            raise TimeoutError(f"after {seconds} s still not: {what}")
        time.sleep(POLL_S)
        deadline += time.monotonic() - now - POLL_S


def wait_until_passes(check: Callable[[], None]) -> None:
    """Retry `check` until its assertions pass; after `PATIENCE_S`, let its failure propagate."""
    deadline = time.monotonic() + PATIENCE_S
    while time.monotonic() < deadline:
        with contextlib.suppress(AssertionError):
            return check()
        time.sleep(POLL_S)
    return check()


def stretched(seconds: float) -> float:
    """Multiply a time limit by the machine's load average per core, if that load is above 1."""
    return seconds * max(1.0, os.getloadavg()[0] / (os.cpu_count() or 1))


def reserve_ports(count: int) -> list[int]:
    """Reserve free ports, which no later call in this process will pick.

    Other test processes avoid the newest `RESERVATIONS_MAX` ports that this process has reserved.
    """
    ports: list[int] = []
    # Deliberately independent of the test's seed.
    for port in random.Random().sample(PORTS, 100 * count):
        if len(ports) == count:
            return ports
        if is_reserved(port):
            ports.append(port)
    raise RuntimeError(f"no {count} free ports in {PORTS}")


def has_ipv6() -> bool:
    with contextlib.suppress(OSError), socket.socket(socket.AF_INET6) as trial:
        trial.bind(("::1", 0))
        return True
    return False


def is_reserved(port: int) -> bool:
    if port in _ever_reserved:
        return False
    # An abstract Unix socket is a lock that the kernel releases with the process.
    claim = socket.socket(socket.AF_UNIX)
    with socket.socket() as trial:
        try:
            claim.bind(f"\0coord-test-port-{port}")
            trial.bind(("127.0.0.1", port))
        except OSError:
            claim.close()
            return False
    _ever_reserved.add(port)
    _reservations.append(claim)
    if len(_reservations) > RESERVATIONS_MAX:
        _reservations.pop(0).close()
    return True


def four_letter_word(
    address: tuple[str, int],
    word: str,
    seconds: float = ANSWER_S,
    tls: ssl.SSLContext | None = None,
) -> str:
    """Send a four-letter word, return the whole answer; OSError when nobody answers."""
    with (
        socket.create_connection(address, timeout=seconds) as plain,
        tls.wrap_socket(plain, server_hostname=address[0]) if tls else plain as connection,
    ):
        connection.sendall(word.encode())
        answer = bytearray()
        while piece := connection.recv(65536):
            answer += piece
    return answer.decode()


@attrs.define
class ServerProcess:
    """One server process, which can be started again after it was killed."""

    command: Sequence[str]
    folder: Path
    environment: Mapping[str, str] = attrs.field(factory=dict)
    """Variables that the server gets in addition to this process's environment."""
    _process: subprocess.Popen[bytes] | Forked | None = attrs.field(default=None, init=False)

    @property
    def pid(self) -> int:
        assert self._process is not None, "not started"
        return self._process.pid

    @property
    def status(self) -> int | None:
        return None if self._process is None else self._process.poll()

    @property
    def running(self) -> bool:
        """Whether the process was started and has not exited. A paused process counts too."""
        return self._process is not None and self._process.poll() is None

    @property
    def is_stopped(self) -> bool:
        return self.running and self._stat()[0] == "T"

    @property
    def output(self) -> str:
        """All that the process has written to stdout and stderr, over all its starts."""
        path = self.folder / "output"
        return path.read_text(errors="replace") if path.exists() else ""

    def start(self) -> None:
        assert not self.running, "it runs already"
        self.folder.mkdir(parents=True, exist_ok=True)
        if IS_USED and may_fork(self.command, self.environment):
            self._process = Forked(self.folder, self.environment, self.command[len(COMMAND) :])
            return
        with (self.folder / "output").open("ab") as output:
            self._process = subprocess.Popen(
                [sys.executable, "-I", "-S", "-c", LAUNCHER, *self.command],
                cwd=self.folder,
                env={**os.environ, **self.environment},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
            )

    def signal(self, number: int) -> None:
        """Send the process a signal, unless it has exited."""
        if self._process is not None:
            self._process.send_signal(number)

    def kill(self) -> None:
        """Send SIGKILL, and wait until the process has exited."""
        if self._process is not None:
            with contextlib.suppress(ProcessLookupError):
                self._process.send_signal(signal.SIGKILL)
            self._process.wait(PATIENCE_S)

    def terminate(self) -> int:
        """Send SIGTERM and return the exit status. Raise TimeoutExpired if the process stays."""
        assert self._process is not None, "not started"
        self._process.send_signal(signal.SIGTERM)
        return self._process.wait(PATIENCE_S)

    def cpu_seconds(self) -> float:
        """Return the processor time of all the process's threads.

        It reads the clock that clock_getcpuclockid would name, which counts in nanoseconds.
        """
        return time.clock_gettime(~self.pid << 3 | 2)

    def _stat(self) -> list[str]:
        return Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()


ALONE = ("unshare", "--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc")
"""A command prefix that gives a command its own network, PID and mount namespaces.

All processes in them end when the first one does.
"""
