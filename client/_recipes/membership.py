"""Group membership that lasts across sessions, and watching a group's members.

Each member has an ephemeral znode `GROUP/NAME` with the data that it publishes.

1. The client's current session owns the member's znode. The client creates the znode again when the
   session has ended, or when somebody has deleted it.
2. If a znode of that name exists, its owner decides. If that is our current session, the znode is
   ours, even if an earlier process created it. If it is an earlier session of this member, we
   delete the znode. For any other session, perhaps an earlier process's, we wait until it is gone.
3. One task writes the znode, so the latest data win.
4. While the health check fails, the member has no znode.
5. A member that leaves deletes only the znode of its last session, unless a later block of the
   same client has joined under that name.
6. A watcher sees consistent states of the group. A slow watcher skips states, but always gets the
   latest.
7. A member is *admitted* once it has registered in the current session, until its check fails or it
   finds another session's znode. It stays admitted while it replaces a znode that was deleted.

Limits: a member is absent between the end of one session and the next. Two processes with the same
member name take turns, each for as long as it lives. Every watcher keeps the whole group in memory.
"""

import logging
import math
from collections import deque
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from datetime import timedelta
from inspect import isawaitable
from typing import Any

import attrs
import trio

from coord.base.frozen import define
from coord.base.wire.errors import BadVersion, NodeExists, NoNode, SessionExpired
from coord.base.wire.numbers import CreateFlag, WatcherType
from coord.client._base.diagnosis.scopes import resting_on, scope
from coord.client._base.errors import (
    BLOCK_ENDED,
    LockLost,
    NothingToGuard,
    ReplyLost,
    Taken,
    TimedOut,
)
from coord.client._base.inputs.callbacks import is_async
from coord.client._base.runtime.spawning import spawn, spawn_unprotected
from coord.client._locks.queue.inquiries import Inquiries
from coord.client._locks.queue.janitor import Janitor
from coord.client._locks.queue.own_znodes import OwnedName
from coord.client._process.interception import notice_call
from coord.client._requests.calls import Calls, Retries
from coord.client._requests.waiting import (
    LATE_SECONDS,
    NO_LIMIT,
    TURN_SECONDS,
    seconds_to_wait,
    time_limit,
    waiting_for,
)
from coord.client._watches.watches import Iteration, TreeWatch
from coord.client._znodes.transactions import Guard

SESSIONS_MAX = 16
"""How many sessions a member remembers. The znodes of older ones have long expired."""

CHECK_SECONDS = 10.0
_log = logging.getLogger("coord.client.recipes.health")
_names_log = logging.getLogger("coord.client.recipes.membership")


@define
class HealthCheck:
    """Calls the program's check, and logs why it fails."""

    check: Callable[[], Any]
    """Fails if it returns False, raises, or exceeds `seconds`. Runs in a thread unless async."""
    seconds: float = attrs.field(validator=attrs.validators.gt(0))
    _threads: trio.CapacityLimiter = attrs.field(factory=lambda: trio.CapacityLimiter(1))
    """A check that hangs occupies one thread at most."""
    _told: str = attrs.field(default="", init=False)
    """Why the last check failed; "" if it passed."""

    async def passes(self, what: str) -> bool:
        """Run the check once. `what` names the member in the log."""
        reason = f"the check took longer than {self.seconds} s"
        with trio.move_on_after(self.seconds):
            try:
                if await self._ask() is not False:
                    self._told = ""
                    return True
                reason = "the check returned False"
            except Exception as error:  # noqa: BLE001  (whatever it is, it does not work)
                reason = repr(error)
        if reason != self._told:
            _log.warning(
                "the member %s fails its health check, and stays out of its group until the check"
                " passes; then it rejoins by itself: %s",
                what,
                reason,
            )
            self._told = reason
        return False

    async def _ask(self) -> Any:
        if is_async(self.check):
            return await self.check()
        # The list is for Trio, which refuses a coroutine as a thread's result.
        [said] = await trio.to_thread.run_sync(
            lambda: [self.check()], abandon_on_cancel=True, limiter=self._threads
        )
        return await said if isawaitable(said) else said  # a lambda may return a coroutine


class Member:
    """A membership while its block runs.

    async with zk.member("/workers", b"idle", name="host-7") as me:
        await me.registered()
        print(me.name, me.path, me.token, me.is_registered)
        await me.update(b"busy")
    """

    def __init__(self, calls: Calls, path: str, full: str, data: bytes, taken: set[str]) -> None:
        if full in taken:
            raise RuntimeError(
                f"this client is already the member {path}: leave that block first, or use another"
                " name"
            )
        calls.loop.check_use()  # after the client has closed, a clearer error than Trio's
        taken.add(full)
        self._members = taken
        """The full paths of all members of this client."""
        self.path = path
        """The znode, as the client sees it."""
        self.token = 0
        """The fencing token, which grows with each registration: the znode's czxid, or else 0."""
        self._left_by = trio.CancelScope()
        """The body's cancel scope: cancelled when the membership cannot be kept up."""
        self.failure: Exception | None = None
        """The error that has stopped the member. With threads it is None again once it is back."""
        self._retries = Retries(calls.loop, f"the member {path}")
        self._registration: OwnedName | None = None
        """The znode that may exist."""
        self._calls = calls
        self._full = full
        self._data = data
        self._is_out = False
        self._is_kept_out = False
        """Whether the latest try to register has ended without a znode."""
        self._is_admitted = False
        self._on_admission: Callable[[bool], object] | None = None
        """Called when `_is_admitted` has changed (rule 7). It must not wait."""
        self._rival = 0
        """The latest other session that the log has named as the owner of the znode."""
        self._wanted = 1
        self._written = 0
        self._sessions: deque[int] = deque(maxlen=SESSIONS_MAX)
        self._waiter = calls.watches.wait_for(full, WatcherType.DATA)
        self._lot = trio.lowlevel.ParkingLot()
        self._scope = trio.CancelScope()
        self._stopped = trio.Event()

    @property
    def name(self) -> str:
        """The member's name in its group."""
        return self.path.rpartition("/")[2]

    @property
    def is_registered(self) -> bool:
        """Whether the znode exists, as far as this client knows. False after the block."""
        registration = self._registration
        if self.token == 0 or registration is None or self._stopped.is_set():
            return False
        return registration.session.ended is None

    def guard(self) -> Guard:
        """Return a guard: it makes a transaction fail with NoNode while the znode is missing.

            async with zk.member("/workers") as me, zk.transaction() as both:
                both.add(me.guard())
                both.set_data("/state", b"...")

        Raises LockLost when the block has ended.
        """
        if self._stopped.is_set():
            raise NothingToGuard(self.path, self.token, BLOCK_ENDED)
        return Guard(self._full, is_over=lambda: not self.is_registered)

    async def update(self, data: bytes) -> None:
        """Publish other `data`; return when they are written.

        Waits while there is no connection, but returns at once while the health check fails. Later
        registrations use these data even if the call is cancelled. Raises LockLost when the block
        has ended, or ends before they are written.
        """
        if self._stopped.is_set():  # a refusal must not block new data: the old may be its cause
            self._demand_block()
        notice_call(self._calls.loop)
        self._data = data
        self._wanted += 1
        wanted = self._wanted
        self._waiter.raise_flag()
        await self._until_written(wanted, or_out=True)

    async def registered(self, *, timeout: float | timedelta | None = None) -> None:
        """Wait until the znode exists with the latest data. Raises LockLost after the block.

        See `Client.lock` for `timeout` and TimedOut. Taken means that another session has the name.
        """
        seconds = seconds_to_wait(timeout)
        end = trio.current_time() + seconds if seconds > 0 else math.inf
        try:
            with time_limit(seconds) as limit:
                if seconds > 0 and self._calls.loop.is_starting:
                    # As for a lock, the first session and one try may outlast the timeout.
                    limit.deadline = end + TURN_SECONDS
                    with suppress(trio.WouldBlock):
                        await self._until_written(self._wanted, wait=False)
                        return
                    limit.deadline = end
                await self._until_written(self._wanted, wait=seconds > 0)
        except TimedOut as late:
            inquiries = Inquiries(self._calls)
            with trio.move_on_at(end + LATE_SECONDS):
                if not self._is_out and await inquiries.confirm(self, self._has_rival, NO_LIMIT):
                    raise Taken(*late.args) from None
            raise

    async def _has_rival(self) -> bool:
        stat = await self._calls.synced(sync=True).exists(self._full)
        return stat is not None and stat.ephemeral_owner not in (0, *self._sessions)

    async def _until_written(self, wanted: int, *, or_out: bool = False, wait: bool = True) -> None:
        await trio.lowlevel.checkpoint_if_cancelled()
        self._demand_block()
        while self._written < wanted or not self.is_registered:
            if or_out and self._is_out:
                return
            self._demand_block()
            if self._is_kept_out and not wait:
                why = (
                    "it fails its health check" if self._is_out else "another session uses its name"
                )
                raise trio.WouldBlock(
                    f"the member {self.path} is not registered, because {why}: try later, or pass"
                    " a longer timeout"
                )
            with waiting_for(f"the znode of the member {self.path}", self._calls.loop):
                await self._lot.park()

    def _demand_block(self) -> None:
        if self.failure is not None:
            raise self.failure.with_traceback(None)  # or the traceback would grow with each call
        if self._stopped.is_set():
            raise LockLost(self.path, self.token, BLOCK_ENDED)

    def _set_admitted(self, *, is_admitted: bool) -> None:
        if is_admitted != self._is_admitted:
            self._is_admitted = is_admitted
            if self._on_admission is not None:
                self._on_admission(is_admitted)

    def _warn_of_rival(self, session_id: int) -> None:
        if session_id != self._rival and not self._is_out:
            self._rival = session_id
            _names_log.warning(
                "the member %s waits, because another session (%#x) has its name. After a crash,"
                " the wait ends when that session expires. If the other process still runs, give"
                " each process its own name",
                self.path,
                session_id % 2**64,
            )

    async def _be_checked(self, health: HealthCheck, scope: trio.CancelScope) -> None:
        """Withdraw the member while its check fails, until cancelled."""
        with scope:
            while True:
                is_out = not await health.passes(self.path)
                if is_out != self._is_out:
                    self._is_out = is_out
                    self._set_admitted(is_admitted=False)  # at once, even without a connection
                    self._waiter.raise_flag()
                    self._lot.unpark_all()
                await trio.sleep(health.seconds)

    async def _keep_up(self) -> None:
        """Keep the znode up to date until `_withdraw`."""
        try:
            with self._scope:
                while True:
                    self._waiter.lower_flag()
                    self._is_kept_out = False
                    is_in = await self._retries.run(self._establish, self, self._lot.unpark_all)
                    self._is_kept_out, self.failure = not is_in, None
                    self._set_admitted(is_admitted=not self._is_kept_out)
                    self._lot.unpark_all()
                    await self._waiter.wait()
        except Exception as error:  # noqa: BLE001  (it comes out of the block)
            self.failure = error
        finally:
            if not self._scope.cancel_called:
                self.failure = self.failure or self._calls.loop.closed()
                self._left_by.cancel()
            self._calls.watches.leave(self._waiter)
            self._stopped.set()
            self._lot.unpark_all()

    async def _withdraw(self) -> None:
        """Stop `_keep_up`, and wait until no write can be sent. Brief, and cannot be cancelled."""
        self._scope.cancel()
        with trio.CancelScope(shield=True):
            await self._stopped.wait()
        self._members.discard(self._full)

    async def _establish(self) -> bool:
        """Create, update or delete the znode as needed; return whether the member is registered."""
        while True:
            session = await self._calls.loop.attached()
            is_known = self._registration is not None and self._registration.session is session
            if not is_known or session.id not in self._sessions:  # a restore reuses ids
                self.token = 0
                self._set_admitted(is_admitted=False)
                self._sessions.append(session.id)
                self._registration = OwnedName(session, self._full, self._members)
            try:
                stat = await self._calls.exists(self._full, watch=True, session=session)
                wanted = self._wanted
                if stat is None and not self._is_out:
                    self.token = 0
                    _, stat = await self._calls.create(
                        self._full, self._data, CreateFlag.EPHEMERAL, session=session
                    )
                elif stat is None or stat.ephemeral_owner != session.id or self._is_out:
                    self.token = 0  # the health check fails, or the znode is another session's
                    if stat is None or stat.ephemeral_owner not in self._sessions:
                        if stat is not None:
                            self._set_admitted(is_admitted=False)
                            self._warn_of_rival(stat.ephemeral_owner)
                            # Read it to raise NoAuth: a watch on an unreadable znode never fires.
                            await self._calls.find(self._full, session=session)
                        return False
                    await self._calls.delete(self._full, stat.version, session)
                    continue
                elif self._written < wanted:
                    stat = await self._calls.set(self._full, self._data, session=session)
                else:
                    self.token = stat.czxid
                    return True
                self.token = stat.czxid
                self._written = wanted
            except NodeExists, BadVersion, SessionExpired, ReplyLost:
                continue  # read it again
            except NoNode:
                await self._calls.ensure(self._full.rpartition("/")[0] or "/")


@scope
async def membership(
    make: Callable[[], Member],
    nursery: trio.Nursery,
    janitor: Janitor,
    health: HealthCheck | None,
    seconds: float,
    *,
    retries: bool = False,
) -> AsyncIterator[Member]:
    """Be a member while the body runs.

    With a health check the body begins at once, because the check may depend on the body's work.

    seconds: the timeout of the wait for the znode.
    retries: whether the member outlasts refusals once the body has begun.
    """
    member = make()
    cleanup_by = trio.current_time() + seconds + LATE_SECONDS if seconds > 0 else math.inf
    checking = trio.CancelScope()
    if health is not None:
        member._is_out = True  # noqa: SLF001
        spawn_unprotected(nursery, member._be_checked, health, checking)
    spawn(nursery, member._keep_up)
    try:
        with resting_on(lambda: member.failure), member._left_by:
            if health is None:
                await member.registered(timeout=seconds)
            cleanup_by = math.inf
            member._retries.is_on = retries  # noqa: SLF001
            yield member
    finally:
        checking.cancel()
        await member._withdraw()
        if member._registration is not None:
            if member.token != 0:  # its latest read or write has shown its own znode
                member._registration.note_created()
            await janitor.remove(member._registration, cleanup_by)


class Members(Iteration[dict[str, bytes]]):
    """Yields the name and data of each member: at once, and then after each change.

    async for members in zk.members("/workers"):
        print(sorted(members))
    """

    def __init__(self, calls: Calls, path: str) -> None:
        self._states = TreeWatch(calls, path)
        self._last: dict[str, bytes] | None = None
        super().__init__(calls, path, self._states.stop)

    def _behind_since(self) -> float | None:
        return self._states.stale_since

    async def _next(self) -> dict[str, bytes]:
        while True:
            tree = await anext(self._states)
            members = {name: tree[f"/{name}"].data for name in tree.children()}
            if members != self._last:
                self._last = members
                return dict(members)
