"""Clients that keep working while their data is migrated from ZooKeeper to coord."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss, SessionExpiredError
from kazoo.security import make_acl, make_digest_acl

from coord.core.state.passwords import digest_id
from tests.ensemble.support.changing_ensemble import SUPER
from tests.support.commands import start_coord
from tests.support.processes import PATIENCE_S
from tests.support.servers import CoordEnsemble

DIGEST = digest_id(SUPER.encode())
SUPER_USER = f"-Dzookeeper.DigestAuthenticationProvider.superDigest={DIGEST}"
EVERYBODY = make_acl("world", "anyone", all=True)
ANN = make_digest_acl("ann", "secret", all=True)
TIMEOUT_S = 100
"""The session timeout to request. It is long because a busy machine may stall for long."""


class GuardedEnsemble(CoordEnsemble):
    def settings(self, replica: int) -> dict[str, object]:
        return {"super_digest": DIGEST, "local_sessions": "upgrade"}


class Worker:
    """A kazoo client that owns an ephemeral znode, and keeps creating sequential znodes (jobs).

    It continues after a lost connection or an expired session.
    """

    def __init__(self, hosts: str, name: str) -> None:
        self.states: list[str] = []
        self.jobs: list[str] = []
        self._is_over = threading.Event()
        self.client = KazooClient(hosts, timeout=TIMEOUT_S)
        self.client.add_listener(self.states.append)
        self.client.start(timeout=PATIENCE_S)
        self.lock = self.client.create(f"/locks/{name}", ephemeral=True)
        self._thread = threading.Thread(target=self._work)
        self._thread.start()

    def _work(self) -> None:
        while not self._is_over.is_set():
            with suppress(ConnectionLoss, SessionExpiredError):
                self.jobs.append(self.client.create("/jobs/", b"x", sequence=True))

    def end(self) -> None:
        self._is_over.set()
        self._thread.join()
        self.client.stop()
        self.client.close()


@contextmanager
def migrating(source: str, target: str, port: int, setup: str = "") -> Iterator[Callable[..., str]]:
    """Run `coord migrate` during the block, and yield a function `ask(words, number=0)`.

    `ask` sends the signal `number`, if given, and returns the next output line that contains
    `words`.
    """
    options = ("--from", source, "--hosts", target, "--listen", f"[::]:{port}")
    with start_coord(
        "migrate", *options, setup=setup, COORD_FROM_AUTH=f"digest:{SUPER}"
    ) as process:

        def ask(words: str, number: int = 0) -> str:
            if number:
                process.send_signal(number)
            limit = threading.Timer(PATIENCE_S, process.kill)
            limit.start()
            try:
                for line in process.stdout or ():
                    if words in line:
                        return line
            finally:
                limit.cancel()
            raise AssertionError(f"it has ended without {words!r}")

        yield ask
        process.terminate()
        assert process.wait(PATIENCE_S) == 0
