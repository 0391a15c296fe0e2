"""Shares reads and watches between GET requests for the same resource.

A *topic* is a login, a path and a kind of read (data, children, subtree or lock). A *view* is the
result of one read: an ETag and a response.

1. One task reads each topic, and syncs before every read. So views never go back in time.
2. A request gets a view whose read began after the request arrived. Requests that arrive during a
   read share the next read.
3. Long polls share one watch. Each change triggers one read, whose response goes to all of them.
4. A long poll skips its initial read if it has the latest ETag of a watched topic. A 304 still
   needs a fresh read, because a watch does not report ACL changes.
5. A subtree stays cached between reads only while callers poll it, and only within the login's
   quota of cache memory. Without a cache, each read fetches the whole subtree.
"""

import asyncio
from collections.abc import Callable
from contextlib import ExitStack, suppress
from math import ceil
from typing import ClassVar, Final, NamedTuple

from starlette.responses import Response

from coord.client import Client, NoNode, WatcherType
from coord.programs.gateway.client_internals import calls_of, full_path
from coord.programs.gateway.limits import FairQuota, Limits
from coord.programs.gateway.logins import Login
from coord.programs.gateway.parameters import MISSING, Call
from coord.programs.gateway.problems import Problem, respond

LINGER_S: Final = 2.0
"""How long a watch is kept after its last request, since most callers poll again at once."""
LONG_WAIT_S: Final = 5.0
"""Long polls on a subtree that wait at least this long have their deadline rounded up to a whole
second. They then time out together, and share the read that precedes their 304."""
_ENCODING_SUFFIXES: Final = ('-gzip"', '-br"', '-zstd"', '-deflate"')
"""Some proxies append one of these to the ETag of a compressed response."""


class View(NamedTuple):
    """The result of one read: the ETag and the HTTP response."""

    tag: str
    response: Response


class Source:
    """Base class that reads and watches a resource: a znode, its children, a subtree or a lock.

    The async methods run in the client's Trio thread.
    """

    watches: ClassVar[WatcherType] = WatcherType.DATA
    is_tree: ClassVar = False

    def __init__(self, path: str, limits: Limits) -> None:
        self.path = path
        self.limits = limits
        self.cache_bytes = 0
        """The estimated size of the data that this source caches between reads."""

    def drop_cache(self) -> None:
        """Discard the cached data, if any. Never called during a read."""

    async def read(self, zk: Client) -> View:
        """Read the resource. The result includes every write that completed before this call."""
        raise NotImplementedError

    async def watch(self, zk: Client, changed: Callable[[], object]) -> None:
        """Call `changed` once the watch is set, and whenever the view may have changed."""
        # Use one-time watches. A persistent watch would conflict with a recursive watch that the
        # same client may have on this path.
        calls = calls_of(zk)
        path = full_path(zk, self.path)
        waiter = calls.watches.wait_for(path, self.watches)
        try:
            while True:
                waiter.lower_flag()
                if await calls.exists(path, watch=True) and self.watches == WatcherType.CHILDREN:
                    # If the znode was just deleted, the `exists` watch has fired.
                    with suppress(NoNode):
                        await calls.children(path, watch=True)
                changed()
                await waiter.wait()
        finally:
            calls.watches.leave(waiter)


class Topic:
    """Serves all of a login's requests for one resource with shared reads and one watch."""

    def __init__(self, login: Login, source: Source, copies: FairQuota) -> None:
        self._login = login
        self._source = source
        self._cache_quota = copies
        self._cache_charge = ExitStack()
        self._is_polled = False
        """Whether a caller has sent `wait` or If-None-Match, and so is likely to ask again."""
        self._loop = asyncio.get_running_loop()
        self._asking: list[asyncio.Future[View | Exception]] = []
        """The requests that wait for the result of the next read to start."""
        self._waiting: dict[asyncio.Future[View | Exception], Call] = {}
        """The long polls. Each waits for an ETag that is not in its If-None-Match."""
        self._due = asyncio.Event()
        self._watch: asyncio.Task[None] | None = None
        self._linger: asyncio.TimerHandle | None = None
        self._tag = ""
        """The ETag from the latest read; "" if the resource may have changed without a new read."""
        self._users = 0

    async def view(self, call: Call | None) -> View:
        """Return an up-to-date ETag and response.

        If the request's If-None-Match has that ETag, first wait up to `call.wait` seconds for a
        change.
        """
        self._users += 1
        if call is not None and (call.wait or call.if_none_match):
            self._is_polled = True
        if self._linger is not None:
            self._linger.cancel()
            self._linger = None
        try:
            if call is None or not call.wait:
                return await self._fresh()
            until = self._loop.time() + call.wait
            if self._source.is_tree and call.wait >= LONG_WAIT_S:
                until = ceil(until)
            while not (self._tag and call.has_etag(self._tag)):
                if not call.has_etag((view := await self._fresh()).tag):
                    return view
                del view  # do not keep the response body in memory during the long poll
            return await self._wait_for_change(call, until)
        finally:
            self._users -= 1
            if not self._users:
                self._begin_lingering()

    def _begin_lingering(self) -> None:
        if self._source.cache_bytes:
            self._linger = self._loop.call_later(self._source.limits.cache_s, self._end_lingering)
        elif self._watch:
            self._linger = self._loop.call_later(LINGER_S, self._end_lingering)
        else:
            self._end_lingering()

    def _end_lingering(self) -> None:
        self._linger = None
        self._due.set()

    def _request_read(self, future: asyncio.Future[View | Exception]) -> None:
        self._asking.append(future)
        self._due.set()

    async def _fresh(self) -> View:
        self._request_read(future := self._loop.create_future())
        return _unwrapped(await future)

    async def _wait_for_change(self, call: Call, until: float) -> View:
        self._watch = self._watch or asyncio.create_task(self._keep_watch())
        self._waiting[future := self._loop.create_future()] = call
        timer = self._loop.call_at(until, self._request_read, future)
        try:
            return _unwrapped(await future)
        finally:
            timer.cancel()
            del self._waiting[future]

    async def _keep_watch(self) -> None:
        def changed() -> None:
            self._loop.call_soon_threadsafe(self._due.set)

        try:
            await self._login.run(self._source.watch, changed)
        except Exception as error:  # noqa: BLE001  (re-raised in the waiting requests)
            self._watch = None
            self._due.set()
            self._publish(error, [])

    async def serve(self, forget: Callable[[], object]) -> None:
        """Read whenever a request or the watch asks for it. Once unused, call `forget` and end."""
        try:
            while self._users or (self._linger and (self._tag or self._source.cache_bytes)):
                await self._due.wait()
                self._due.clear()
                if self._users:
                    asking = self._asking
                    self._asking = []
                    self._publish(await self._read(), asking)
                    del asking  # these futures would keep the response body in memory
                    # Let the woken requests finish or start their long polls.
                    await asyncio.sleep(0)
                else:
                    self._tag = ""
        finally:
            forget()
            self._drop_cache()
            if (watch := self._watch) is not None:
                watch.cancel()
                await asyncio.wait([watch])

    async def _read(self) -> View | Exception:
        turn = self._login.reading_trees if self._source.is_tree else self._login.reading
        try:
            async with turn, asyncio.timeout(self._source.limits.work_s):
                if not self._users:  # all requests ended while this read waited for the semaphore
                    return TimeoutError()
                view = await self._login.run(self._source.read)
        except NoNode:
            self._drop_cache()
            return View(MISSING, missing(self._source.path).response)
        except Exception as error:  # noqa: BLE001  (re-raised in the waiting requests)
            self._drop_cache()
            return error
        if self._source.cache_bytes and self._is_polled:
            self._charge_cache()
        else:
            self._drop_cache()
        return view

    def _charge_cache(self) -> None:
        """Charge the cached subtree to the login's memory quota, or evict it if it does not fit."""
        self._cache_charge.close()
        try:
            self._cache_charge.enter_context(
                self._cache_quota.taken(self._login, self._source.cache_bytes)
            )
        except Problem:
            self._drop_cache()

    def _drop_cache(self) -> None:
        self._source.drop_cache()
        self._cache_charge.close()

    def _publish(
        self, result: View | Exception, asking: list[asyncio.Future[View | Exception]]
    ) -> None:
        self._tag = tag = result.tag if isinstance(result, View) else ""
        woken = [each for each, call in self._waiting.items() if not (tag and call.has_etag(tag))]
        for future in asking + woken:
            if not future.done():
                future.set_result(result)


def _unwrapped(result: View | Exception) -> View:
    if isinstance(result, Exception):
        raise result.with_traceback(None)
    return result


class Topics:
    """The registry of active `Topic` objects, by login, kind of read and path."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._cache_quota = FairQuota(limits.cache_bytes, "copies of subtrees")
        self._open: dict[tuple[Login, type[Source], str], Topic] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    def of(self, login: Login, form: type[Source], path: str) -> Topic:
        """Get or create a topic. Use it before the next `await`: an unused topic removes itself."""
        key = login, form, path
        if (topic := self._open.get(key)) is None:
            topic = self._open[key] = Topic(login, form(path, self._limits), self._cache_quota)
            self._tasks.add(task := asyncio.create_task(topic.serve(lambda: self._open.pop(key))))
            task.add_done_callback(self._tasks.discard)
        return topic

    async def get(self, login: Login, form: type[Source], call: Call) -> Response:
        """Answer a GET."""
        tag, response = await self.of(login, form, call.path).view(call)
        if not call.passes_if_match(tag):
            raise changed(tag, call)
        return respond(304, None, {"etag": tag}) if call.has_etag(tag) else response

    async def close(self) -> None:
        """End all reads and watches."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)


def changed(tag: str, call: Call) -> Problem:
    """Return the HTTP error for a failed If-Match or If-None-Match."""
    unmatched = [] if call.passes_if_match(tag) else call.if_match or []
    if unmatched and tag.startswith("W/"):
        text = "a lock's ETag is always weak, and If-Match accepts no weak ETag: use If-None-Match"
    elif any(each.startswith("W/") for each in unmatched):
        text = (
            "If-Match has a weak ETag (W/), which never matches. A proxy weakens the ETag when it"
            " compresses a response: turn off its compression, or read again with"
            " `Accept-Encoding: identity`"
        )
    elif any(each.endswith(_ENCODING_SUFFIXES) for each in unmatched):
        text = (
            "If-Match has an ETag to which a proxy has added the name of its compression, so it"
            " never matches: turn off that compression, or read again with"
            " `Accept-Encoding: identity`"
        )
    else:
        text = f"the present ETag, {tag}, fails If-Match or If-None-Match: read again, then retry"
    return Problem("changed", text, {"etag": tag})


def missing(path: str) -> Problem:
    """Return the 404 error for a znode that does not exist."""
    text = f"{path} does not exist: create it with PUT, or wait for it with this ETag"
    return Problem("not-found", text, {"etag": MISSING})
