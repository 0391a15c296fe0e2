"""The janitor deletes the znodes of recipes, in the background if necessary.

A task that gives up a lock, or stops waiting for one, must delete its znode (`OwnZnode`). It cannot
wait long for that: it may be cancelled, or there may be no connection. It tries briefly, and then
a task of the janitor keeps trying for as long as the owning session lasts.

If the servers refuse a delete, the release counts as ended, and nobody waits for it. The janitor
still repeats that delete, because the znode may block all other clients.

A closing client waits for the other deletes, within its time limit. An ephemeral znode then goes
with its session anyway, unless the session was exported for another process to resume. A killed
client deletes nothing: the client that resumes its session releases what it held.
"""

import logging
import math
from contextlib import suppress
from functools import partial
from typing import Final

import trio

from coord.base.jute import EncodeError
from coord.base.wire.errors import (
    AuthFailed,
    BadVersion,
    NoAuth,
    NoNode,
    SessionClosedRequireSaslAuth,
    SessionExpired,
    Unimplemented,
    ZooKeeperError,
)
from coord.base.wire.locks.names import is_of_a_hold
from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import GetEphemeralsRequest
from coord.client._base.errors import ClientClosed, ReplyLost
from coord.client._base.runtime.spawning import spawn
from coord.client._base.session import Session
from coord.client._locks.queue.contender_requests import is_applied
from coord.client._locks.queue.observed import exchange_at_once, live_connection
from coord.client._locks.queue.own_znodes import Existence, OwnedName, OwnZnode
from coord.client._requests.calls import Calls, once_permitted
from coord.client._requests.steps import Flag, Run, Steps, Timers
from coord.client._session.sender import AnySender

PATIENCE_SECONDS: Final = 1.0
"""How long a task waits for its znode to be deleted; at most a third of the session timeout."""

_log = logging.getLogger("coord.client.recipes.leftovers")


class Janitor:
    """Deletes the znodes that the client has released. No release waits for another.

    The backlog drains once there is a connection, and the znodes of an ended session need no
    request.
    """

    def __init__(self, calls: Calls, nursery: trio.Nursery) -> None:
        self.calls = calls
        self.sender: AnySender = calls.loop
        self.nursery = nursery
        self.timers = Timers(nursery)
        self._leaving: dict[OwnZnode, None] = {}
        self._is_stuck = False
        """Whether the latest try has timed out. Tasks then do not wait until one has succeeded."""
        self._inheriting = trio.CancelScope()
        self._repeats: dict[tuple[str, str], trio.CancelScope] = {}
        """The tasks that repeat refused deletes, by the parent and the marker of their znodes."""
        self._first_repeats: dict[str, trio.Event] = {}
        """By path: the end of the first repeat for a znode that may never have been created."""

    @property
    def is_idle(self) -> bool:
        """Whether no znode is being deleted."""
        return not self._leaving

    def leaving(self, parent: str) -> list[OwnZnode]:
        """Return the znodes below a parent that are released, but may still exist at the servers.

        A read can overtake their deletes, as after a reconnect, and would take them for holders.
        """
        return [each for each in self._leaving if each.parent == parent]

    async def wait_for(self, own_znodes: list[OwnZnode]) -> None:
        """Wait for the deletes of znodes that are `leaving`."""
        for own in own_znodes:
            while not own.is_done:
                self.sender.check_use()  # a client that has ended deletes nothing more
                with trio.move_on_after(PATIENCE_SECONDS):
                    await own.done()

    async def wait_below(self, parent: str) -> None:
        """Wait for the deletes that are now under way below a znode."""
        await self.wait_for(self.leaving(parent))

    async def remove(self, own: OwnZnode, cleanup_by: float = math.inf) -> bool:
        """Have a znode deleted; return whether it is gone already. Cannot be cancelled.

        cleanup_by: until when the caller may wait for that, by Trio's clock: see `Deadlines`.
        """
        if trio.current_effective_deadline() == -math.inf:
            own.note_unseen_reply()  # the caller may be cancelled before its create's reply
        return await Run(self.removing(own, cleanup_by)).finish()

    def removing(self, own: OwnZnode, cleanup_by: float) -> Steps[bool]:  # noqa: PLR0915 - every release passes here
        """Send the delete and wait briefly for its reply. A background task does any retries."""
        own.is_unwanted = True
        own.presence.then = None
        if own.is_done or own in self._leaving:
            return own.is_done
        self._leaving[own] = None
        sender = self.sender
        is_first = True
        patience_ends = sender.now() + min(PATIENCE_SECONDS, own.session.proofs.timeout / 3)
        until = min(patience_ends, cleanup_by)
        try:
            if self._is_stuck or sender.is_forked or until <= sender.now():
                return False
            # Other clients wait for this delete, so it does not queue for room.
            connection = sender.connection_of(own.session)
            can_send = connection or live_connection(self.calls, own.session)
            if can_send and (delete := own.usual_delete()) is not None:
                is_first = False
                if connection is None:
                    yield partial(exchange_at_once, self.calls, delete, own.session, until)
                else:
                    ended = Flag(is_shielded=True)
                    connection.post(delete)
                    delete.when_settled(wake := ended.set)
                    self.timers.add(until, wake)
                    yield ended
                    self.timers.discard(wake)
                own.was_missing = delete.error == NoNode.code
                if own.was_missing or (delete.error == 0 and is_applied(delete)):
                    self._forget(own)
                    return True
                if not delete.is_settled:
                    return False
                is_first = not delete.is_lost
            attempt = partial(self._remove_by, until, own, is_first=is_first)
            is_first = False
            yield attempt
        finally:
            if not own.is_done:
                if until == patience_ends:  # a shorter wait says nothing about the servers
                    self._is_stuck = True
                self.remove_soon(own, is_first=is_first)
        return own.is_done

    def remove_soon(self, own: OwnZnode, *, is_first: bool = True) -> None:
        """Have a znode deleted in the background. is_first: no delete has been sent yet."""
        self._leaving[own] = None
        with suppress(RuntimeError):  # the client has ended
            spawn(self.nursery, partial(self._remove, own, is_first=is_first))

    async def finish(self) -> None:
        """Wait for the deletes. Warn of znodes that stay and outlive the client's session."""
        self._inheriting.cancel()
        for scope in self._repeats.values():
            scope.cancel()
        lasting = [each for each in self._leaving if not each.is_owned or each.session.is_exported]
        try:
            for own in list(self._leaving):
                await own.done()
        finally:
            for own in lasting:
                if not own.is_done:
                    _warn_of_leftover(own, "the client closed before it could delete it")

    async def inherit(self, session: Session, seconds: float) -> None:
        """Delete the znodes of recipes, such as locks, that a killed client left in this session.

        The session's other ephemeral znodes belong to the program, and stay. This client takes no
        lock until it has listed the old znodes, so that it cannot delete one of its own.

        seconds: the earlier client's session timeout; that of the resumed session may differ.
        """
        calls = self.calls
        with self._inheriting:
            try:
                held = await once_permitted(partial(_held, calls, session))
                calls.loop.own(session)
                if held:
                    await _outlast(calls, session, seconds)
                for path in held:
                    own = OwnedName(session, path, set())
                    own.note_created()
                    self.remove_soon(own)
            except SessionExpired, ClientClosed, Unimplemented:
                pass  # ZooKeeper before 3.6 cannot list a session's znodes
            except ZooKeeperError as error:
                _log.warning(
                    "cannot release the locks that an earlier client left in this resumed"
                    " session: %r. They stay held until the session ends or you delete their"
                    " znodes",
                    error,
                )
            calls.loop.own(session)

    async def _remove_by(self, until: float, own: OwnZnode, *, is_first: bool) -> None:
        with trio.CancelScope(deadline=until, shield=True):
            await self._remove(own, is_first=is_first)

    async def _remove(self, own: OwnZnode, *, is_first: bool) -> None:
        await self._take_away(own, is_first=is_first)
        self._forget(own)

    def _forget(self, own: OwnZnode) -> None:
        self._is_stuck = False
        del self._leaving[own]
        own.finish()

    async def _take_away(self, own: OwnZnode, *, is_first: bool) -> None:
        while True:
            try:
                await once_permitted(partial(own.take_away, self.calls))
            except ReplyLost:
                is_first = False
                continue
            except BadVersion:
                continue  # somebody has written it since we read it
            except NoNode:
                own.was_missing = is_first
            except SessionExpired:
                own.was_missing = True
            except ClientClosed:
                pass  # the session is being closed, or will expire
            except EncodeError:
                pass  # its create could not be sent either
            except ZooKeeperError as error:
                self._note_refusal(own, error)
            return

    def _note_refusal(self, own: OwnZnode, error: ZooKeeperError) -> None:
        goes_with_session = isinstance(error, AuthFailed) and own.is_owned
        if goes_with_session or _was_never_created(own, error):
            return
        why = f"the servers refused to delete it: {error!r}"
        if not self.sender.life.is_ending and (leftover := own.leftover()) is not None:
            why += ". The client keeps trying"
            spawn(self.nursery, self._repeat, leftover)
        _warn_of_leftover(own, why)

    async def _repeat(self, own: OwnZnode) -> None:
        key = own.parent, own.marker
        if key in self._repeats:  # as for a member that is refused again and again
            self._repeats[key].cancel()
        scope = self._repeats[key] = trio.CancelScope()
        # While the refusal lasts, ever more callers may give up before their creates are refused
        # too. The first at each path finds out for the others when the refusal has ended.
        path = own.path or own.parent
        ended = trio.Event()
        is_created = own.existence is Existence.CREATED
        first = ended if is_created else self._first_repeats.setdefault(path, ended)
        with scope, suppress(ClientClosed):
            if first is not ended:
                await first.wait()
            await self._until_gone(own)
        if self._first_repeats.get(path) is ended:
            self._first_repeats.pop(path).set()
        if not scope.cancel_called:
            del self._repeats[key]

    async def _until_gone(self, own: OwnZnode) -> None:
        is_gone = False
        while not (is_gone or (own.is_owned and own.session.ended is not None)):
            await self.calls.loop.logins.pause_after_refusal()
            with suppress(ZooKeeperError):
                # Waiters would get no event while an ACL still hides the znode from them.
                for path in filter(None, own.paths):
                    await self.calls.find(path)
                with suppress(NoNode):
                    await own.take_away(self.calls)
                is_gone = True


def _warn_of_leftover(own: OwnZnode, why: str) -> None:
    if own.path and own.existence is not Existence.CREATED:
        _log.warning(
            "the znode %s stays behind if this client has created it, because %s. It may be another"
            " client's, so check that before you delete it",
            own.path,
            why,
        )
    elif own.path:
        _log.warning(
            "the znode %s stays behind, because %s. Delete it with `coord rm` if it blocks other"
            " clients",
            own.path,
            why,
        )
    else:  # `coord rm` on the parent would hit the lock's holder and its other waiters
        _log.warning(
            "any znode of this client below %s stays behind, because %s. It ends by itself with its"
            " session or its reserved time; `coord locks` shows whether it blocks other clients",
            own.parent,
            why,
        )


def _was_never_created(own: OwnZnode, error: ZooKeeperError) -> bool:
    """Whether a cleanup's access error implies that the create failed too, and left no znode."""
    if own.existence is not Existence.NOT_CREATED:
        return False
    if isinstance(error, NoAuth):
        return (error.lacks_grant or not own.path) and not own.detached.is_set()
    # This refusal itself ends the connection, so `detached` says nothing about a lost reply.
    return isinstance(error, SessionClosedRequireSaslAuth)


async def _outlast(calls: Calls, session: Session, seconds: float) -> None:
    """Wait one session timeout: if the earlier client still runs, it gives up its locks by then.

    Start over after a lost connection: that client may have taken the session back.
    """
    is_over = False
    while not is_over:
        await calls.sync(session)
        with trio.move_on_after(max(seconds, session.timeout)) as waiting:
            await session.detached.wait()
        is_over = waiting.cancelled_caught


async def _held(calls: Calls, session: Session) -> list[str]:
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
