"""Lists the children of many znodes in few requests, for walks through a subtree."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Final

from coord.base.parallel import results_of
from coord.base.wire.errors import BadArguments, NoAuth, NoNode, Unimplemented
from coord.base.wire.multi import MultiOperation, MultiRequest
from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import ErrorReply, GetChildrenRequest
from coord.client._base.errors import ReplyLost, refusal
from coord.client._requests.calls import Calls

PATHS_MAX: Final = 500
"""The most znodes that one multiRead lists."""
PATHS_MIN: Final = 10
"""Fewer znodes get a request each, because ZooKeeper before 3.6 disconnects at a multiRead."""
LETTERS_MAX: Final = 200_000
"""Paths of this length together fit into a request, even at four bytes for a letter."""

Listed = list[str] | NoAuth | NoNode
"""The names of a znode's children in any order, or the reason why there are none."""


def portions(paths: Iterable[str], most: int) -> Iterator[list[str]]:
    """Split paths, in their order, into lists of at most `most` that fit into one request each."""
    some: list[str] = []
    letters = 0
    for path in paths:
        if len(some) == most or (some and letters + len(path) > LETTERS_MAX):
            yield some
            some, letters = [], 0
        some.append(path)
        letters += len(path)
    if some:
        yield some


class Lister:
    """Lists the znodes of one walk."""

    def __init__(self, calls: Calls, full: Callable[[str], str] = str) -> None:
        """full: puts the chroot before a path, if the caller's paths lack it."""
        self._calls = calls
        self._full = full

    async def children_of(self, paths: Iterable[str]) -> dict[str, Listed]:
        """List znodes, and return the results in the order of the paths."""
        found: dict[str, Listed] = {}
        for some in portions(paths, PATHS_MAX):
            found |= await self._together(some) or await results_of(self._alone, some)
        return found

    async def _together(self, paths: list[str]) -> dict[str, Listed] | None:
        """List znodes in one request; return None if each needs a request of its own."""
        if len(paths) < PATHS_MIN or self._calls.loop.lacks_multi_read:
            return None
        asked = [GetChildrenRequest(self._full(path), watch=False) for path in paths]
        request = MultiRequest(tuple(MultiOperation(OpCode.GET_CHILDREN, each) for each in asked))
        # For a reply that is too large, coord sends BadArguments. ZooKeeper sends the reply, which
        # breaks the connection each time, so the request is sent only once, as a write is.
        with suppress(BadArguments, ReplyLost):
            try:
                answer = await self._calls.plain.write(OpCode.MULTI_READ, request)
            except Unimplemented:
                self._calls.loop.lacks_multi_read = True
                return None
            return {
                path: self._refusal(reply.code, each)
                if isinstance(reply := result.reply, ErrorReply)
                else list(reply.children)
                for path, each, result in zip(paths, asked, answer.results, strict=True)
            }
        return None

    def _refusal(self, code: int, request: GetChildrenRequest) -> NoAuth | NoNode:
        error = refusal(code, request, self._calls.user_path)
        if isinstance(error, NoAuth | NoNode):
            return error
        raise error

    async def _alone(self, path: str) -> Listed:
        try:
            return (await self._calls.children(self._full(path)))[0]
        except (NoAuth, NoNode) as error:
            return error
