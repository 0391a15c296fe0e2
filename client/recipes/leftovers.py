"""Znodes that must go, and the task that sees to it.

Whoever gives up a place in a queue cannot wait for ever until that is done: it may have been
cancelled, and there may be no connection. So it waits for a moment, and the janitor goes on: it
deletes the znode as soon as it can, as long as the session lasts that owns it. A session that ends
takes its znodes with it. What no session owns, or one that goes on in another client, would stay,
so the end of a client waits for that. A client that was killed waits for nothing: whoever resumes
its session gives back what it held.
"""

from collections import deque
from contextlib import suppress
from functools import partial
from typing import ClassVar

import attrs
import trio

from coord.client.calls import Calls, once_permitted
from coord.client.errors import ClientClosed, ReplyLost
from coord.client.logs import LibraryLog
from coord.client.recipes import multi
from coord.client.recipes.layouts import is_of_a_hold
from coord.client.recipes.multi import MultiFailed
from coord.client.session import Session
from coord.frozen import define
from coord.wire.errors import (
    AuthFailed,
    BadVersion,
    NoNode,
    SessionExpired,
    Unimplemented,
    ZooKeeperError,
)
from coord.wire.numbers import OpCode
from coord.wire.requests import GetEphemeralsRequest

PATIENCE_SECONDS = 1.0
"""How long somebody who leaves waits to see it done, or a third of the timeout if that is less."""

_log = LibraryLog("recipes.leftovers")


@define(eq=False)
class Leftover:
    """An ephemeral znode that may exist, and shall not."""

    is_owned: ClassVar[bool] = True
    """Whether it goes with its session, if nobody deletes it before."""

    session: Session
    """Its owner."""
    parent: str
    """Where it is."""
    marker: str
    """What its name contains, and no other's."""
    path: str | None = None
    """Its path; None when its number never became known."""
    aliases: tuple[str, ...] = ()
    """The paths of other znodes that exist with it, and shall go with it."""
    is_unwanted: bool = attrs.field(default=False, init=False)
    """Whether it shall go by now: whatever was held by it has ended, and says so."""
    done: trio.Event = attrs.field(factory=trio.Event, init=False)
    """Set when it is gone for certain, or will not go by our hand."""
    was_missing: bool = attrs.field(default=False, init=False)
    """Whether it had gone before it was deleted here."""

    async def take_away(self, calls: Calls) -> None:
        """Delete it; NoNode when it is not there."""
        path = self.path or await self.find(calls)
        if path is None:
            return
        if not self.aliases:
            await calls.delete(path, session=self.session)
            return
        paths = (path, *self.aliases)
        try:
            await multi.commit(calls, *map(multi.delete, paths), session=self.session)
        except MultiFailed as failed:
            failed.raise_unless(NoNode)
            for each in paths:  # somebody has deleted one of them
                with suppress(NoNode):
                    await calls.delete(each, session=self.session)
            raise failed.error from None

    async def find(self, calls: Calls) -> str | None:
        """Return the path of a znode whose name never became known; None when there is none."""
        await calls.sync(self.session)
        try:
            names, _ = await calls.children(self.parent, session=self.session)
        except NoNode:
            return None
        found = [f"{self.parent}/{name}" for name in names if self.marker in name]
        found.sort(key=lambda path: path[-10:])  # its number comes before those of its aliases
        self.aliases = tuple(dict.fromkeys((*self.aliases, *found[1:])))
        return found[0] if found else None


class Janitor:
    """Deletes leftovers, one after the other.

    The queue cannot grow for ever: each entry is an acquisition of the present session that was
    given up, and those of a session that has ended go through in no time.
    """

    def __init__(self, calls: Calls) -> None:
        self._calls = calls
        self._queue: deque[Leftover] = deque()
        self._wake = trio.Event()
        self._is_stuck = False
        """Whether somebody has waited in vain for the first one: who comes behind it need not."""
        self._heir = trio.CancelScope()
        """That of `inherit`."""

    async def run(self) -> None:
        """Work until cancelled."""
        while True:
            while self._queue:
                await self._remove(self._queue[0])
                self._is_stuck = False
                self._queue.popleft().done.set()
            self._wake = trio.Event()
            await self._wake.wait()

    async def remove(self, leftover: Leftover) -> bool:
        """See to it that a znode goes; return whether it is gone yet. Cannot be cancelled."""
        leftover.is_unwanted = True
        if leftover.done.is_set():
            return True
        self._queue.append(leftover)
        self._wake.set()
        patience = 0 if self._is_stuck else min(PATIENCE_SECONDS, leftover.session.timeout / 3)
        with trio.move_on_after(patience, shield=True):
            await leftover.done.wait()
        self._is_stuck = not leftover.done.is_set()
        return leftover.done.is_set()

    async def finish(self) -> None:
        """Wait for what would outlive the client: its session's own goes with the session."""
        self._heir.cancel()
        for leftover in self._queue.copy():
            if not leftover.is_owned or leftover.session.is_exported:
                try:
                    await leftover.done.wait()
                finally:
                    if not leftover.done.is_set():
                        where = leftover.path or leftover.parent
                        _log.warning("%s stays behind: the client ends, and no server helps", where)

    async def inherit(self, session: Session, seconds: float) -> None:
        """Give back what an earlier client of a session held, or waited for, when it was killed.

        All else that the session owns stays, as it is the program's own. Nothing new is held before
        it is known what is old.

        seconds: the timeout that the earlier client was given; that of the resumed session may be
            another.
        """
        calls = self._calls
        held: list[str] | None = None
        with self._heir:
            while True:
                try:
                    if held is None:
                        held = await once_permitted(partial(_held, calls, session))
                        calls.loop.own(session)
                    if held:
                        await _outlast(calls, session, seconds)
                    while held:
                        with suppress(NoNode):
                            await once_permitted(partial(calls.delete, held[-1], session=session))
                        held.pop()
                except ReplyLost:
                    continue
                except (SessionExpired, ClientClosed, Unimplemented):
                    pass  # ZooKeeper before 3.6 does not tell what a session owns
                except ZooKeeperError as error:
                    _log.warning("what an earlier client held stays behind: %r", error)
                calls.loop.own(session)
                return

    async def _remove(self, leftover: Leftover) -> None:
        is_first = True
        while True:
            try:
                await once_permitted(partial(leftover.take_away, self._calls))
            except ReplyLost:
                is_first = False
                continue
            except BadVersion:
                continue  # somebody has written it since we looked
            except NoNode:
                leftover.was_missing = is_first
            except SessionExpired:
                leftover.was_missing = True
            except ClientClosed:
                pass  # the session is being closed, or will expire
            except ZooKeeperError as error:
                if isinstance(error, AuthFailed) and leftover.is_owned:
                    return  # the client has ended, and the znode goes with its session
                where = leftover.path or f"{leftover.parent}/{leftover.marker}"
                _log.warning("%s stays behind: %r", where, error)
            return


async def _outlast(calls: Calls, session: Session, seconds: float) -> None:
    """Wait until an earlier client that lives, but was cut off, knows that it holds nothing.

    When a connection is lost, it may have been that client which has taken the session back.
    """
    is_over = False
    while not is_over:
        await calls.sync(session)
        with trio.move_on_after(max(seconds, session.timeout)) as waiting:
            await session.detached.wait()
        is_over = waiting.cancelled_caught


async def _held(calls: Calls, session: Session) -> list[str]:
    """Return the znodes by which an earlier client of a session held something."""
    await calls.sync(session)
    held = []
    request = GetEphemeralsRequest("/")
    for path in (await calls.read(OpCode.GET_EPHEMERALS, request, session)).paths:
        found = is_of_a_hold(path)
        if isinstance(found, str):
            found = await calls.exists(found, session=session) is not None
        if found:
            held.append(path)
    return held
