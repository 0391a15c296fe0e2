"""/v1/data: a znode's bytes, its children or its subtree; and writes with conditions."""

from collections.abc import Callable
from contextlib import suppress
from hashlib import blake2b
from typing import ClassVar, Final

from starlette.responses import Response

from coord.client import (
    BadArguments,
    BadVersion,
    Client,
    Event,
    NoAuth,
    NodeExists,
    NoNode,
    Stat,
    Tree,
    Unimplemented,
)
from coord.client._mirror.feed import Feed
from coord.client._mirror.mirror import Sight, ZnodeRead, is_sequential
from coord.client._requests.calls import Calls
from coord.client.errors import MultiFailed
from coord.client.releases import is_report, release_of
from coord.client.transactions import commit
from coord.client.znodes import is_mark, parent_of, stat_of
from coord.gateway.locks import before_write, guard_of
from coord.gateway.logins import Login
from coord.gateway.parameters import MISSING, Call
from coord.gateway.problems import Problem, respond, shown
from coord.gateway.topics import Source, Topics, View, changed, missing
from coord.wire.connection import Reply
from coord.wire.multi import MultiOperation
from coord.wire.numbers import AS_WRITTEN, CreateFlag, OpCode, WatcherType
from coord.wire.requests import CheckRequest, CreateRequest, DeleteRequest, SetDataRequest

_SIGHT: Final = Sight(
    hides=lambda below: is_mark(below) or is_report(below),
    may_omit=lambda below, _is_alone: is_sequential(below),
    relists=True,
)


def tag_of(stat: Stat | None) -> str:
    """Return the ETag of a znode's data. The time tells apart the zxids of two ensembles."""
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
        """Read them."""
        data, stat = await zk.get(self.path, sync=True)
        is_own = zk._full(self.path).startswith("/zookeeper/")  # these change without their Stat
        tag = _digest(data) if is_own else tag_of(stat)
        return View(tag, respond(200, data, {"etag": tag}))


class Children(Source):
    """The names of a znode's children."""

    watches: ClassVar[WatcherType] = WatcherType.CHILDREN

    async def read(self, zk: Client) -> View:
        """Count them, then list them."""
        stat = await zk.exists(self.path, sync=True)
        if stat is not None and stat.num_children > (most := 10 * self.limits.tree_znodes):
            raise Problem("too-large", f"{self.path} has over {most} children: use `coord ls`")
        names = await zk.get_children(self.path)
        return _view_of({"children": sorted(name for name in names if not is_mark(name))})


class _MeteredFeed(Feed):
    received_bytes = 0

    def _find(self, read: ZnodeRead, reply: Reply) -> None:
        self.received_bytes += len(reply.body)
        super()._find(read, reply)


class Subtree(Source):
    """A subtree at one moment. It keeps no copy, because no event tells of a changed ACL."""

    is_tree: ClassVar = True

    async def read(self, zk: Client) -> View:
        """Count the znodes, then read them."""
        self._refuse_above(1 + await zk.get_all_children_number(self.path, sync=True), 0)
        feed = _MeteredFeed(zk._calls, zk._full(self.path), _SIGHT)
        try:
            while not feed.mirror.is_visited:
                await feed.work()
                self._refuse_above(0, feed.received_bytes // 2)  # it may read a znode again
            return self._rendered(feed.mirror.tree(), sorted(feed.unreadable))
        finally:
            feed.leave()

    async def watch(self, zk: Client, changed: Callable[[], object]) -> None:
        """Watch all znodes that the view shows."""
        root = self.path.rstrip("/")
        async with zk.events(self.path, recursive=True) as events:
            async for event in events:
                if not (isinstance(event, Event) and _SIGHT.hides(event.path.removeprefix(root))):
                    changed()

    def _rendered(self, tree: Tree, unreadable: list[str]) -> View:
        if not tree:
            raise NoNode(self.path)
        size = sum(len(path) + len(each.data) for path, each in tree.items())
        self._refuse_above(len(tree), size)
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
    """Put, or without data delete. After a conflict, judge the conditions again."""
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
        if not call.expects(tag := tag_of(stat)) or call.knows(tag):
            raise changed(tag)
        if stat is None and data is None:
            raise missing(call.path)
        full = zk._full(call.path)
        if stat is not None and is_conditional:
            # A version would also fit a znode that was deleted and created again meanwhile.
            written = CheckRequest(f"{full}{AS_WRITTEN}{stat.mzxid}", -1)
            checks.append(MultiOperation(OpCode.CHECK, written))
        writes = await _writes(zk._calls, full, data, exists=stat is not None)
        call.may_have_written = True
        try:
            replies = await commit(zk._calls, *checks, *writes)
        except MultiFailed as failed:
            if isinstance(failed.error, BadArguments) and failed.place < len(checks):
                raise Unimplemented from None
            failed.raise_unless(NoNode, NodeExists, BadVersion)
        else:
            return None if data is None else stat_of(replies[-1].stat)


async def _writes(
    calls: Calls, path: str, data: bytes | None, *, exists: bool
) -> list[MultiOperation]:
    """Return the parts of a transaction. It has the parents too, so a refused one makes none."""
    if data is None:
        return [MultiOperation(OpCode.DELETE, DeleteRequest(path, -1))]
    if exists:
        return [MultiOperation(OpCode.SET_DATA, SetDataRequest(path, data, -1))]
    new = {path: data}
    with suppress(NoAuth):  # an ancestor with an ACL exists
        while await calls.exists(path := parent_of(path)) is None:
            new[path] = b""
    acl, flag = calls.default_acl, CreateFlag.PERSISTENT
    requests = [CreateRequest(each, new[each], acl, flag) for each in reversed(new)]
    return [MultiOperation(OpCode.CREATE2, each) for each in requests]
