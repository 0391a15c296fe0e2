"""Shares reads and watches. A *topic* is what one login sees at one path in one form.

1. One task reads a topic, always behind a sync. So its views never go back in time.
2. A request gets a view whose read began after the request came. Requests that come during a read
   share the next one.
3. While requests wait, one watch starts a read after each change. All get the same response.
4. A request may begin to wait without a read if it knows the latest tag of a watched topic. A 304
   still follows rule 2, because a watch does not tell of a changed ACL.
5. A source may keep a copy between reads, but only while callers follow the topic, and only within
   the login's share of the memory for copies. Without a copy it reads everything each time.
"""

import asyncio
from collections.abc import Callable
from contextlib import ExitStack, suppress
from math import ceil
from typing import ClassVar, Final, NamedTuple

from starlette.responses import Response

from coord.client import Client, NoNode, WatcherType
from coord.gateway.client_internals import calls_of, full_path
from coord.gateway.limits import Limits, Shares
from coord.gateway.logins import Login
from coord.gateway.parameters import MISSING, Call
from coord.gateway.problems import Problem, respond

LINGER_S: Final = 2.0
"""A watch outlives its last request by this long, since most callers ask again at once."""
LONG_WAIT_S: Final = 5.0
"""Such waits for a subtree end on a full second, so that they share the read for their 304."""
_ENCODING_SUFFIXES: Final = ('-gzip"', '-br"', '-zstd"', '-deflate"')
"""Some proxies append one of these to the ETag of a compressed response."""


class View(NamedTuple):
    """A topic at one moment."""

    tag: str
    response: Response


class Source:
    """Reads one form of a path. Its async methods run in the Trio thread."""

    watches: ClassVar[WatcherType] = WatcherType.DATA
    is_tree: ClassVar = False

    def __init__(self, path: str, limits: Limits) -> None:
        self.path = path
        self.limits = limits
        self.copy_bytes = 0
        """The memory that it keeps for the next read."""

    def drop_copy(self) -> None:
        """Free that memory. The topic calls this between reads."""

    async def read(self, zk: Client) -> View:
        """Return a view with every write that has ended before this call."""
        raise NotImplementedError

    async def watch(self, zk: Client, changed: Callable[[], object]) -> None:
        """Call `changed` once the watch is set, and whenever the view may have changed."""
        # One-time watches: a client cannot have a persistent one beside that of a subtree.
        calls, path = calls_of(zk), full_path(zk, self.path)
        waiter = calls.watches.wait_for(path, self.watches)
        try:
            while True:
                waiter.lower_flag()
                if await calls.exists(path, watch=True) and self.watches == WatcherType.CHILDREN:
                    with suppress(NoNode):  # then the first watch has fired
                        await calls.children(path, watch=True)
                changed()
                await waiter.wait()
        finally:
            calls.watches.leave(waiter)


class Topic:
    """The requests for one source."""

    def __init__(self, login: Login, source: Source, copies: Shares) -> None:
        self._login, self._source = login, source
        self._copies = copies
        self._copy_share = ExitStack()
        self._is_followed = False
        """Whether a caller has sent `wait` or If-None-Match, and so is likely to ask again."""
        self._loop = asyncio.get_running_loop()
        self._asking: list[asyncio.Future[View | Exception]] = []
        """Those that take the next view that is begun."""
        self._waiting: dict[asyncio.Future[View | Exception], Call] = {}
        """Those that take any view which they do not know."""
        self._due = asyncio.Event()
        self._watch: asyncio.Task[None] | None = None
        self._linger: asyncio.TimerHandle | None = None
        self._tag = ""
        """That of the latest view; "" if a change may have gone unread."""
        self._users = 0

    async def view(self, call: Call | None) -> View:
        """Return a fresh view. A call waits up to its `wait` for one that it does not know."""
        self._users += 1
        if call is not None and (call.wait or call.if_none_match):
            self._is_followed = True
        if self._linger is not None:
            self._linger.cancel()
            self._linger = None
        try:
            if call is None or not call.wait:
                return await self._fresh()
            until = self._loop.time() + call.wait
            if self._source.is_tree and call.wait >= LONG_WAIT_S:
                until = ceil(until)
            while not (self._tag and call.knows(self._tag)):
                if not call.knows((view := await self._fresh()).tag):
                    return view
                del view  # a request that waits must keep no body
            return await self._other(call, until)
        finally:
            self._users -= 1
            if not self._users:
                self._begin_lingering()

    def _begin_lingering(self) -> None:
        if self._source.copy_bytes:
            self._linger = self._loop.call_later(self._source.limits.copy_s, self._end_lingering)
        elif self._watch:
            self._linger = self._loop.call_later(LINGER_S, self._end_lingering)
        else:
            self._end_lingering()

    def _end_lingering(self) -> None:
        self._linger = None
        self._due.set()

    def _ask(self, future: asyncio.Future[View | Exception]) -> None:
        self._asking.append(future)
        self._due.set()

    async def _fresh(self) -> View:
        self._ask(future := self._loop.create_future())
        return _unwrapped(await future)

    async def _other(self, call: Call, until: float) -> View:
        self._watch = self._watch or asyncio.create_task(self._keep_watch())
        self._waiting[future := self._loop.create_future()] = call
        timer = self._loop.call_at(until, self._ask, future)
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
        except Exception as error:  # noqa: BLE001  (the requests raise it)
            self._watch = None
            self._due.set()
            self._publish(error, [])

    async def serve(self, forget: Callable[[], object]) -> None:
        """Read whenever that is due, until nobody asks any more."""
        try:
            while self._users or (self._linger and (self._tag or self._source.copy_bytes)):
                await self._due.wait()
                self._due.clear()
                if self._users:
                    asking, self._asking = self._asking, []
                    self._publish(await self._read(), asking)
                    del asking  # its futures keep the body
                    await asyncio.sleep(0)  # lets those requests leave, or begin to wait
                else:
                    self._tag = ""
        finally:
            forget()
            self._drop_copy()
            if (watch := self._watch) is not None:
                watch.cancel()
                await asyncio.wait([watch])

    async def _read(self) -> View | Exception:
        turn = self._login.reading_trees if self._source.is_tree else self._login.reading
        try:
            async with turn, asyncio.timeout(self._source.limits.work_s):
                if not self._users:  # all have given up before its turn
                    return TimeoutError()
                view = await self._login.run(self._source.read)
        except NoNode:
            self._drop_copy()
            return View(MISSING, missing(self._source.path).response)
        except Exception as error:  # noqa: BLE001  (the requests raise it)
            self._drop_copy()
            return error
        if self._source.copy_bytes and self._is_followed:
            self._keep_copy()
        else:
            self._drop_copy()
        return view

    def _keep_copy(self) -> None:
        """Charge the copy to the login, or drop it if the login's share is used up."""
        self._copy_share.close()
        try:
            self._copy_share.enter_context(self._copies.taken(self._login, self._source.copy_bytes))
        except Problem:
            self._drop_copy()

    def _drop_copy(self) -> None:
        self._source.drop_copy()
        self._copy_share.close()

    def _publish(
        self, news: View | Exception, asking: list[asyncio.Future[View | Exception]]
    ) -> None:
        self._tag = tag = news.tag if isinstance(news, View) else ""
        woken = [each for each, call in self._waiting.items() if not (tag and call.knows(tag))]
        for future in asking + woken:
            if not future.done():
                future.set_result(news)


def _unwrapped(news: View | Exception) -> View:
    if isinstance(news, Exception):
        raise news.with_traceback(None)
    return news


class Topics:
    """The topics that are in use."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._copies = Shares(limits.copies_bytes, "copies of subtrees")
        self._open: dict[tuple[Login, type[Source], str], Topic] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    def of(self, login: Login, form: type[Source], path: str) -> Topic:
        """Return a topic, which must be used at once."""
        key = login, form, path
        if (topic := self._open.get(key)) is None:
            topic = self._open[key] = Topic(login, form(path, self._limits), self._copies)
            self._tasks.add(task := asyncio.create_task(topic.serve(lambda: self._open.pop(key))))
            task.add_done_callback(self._tasks.discard)
        return topic

    async def get(self, login: Login, form: type[Source], call: Call) -> Response:
        """Answer a GET."""
        tag, response = await self.of(login, form, call.path).view(call)
        if not call.expects(tag):
            raise changed(tag, call)
        return respond(304, None, {"etag": tag}) if call.knows(tag) else response

    async def close(self) -> None:
        """End all reads and watches."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)


def changed(tag: str, call: Call) -> Problem:
    """Return the problem for a precondition that has failed."""
    unmatched = [] if call.expects(tag) else call.if_match or []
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
    """Return the problem for a znode that does not exist."""
    text = f"{path} does not exist: create it with PUT, or wait for it with this ETag"
    return Problem("not-found", text, {"etag": MISSING})
