"""Handlers for /v1/data: reads of a znode, its children or its subtree, and writes."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from hashlib import blake2b
from typing import ClassVar, Final

from starlette.responses import Response

from coord.base.wire.multi import MultiOperation
from coord.base.wire.numbers import AS_WRITTEN, CreateFlag, OpCode, WatcherType
from coord.base.wire.requests import CheckRequest, CreateRequest, DeleteRequest, SetDataRequest
from coord.client import (
    BadArguments,
    BadVersion,
    Client,
    Event,
    NoAuth,
    NodeExists,
    NoNode,
    Stat,
    Unimplemented,
    Znode,
)
from coord.client._base.errors import MultiFailed
from coord.client._base.znodes import is_mark, parent_of, stat_of
from coord.client._settings.releases import FILES, release_of
from coord.client._znodes.transactions import commit
from coord.programs.gateway.client_internals import Calls, calls_of, events_with_gaps, full_path
from coord.programs.gateway.copies import SubtreeCache
from coord.programs.gateway.limits import Limits
from coord.programs.gateway.locks import before_write, guard_of
from coord.programs.gateway.logins import Login
from coord.programs.gateway.parameters import MISSING, Call
from coord.programs.gateway.problems import Problem, respond, shown
from coord.programs.gateway.topics import Source, Topics, View, changed, missing

ZNODE_BYTES: Final = 1 << 10
"""The estimated memory overhead of one cached znode, in addition to its path and data."""
CACHE_BYTES: Final = 32 << 10
"""The estimated fixed memory overhead of one cached subtree, including its watch."""


def tag_of(stat: Stat | None) -> str:
    """Return the ETag of a znode's data.

    It includes the mtime, because another ensemble may use the same zxid for different data.
    """
    return MISSING if stat is None else f'"{stat.mzxid:x}-{stat.mtime_ms:x}"'


def _digest(body: bytes | memoryview) -> str:
    return f'"{blake2b(body, digest_size=12).hexdigest()}"'


def _view_of(content: object) -> View:
    response = respond(200, content)
    tag = response.headers["etag"] = _digest(response.body)
    return View(tag, response)


class Value(Source):
    """The bytes of a znode."""

    async def read(self, zk: Client) -> View:
        """Sync, then read the znode's data and compute its ETag."""
        data, stat = await zk.get(self.path, sync=True)
        # Znodes below /zookeeper can change while their Stat stays the same, so their ETag is a
        # hash of the data.
        is_own = full_path(zk, self.path).startswith("/zookeeper/")
        tag = _digest(data) if is_own else tag_of(stat)
        return View(tag, respond(200, data, {"etag": tag}))


class Children(Source):
    """The names of a znode's children."""

    watches: ClassVar[WatcherType] = WatcherType.CHILDREN

    async def read(self, zk: Client) -> View:
        """List the children, after checking that there are not too many."""
        stat = await zk.exists(self.path, sync=True)
        if stat is not None and stat.num_children > (most := 10 * self.limits.tree_znodes):
            raise Problem("too-large", f"{self.path} has over {most} children: use `coord ls`")
        names = await zk.get_children(self.path)
        return _view_of({"children": sorted(name for name in names if not is_mark(name))})


class Subtree(Source):
    """Reads a consistent snapshot of a subtree. With a valid cache, it fetches only changes."""

    is_tree: ClassVar = True

    def __init__(self, path: str, limits: Limits) -> None:
        super().__init__(path, limits)
        self._cache: SubtreeCache | None = None
        self._views: dict[int, View] = {}
        """The last rendered response, keyed by the version of the cache that it was built from."""

    async def read(self, zk: Client) -> View:
        """Sync and check the subtree's size. Then update the cache, or refill it if invalid."""
        count = 1 + await zk.get_all_children_number(self.path, sync=True)
        self._refuse_above(count, 0)
        cache = self._cache
        if cache is None or not await cache.update():
            self.drop_cache()
            cache = self._cache = SubtreeCache(zk, self.path, partial(self._refuse_above, 0))
            await cache.fill()
        if (view := self._views.get(cache.mirror.published)) is None:
            view = self._rendered(cache)
            self._views = {cache.mirror.published: view}
            content = _size_of(cache.mirror.nodes.znodes) + len(view.response.body)
            self.cache_bytes = CACHE_BYTES + count * ZNODE_BYTES + content
        if not cache.is_reusable:
            self.drop_cache()
        return view

    def drop_cache(self) -> None:
        """Discard the cached subtree and remove its watch."""
        if (cache := self._cache) is not None:
            cache.leave()
        self._cache = None
        self._views = {}
        self.cache_bytes = 0

    async def watch(self, zk: Client, changed: Callable[[], object]) -> None:
        """Call `changed` for each event in the subtree, except on coord's bookkeeping znodes."""
        root = self.path.rstrip("/")
        async with events_with_gaps(zk, self.path) as events:
            async for event in events:
                if not (isinstance(event, Event) and FILES.hides(event.path.removeprefix(root))):
                    changed()

    def _rendered(self, cache: SubtreeCache) -> View:
        tree, unreadable = cache.visible()
        if not tree:
            raise NoNode(self.path)
        self._refuse_above(len(tree), _size_of(tree))
        znodes = {path: {**shown(data), "etag": tag_of(at)} for path, (data, at) in tree.items()}
        release = release_of(tree, unreadable=unreadable).digest
        return _view_of({"release": release, "znodes": znodes, "unreadable": unreadable})

    def _refuse_above(self, znodes: int, size: int) -> None:
        if znodes > self.limits.tree_znodes or size > self.limits.tree_bytes:
            raise Problem(
                "too-large",
                f"the subtree {self.path} has over {self.limits.tree_znodes} znodes or"
                f" {self.limits.tree_bytes} bytes: read it in parts, or use `coord config fetch`",
            )


def _size_of(znodes: dict[str, Znode]) -> int:
    return sum(len(path) + len(each.data) for path, each in znodes.items())


async def get(call: Call, login: Login, topics: Topics) -> Response:
    """Read a znode, or wait until it changes."""
    form = Subtree if call.tree else Children if call.children else Value
    return await topics.get(login, form, call)


async def put(call: Call, login: Login, _topics: Topics) -> Response:
    """Set a znode to the body, or create it and its parents."""
    stat = await login.run(_write, call, call.body)
    assert stat is not None
    return respond(204 if stat.version else 201, None, {"etag": tag_of(stat)})


async def delete(call: Call, login: Login, _topics: Topics) -> Response:
    """Delete a znode that has no children."""
    await login.run(_write, call, None)
    return respond(204)


async def _write(zk: Client, call: Call, data: bytes | None) -> Stat | None:
    """Write a znode, or delete it if `data` is None.

    If a concurrent write interferes, evaluate the request's preconditions again and retry.
    """
    is_conditional = call.if_match is not None or call.if_none_match is not None
    if not (is_conditional or call.lock or call.holder or call.token):
        await before_write(zk, call)
        if data is not None:
            return await zk.put(call.path, data)
        with suppress(NoNode):
            await zk.delete(call.path)
            return None
        raise missing(call.path)
    while True:
        call.may_have_written = False
        checks = [*(await guard_of(zk, call))]
        stat = await zk.exists(call.path, sync=True)
        if not call.passes_if_match(tag := tag_of(stat)) or call.has_etag(tag):
            raise changed(tag, call)
        if stat is None and data is None:
            raise missing(call.path)
        full = full_path(zk, call.path)
        if stat is not None and is_conditional:
            # Check the mzxid. A version check could also pass for a znode that was deleted and
            # re-created since the read.
            written = CheckRequest(f"{full}{AS_WRITTEN}{stat.mzxid}", -1)
            checks.append(MultiOperation(OpCode.CHECK, written))
        writes = await _writes(calls_of(zk), full, data, exists=stat is not None)
        call.may_have_written = True
        try:
            replies = await commit(calls_of(zk), *checks, *writes)
        except MultiFailed as failed:
            if isinstance(failed.error, BadArguments) and failed.index < len(checks):
                raise Unimplemented from None
            failed.raise_unless(NoNode, NodeExists, BadVersion)
        else:
            return None if data is None else stat_of(replies[-1].stat)


async def _writes(
    calls: Calls, path: str, data: bytes | None, *, exists: bool
) -> list[MultiOperation]:
    """Return the operations of a multi that sets, creates or deletes a znode.

    Missing ancestors are created in the same multi, so a rejected write leaves none behind.
    """
    if data is None:
        return [MultiOperation(OpCode.DELETE, DeleteRequest(path, -1))]
    if exists:
        return [MultiOperation(OpCode.SET_DATA, SetDataRequest(path, data, -1))]
    new = {path: data}
    with suppress(NoAuth):  # NoAuth means that this ancestor exists, so the search can stop
        while await calls.exists(path := parent_of(path)) is None:
            new[path] = b""
    acl = calls.default_acl
    flag = CreateFlag.PERSISTENT
    requests = [CreateRequest(each, new[each], acl, flag) for each in reversed(new)]
    return [MultiOperation(OpCode.CREATE2, each) for each in requests]
