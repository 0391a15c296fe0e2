"""Writes that are applied exactly once, even if their replies are lost.

Each operation creates a *mark*, the znode `FOLDER/op-once-MARKER`, as its idempotency key. MARKER
is a random id, and FOLDER a znode of the recipe. Our watches hide marks.

1. The mark is created in the same multi as the operation's writes. It exists exactly if they were
   applied.
2. All attempts of an operation create the same mark. At most one of them is applied, even if an
   abandoned attempt arrives late.
3. The client deletes the mark once it knows the outcome, never before. If the connection breaks, it
   repeats the delete on the next one.
4. A missing mark proves failure only if the folder is still the same znode. If somebody has deleted
   the folder, the outcome is unknown.

Limits: an operation costs two writes; the caller does not wait for the second. A client that dies
between them leaves its mark. Once a folder has 100 children, clients remove such marks in two
steps: they rewrite a mark that is an hour old, and delete it an hour later. So one jump of the
servers' clock cannot remove a mark that is less than an hour old. To be safe, an operation that
finds no mark after half an hour raises OutcomeUnknown.
"""

from contextlib import suppress
from functools import partial
from typing import Any, cast

import attrs

from coord.base.frozen import define, frozen
from coord.base.parallel import for_each
from coord.base.wire.errors import NodeExists, NoNode, ZooKeeperError
from coord.base.wire.multi import MultiOperation
from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import DeleteRequest, SetDataReply, SetDataRequest
from coord.client._base.errors import ClientClosed, MultiFailed, OutcomeUnknown, ReplyLost
from coord.client._base.znodes import MARK, Stat, new_marker
from coord.client._requests import lost_replies
from coord.client._requests.calls import Calls
from coord.client._znodes import multi

PREFIX = "op-"
"""Begins the marks of all versions of this library."""
MARKS_MAX = 100
MARK_SECONDS_MAX = 3600.0
"""A mark that was not written for longer counts as abandoned."""


class NotDone(Exception):  # noqa: N818  (it says what became of the operation)
    """An attempt was certainly not applied: its reply was lost, and there is no mark."""


@frozen
class Done:
    """An operation that was applied."""

    note: bytes
    """The data that the successful attempt stored in the mark."""
    time_ms: int
    """Its time by the servers' clock; 0 if unknown, because none of the writes was a set."""
    replies: list[Any] = attrs.field(factory=list)
    """The replies to the writes; none if the reply was lost."""


@define(eq=False)
class Operation:
    """One operation, in as many attempts as it takes."""

    calls: Calls
    folder: str
    """The parent of the mark. It must exist."""
    name: str
    """The operation's name in errors, such as "add"."""
    marker: str = attrs.field(factory=new_marker, init=False)
    _values: list[Any] = attrs.field(factory=list, init=False)
    """The value of each attempt of `replace` that may have been applied."""
    _began: float = attrs.field(init=False)

    @_began.default
    def _now(self) -> float:
        return self.calls.loop.clock()

    @property
    def mark(self) -> str:
        """The path of the mark."""
        return f"{self.folder}/{MARK}{self.marker}"

    async def attempt(self, *operations: MultiOperation, note: bytes = b"") -> Done:
        """Apply the writes, unless an earlier attempt turns out to have done so.

        Raise MultiFailed when a write failed; its index is -1 for the mark. Raise NotDone when the
        attempt was lost on its way: the caller should read again and retry. Raise OutcomeUnknown
        when the outcome cannot be found out.
        """
        is_retried = False
        try:
            return await self._attempt(operations, note)
        except NotDone, MultiFailed:
            is_retried = True
            raise
        finally:
            # Rule 3. The delete is ordered after all attempts, and is not awaited.
            if not is_retried:
                self.calls.loop.discard(self.mark)

    async def replace[T](self, stat: Stat, value: T, data: bytes, *guards: MultiOperation) -> T:
        """Attempt to set the folder's data, if the folder still has the version in `stat`.

        Return the `value` passed to the attempt that was applied, which may be an earlier one.
        """
        write = multi.set_data(self.folder, data, stat.version)
        self._values.append(value)
        try:
            done = await self.attempt(*guards, write, note=b"%d" % len(self._values))
        except MultiFailed:
            self._values.pop()
            raise
        await sweep(self.calls, stat, self.folder, done.time_ms)
        return cast("T", self._values[int(done.note) - 1])

    async def _attempt(self, operations: tuple[MultiOperation, ...], note: bytes) -> Done:
        # The mark comes first. If an earlier attempt was applied, the multi fails at the mark, and
        # not at a version that the attempt has changed.
        try:
            mark = multi.create(self.calls, self.mark, note)
            _, *replies = await multi.commit(self.calls, mark, *operations)
        except ReplyLost as lost:
            return await self._find_outcome(lost)
        except MultiFailed as failed:
            if failed.index > 0 or not isinstance(failed.error, NodeExists):
                raise MultiFailed(failed.index - 1, failed.error) from None
            return await self._read()
        times = (reply.stat.mtime for reply in replies if isinstance(reply, SetDataReply))
        return Done(note, next(times, 0), replies)

    async def _find_outcome(self, lost: ReplyLost) -> Done:
        own = self.calls.user_path(self.folder)
        with lost_replies.unless_away(self.name, own, lost):
            await self.calls.sync()
            try:
                return await self._read()
            except NoNode:
                folder = await self.calls.exists(self.folder)
        in_doubt_for = self.calls.loop.clock() - self._began
        if folder is None or folder.czxid > lost.zxid or in_doubt_for > MARK_SECONDS_MAX / 2:
            raise OutcomeUnknown(self.name, own) from lost
        raise NotDone from lost

    async def _read(self) -> Done:
        found = await self.calls.get(self.mark)
        return Done(found.data, found.stat.ctime_ms)


async def sweep(calls: Calls, folder: Stat, path: str, now_ms: int) -> None:
    """Rewrite or delete abandoned marks, if a folder has MARKS_MAX children or more.

    It ignores errors and does not wait for a connection, since the next operation sweeps again.

    folder: the Stat of `path`.
    now_ms: the servers' time, taken from a fresh Stat.
    """
    if folder.num_children < MARKS_MAX:
        return
    calls = attrs.evolve(calls, waits=False)
    with suppress(ZooKeeperError, ClientClosed):
        names, _ = await calls.children(path)
        marks = [f"{path}/{name}" for name in names if name.startswith(PREFIX)]
        await for_each(partial(_sweep_mark, calls, now_ms), marks)


async def _sweep_mark(calls: Calls, now_ms: int, mark: str) -> None:
    found = await calls.find(mark)
    if found is None or now_ms - found.stat.mtime_ms <= MARK_SECONDS_MAX * 1000:
        return
    if found.stat.version:
        calls.loop.post(OpCode.DELETE, DeleteRequest(mark, -1))
    else:
        calls.loop.post(OpCode.SET_DATA, SetDataRequest(mark, found.data, 0))
