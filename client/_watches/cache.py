"""A local copy of a subtree, which answers reads without a request."""

from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from datetime import timedelta
from inspect import isawaitable

import trio

from coord.base.jute import EncodeError
from coord.base.wire.errors import ZooKeeperError
from coord.client._base.diagnosis.scopes import resting_on, scope
from coord.client._base.diagnosis.self_deadlock import is_for_a_thread
from coord.client._base.errors import ClientClosed
from coord.client._base.runtime.spawning import spawn
from coord.client._base.znodes import Tree, Znode
from coord.client._process.interception import notice_call
from coord.client._requests.calls import Calls, Retries
from coord.client._requests.waiting import seconds_to_wait, time_limit
from coord.client._watches.feed import Feed
from coord.client._watches.watches import Iteration


class Cache(Mapping[str, Znode]):
    """The latest state of a subtree: a mapping from paths below its root, which is "/".

        async with zk.cache("/services/web") as cache:
            await cache.sync()
            for name in cache.children():
                print(name, cache[f"/{name}"].data)
            print(cache.zxid, cache.stale_since)

    Each state shows one moment: all changes up to `zxid`, and none after it. While the cache reads
    everything again after a lost connection, it keeps the old state; `stale_since` tells its age.

    In Trio and asyncio the state changes only while you await. A thread keeps the state of a
    listing, such as `children()`, until it lists again or waits in this library, for 0.5 s at most.
    For longer work use `snapshot`.

    A znode may be missing from a state if it was created a moment ago, by a transaction that only
    creates or with a sequential name, and changed again before this client could read it. That
    happens only beside a steady stream of such znodes, as below a busy lock. Other changes that
    are too fast to read hold up the state: `stale_since` and the log say so.

    It is empty while the root is missing. It omits znodes that this client may not read, and
    "/zookeeper". No event tells that an ACL has opened or closed a znode. The cache finds that out
    by checking eight znodes every 5 s, in turn.

    The names of one znode's children may take up to 64 MiB; beyond that coord answers
    MarshallingError, which ends the cache. After its block the cache keeps its last state, and
    waiting for another state raises ClientClosed.
    """

    def __init__(self, calls: Calls, path: str) -> None:
        self._calls = calls
        self._feed = Feed(calls, path)
        self._news = trio.Event()
        self._has_ended = False
        self.failure: Exception | None = None
        """Why updates have stopped. With threads it is None again once they go on."""
        self._retries = Retries(calls.loop, f"the cache of {calls.user_path(path)}")

    def __getitem__(self, path: str) -> Znode:
        """Return a znode; raise KeyError when there is none."""
        return self._feed.mirror.nodes.znodes[path]

    def __iter__(self) -> Iterator[str]:
        """Iterate over the paths as they are now, sorted: a parent comes before its children."""
        return iter(sorted(self._feed.mirror.nodes.znodes))

    def __len__(self) -> int:
        return len(self._feed.mirror.nodes.znodes)

    def children(self, path: str = "/") -> list[str]:
        """Return the sorted names of the children of `path`; [] if that znode is missing."""
        return sorted(self._feed.mirror.nodes.names.get(path, ()))

    @property
    def zxid(self) -> int:
        """The state has all changes up to this zxid. Changes outside the subtree raise it too."""
        return self._feed.zxid

    @property
    def stale_since(self) -> float | None:
        """Since when changes may be missing, by time.monotonic(); None while it is up to date.

        Up to date means that it has every change that the server has reported. The server may lag
        behind its leader: see `sync`. A Trio program compares it with Trio's clock.
        """
        return self._calls.loop.unless_moved(self._feed.stale_since)

    def snapshot(self) -> Tree:
        """Return the current state as an immutable tree, for several consistent reads.

            with cache.snapshot() as tree:
                assert set(tree.children("/primary")) <= set(tree.children("/members"))

        Taking it copies nothing. While you keep it, it keeps the old data of each changed znode.
        """
        return self._feed.mirror.tree()

    def states(self) -> CacheStates:
        """Iterate over the states: the current one at once, then the latest after each change.

            async for tree in cache.states():
                print(tree.children("/members"))

        A slow consumer skips states.
        """
        return CacheStates(self)

    async def wait_until(
        self, predicate: Callable[[Tree], object], *, timeout: float | timedelta | None = None
    ) -> Tree:
        """Wait until a state satisfies a predicate; return that state.

            tree = await cache.wait_until(lambda tree: len(tree.children("/members")) >= 3)

        The predicate gets the current state, then the latest after each change, so it can miss a
        brief state. Its errors are raised here. See `Client.lock` for `timeout` and TimedOut.
        """
        with time_limit(seconds := seconds_to_wait(timeout)):
            while True:
                self._raise_refusal()
                seen = self.published
                tree = self.snapshot()
                verdict = predicate(tree)
                if isawaitable(verdict):  # a predicate of a blocking or asyncio program
                    verdict = await verdict
                if verdict:
                    await trio.lowlevel.checkpoint()
                    return tree
                if seconds <= 0:
                    path = self._calls.user_path(self._feed.path)
                    raise trio.WouldBlock(
                        f"the subtree {path} does not satisfy the predicate now: pass a longer"
                        " timeout to wait for it"
                    )
                del tree  # or it would keep the old data of the next change
                await self.wait_beyond(seen)

    async def sync(self) -> None:
        """Wait until the state has every write that any client completed before this call."""
        notice_call(self._calls.loop)
        await self._calls.sync()
        target = self._calls.loop.zxid
        # Wait for a full read too: an older state may have the zxids of a replaced ensemble.
        while not self._feed.mirror.is_visited or self.zxid < target:
            await self._next_update()

    @property
    def published(self) -> int:
        """The number of the current state: it counts the states that differ from the one before."""
        return self._feed.mirror.published

    async def wait_beyond(self, seen: int) -> None:
        """Wait for a state later than number `seen`, an earlier value of `published`.

        async with zk.cache("/services/web") as cache:
            seen = cache.published
            await cache.wait_beyond(seen)
        """
        self._raise_refusal()
        while self.published <= seen:
            await self._next_update()

    def _raise_refusal(self) -> None:
        """Fail a wait during a refusal, even if the old state would satisfy it."""
        if self.failure is not None and not self._has_ended:
            raise self.failure.with_traceback(None)

    async def _next_update(self) -> None:
        if self.failure is not None:
            raise self.failure.with_traceback(None)
        if self._has_ended:
            raise ClientClosed(
                "this cache gets no more updates, because its `with` block has ended: wait for"
                " changes inside the block"
            )
        with self._calls.waiting_for("a change of", self._feed.path):
            await self._news.wait()

    def _announce(self) -> None:
        self._news.set()
        self._news = trio.Event()

    def _end(self) -> None:
        """Fail all waits for another state."""
        self._has_ended = True
        self._news.set()

    async def _follow(self, scope: trio.CancelScope, body: trio.CancelScope) -> None:
        """Keep the state up to date until cancelled."""
        try:
            with scope:
                while True:
                    await self._retries.run(self._feed.work, self, self._announce)
                    if self._feed.mirror.is_visited:
                        self.failure = None
                    self._announce()
        except (ClientClosed, EncodeError, ZooKeeperError) as error:
            self.failure = error
        finally:
            if not scope.cancel_called:
                self.failure = self.failure or self._calls.loop.closed()
                body.cancel()
                self._end()
            self._feed.leave()


class CacheStates(Iteration[Tree]):
    """The states of a cache."""

    def __init__(self, cache: Cache) -> None:
        self._cache = cache
        self._seen = 0
        super().__init__(cache._calls, cache._feed.path)  # noqa: SLF001

    def _behind_since(self) -> float | None:
        return self._cache.stale_since

    async def _next(self) -> Tree:
        await self._cache.wait_beyond(self._seen)
        self._seen = self._cache.published
        return self._cache.snapshot()


@scope
async def open_cache(calls: Calls, path: str, nursery: trio.Nursery) -> AsyncIterator[Cache]:
    """Keep a cache while a block runs. The block begins once the subtree has been read."""
    calls.loop.check_use()  # after the close, `start_soon` would raise an obscure error
    cache = Cache(calls, path)
    body = trio.CancelScope()
    following = trio.CancelScope()
    spawn(nursery, cache._follow, following, body)  # noqa: SLF001
    try:
        with resting_on(lambda: cache.failure), body:
            await cache.wait_beyond(0)
            cache._retries.is_on = is_for_a_thread()  # noqa: SLF001
            yield cache
    finally:
        following.cancel()
        cache._end()  # noqa: SLF001
