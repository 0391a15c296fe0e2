"""Reads and changes znodes on real servers, as a second client.

Everything here blocks until the servers have answered, so it takes no time on a test's clock.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Any, NoReturn

from tests.client.support.fake_znodes import TIMEOUT_MS, Znodes
from tests.support import frames
from tests.support.probe import OPEN, ClosedError, Probe, RawReply, ResumableSession, remove_tree
from tests.support.processes import PATIENCE_S
from tests.support.servers import ProcessEnsemble

SUPER = b"super:hand"
"""The login of the servers' super user."""

QUOTAS = "/zookeeper/quota"

SPUR_SECONDS = 0.25
"""How long to wait for a reply before sending a dummy write. Replies take a few ms.

ZooKeeper can hold a reply back until the next write commits.
"""

SPURS = int(PATIENCE_S / SPUR_SECONDS)
"""The number of dummy writes after which a server counts as not answering."""


class OnlyTheFakeError(Exception):
    """The test needs a fault or a view that only the fake ensemble offers, not real servers."""


def only_the_fake(what: str) -> NoReturn:
    raise OnlyTheFakeError(f"only the fake has {what}")


class PatientProbe(Probe):
    """A raw test client that causes a dummy write (`spur`) whenever a reply is overdue.

    A ZooKeeper server can hold a reply back: a request that arrives while other clients write may
    wait for a commit that has already passed. The next write, by any client, releases it.
    """

    def __init__(self, address: tuple[str, int], spur: Callable[[], None]) -> None:
        super().__init__(address, timeout_ms=TIMEOUT_MS)
        self._spur = spur

    def reply_to(self, xid: int) -> RawReply:
        self.socket.settimeout(SPUR_SECONDS)
        for _ in range(SPURS):
            with suppress(TimeoutError):
                return super().reply_to(xid)
            self._spur()
        raise TimeoutError("a server does not answer")


class RealZnodes(Znodes):
    """Direct access to the znodes of real servers, through one connection to each server.

    The constructor deletes the znodes of earlier tests.
    """

    def __init__(self, ensemble: ProcessEnsemble) -> None:
        self._ensemble = ensemble
        self._probes = [self._probe(each) for each in ensemble.ids]
        self._hand = self._probes[0]
        self._owners = {}
        self._is_ahead = True
        """Whether this object has made a write that some server may not have applied yet."""
        self._clear()

    def _clear(self) -> None:
        """Undo what earlier tests have written, whatever ACLs they have set."""
        with self._new_session() as root:
            root.authenticate("digest", SUPER)
            root.call(frames.SET_ACL, frames.text("/") + OPEN + frames.int32(-1))
            for name in self.names("/"):
                remove_tree(root, f"/{name}")
            for name in self.names(QUOTAS):
                remove_tree(root, f"{QUOTAS}/{name}")

    def _probe(self, server: int) -> Probe:
        address = self._ensemble.address(server)
        try:
            return PatientProbe(address, self.spur)
        except ClosedError:  # the server is looking for its leader
            self._ensemble.wait_until_serving(self._ensemble.ids)
            return PatientProbe(address, self.spur)

    def __setattr__(self, name: str, value: Any) -> None:
        if not name.startswith("_"):
            only_the_fake(f"a tree whose {name} can be set")
        super().__setattr__(name, value)

    def __getattr__(self, name: str) -> NoReturn:
        only_the_fake(f"a tree with {name}")

    def close(self) -> None:
        for probe in (*self._probes, *self._owners.values()):
            with probe:
                pass

    def level(self, *, is_needed: bool = True) -> None:
        """Sync each server, so that all have applied every write that any has acknowledged.

        With `is_needed=False`, do so only if this object has written since the last sync.
        """
        if not (is_needed or self._is_ahead):
            return
        self._is_ahead = False
        asked = [(each, each.send(frames.SYNC, frames.text("/"))) for each in self._probes]
        for probe, xid in asked:
            probe.reply_to(xid)

    def spur(self) -> None:
        """Make a write that changes no znode, by opening and closing a session."""
        for server in self._ensemble.ids:
            with suppress(ClosedError, OSError), Probe(self._ensemble.address(server)):
                return

    @property
    def zxid(self) -> int:
        self.level()
        return max(probe.last_zxid for probe in self._probes)

    def _new_session(self) -> Probe:
        return self._probe(self._ensemble.ids[0])

    def put(self, path: str, data: bytes | None, owner: int = 0) -> None:
        super().put(path, data, owner)
        self._is_ahead = True

    def delete(self, path: str) -> None:
        super().delete(path)
        self._is_ahead = True

    def end(self, owner: int) -> None:
        super().end(owner)
        self.level()

    def end_session(self, session: ResumableSession) -> None:
        with Probe(self._ensemble.address(1), session=session):
            pass
        self.level()
