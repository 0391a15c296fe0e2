"""Keeps a znode with a time to live, which outlives its client by that many seconds at most.

An ephemeral znode ends with its session. This znode ends when it is not renewed in time, whatever
happens to sessions.

1. The client renews it three times per time to live, by writing its data again. It sends one write
   at a time, so the latest data win.
2. If the znode is missing, as after a long outage, the client creates it again.
3. At the end of the block the client deletes it, unless somebody else has written it since.

Limits: the servers must permit znodes with a time to live. A znode with children does not expire. A
znode that existed before keeps its own time to live.
"""

from collections.abc import AsyncIterator
from functools import partial

import trio

from coord.client._base.diagnosis.scopes import resting_on, scope
from coord.client._base.diagnosis.self_deadlock import is_for_a_thread
from coord.client._base.errors import BLOCK_ENDED, LockLost
from coord.client._base.runtime.spawning import spawn
from coord.client._base.znodes import Znode
from coord.client._locks.queue.janitor import Janitor
from coord.client._locks.queue.own_znodes import Existence, OwnZnode, SharedName
from coord.client._process.interception import notice_call
from coord.client._requests.calls import Calls, Retries, once_permitted
from coord.client._requests.puts import put

KEPT_SECONDS = 30.0


class KeptZnode(SharedName):
    """The kept znode, whose `token` is the zxid of this client's last answered write."""

    data = b""
    is_in_doubt = False
    """Whether a later write was sent and not answered."""

    def is_ours(self, znode: Znode) -> bool:
        """Whether the znode's latest write is this client's."""
        return znode.stat.mzxid == self.token or (self.is_in_doubt and znode.data == self.data)

    def leftover(self) -> OwnZnode | None:
        """Part of `OwnZnode`. As time passes, equal data may well be those of a later keeper."""
        self.is_in_doubt = False
        return self if self.existence is Existence.CREATED else None


class Kept:
    """A znode that is kept while a block runs.

    async with zk.keep("/tasks/7/owner", b"host 7", 60) as kept:
        await kept.update(b"host 7, half done")
        print(kept.path, kept.seconds)
    """

    def __init__(self, calls: Calls, znode: KeptZnode, path: str, seconds: float) -> None:
        self.path: str = path
        """The znode."""
        self.seconds: float = seconds
        """Its time to live."""
        self.scope: trio.CancelScope = trio.CancelScope()
        """The body's cancel scope."""
        self.failure: Exception | None = None
        """Why the renewals have stopped. With threads it is None again once they go on."""
        self._retries = Retries(calls.loop, f"the kept znode {path}", is_for_a_thread())
        self._calls = calls
        self._znode = znode
        self._writing = trio.Lock()

    async def update(self, data: bytes) -> None:
        """Write other data; return when they are written.

        Waits while there is no connection. Later renewals write these data even if the call is
        cancelled. Raises LockLost when the block has ended.
        """
        if self._znode.is_unwanted:
            raise LockLost(self.path, self._znode.token, BLOCK_ENDED)
        notice_call(self._calls.loop)
        self._znode.data = data
        await self._write()

    async def _renew(self, renewing: trio.CancelScope) -> None:
        """Renew it until the block ends."""
        try:
            with renewing:
                while True:
                    await trio.sleep(self.seconds / 3)
                    await self._retries.run(self._write, self, lambda: None)
        except Exception as error:  # noqa: BLE001  (it comes out of the block)
            self.failure = error
        finally:
            if not renewing.cancel_called:
                self.failure = self.failure or self._calls.loop.closed()
                self.scope.cancel()

    async def _write(self) -> None:
        async with self._writing:
            znode = self._znode
            znode.is_in_doubt = True
            write = partial(put, self._calls, znode.path, znode.data, self._calls.default_acl)
            stat = await once_permitted(partial(write, idempotent=True, ttl=self.seconds))
            znode.note_created()
            znode.token = stat.mzxid
            znode.is_in_doubt = False
            if not self.scope.cancel_called:
                self.failure = None


@scope
async def keeping(
    calls: Calls, janitor: Janitor, nursery: trio.Nursery, full: str, data: bytes, seconds: float
) -> AsyncIterator[Kept]:
    """Keep a znode while the body runs."""
    parent, _, name = full.rpartition("/")
    znode = KeptZnode(await calls.loop.attached(), parent, name, full, is_owned=False)
    kept = Kept(calls, znode, calls.user_path(full), seconds)
    renewing = trio.CancelScope()
    try:
        await kept.update(data)
        spawn(nursery, kept._renew, renewing)  # noqa: SLF001
        with resting_on(lambda: kept.failure), kept.scope:
            yield kept
    finally:
        renewing.cancel()
        await janitor.remove(znode)  # if that fails, the znode expires
