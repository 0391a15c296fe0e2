"""Divides shards among the live workers of a group, and runs the work of each under a lock.

A *worker* is one call of `run_shards`. Below the group's path, `definition` says what the shards
are, `members` has a znode for each worker, and `locks` has a lock for each shard.

1. Only a shard's lock permits its work. The assignment says for which locks a worker queues, so
   workers with different views of the group can delay a shard, but never share it.
2. A worker compares the stored definition with its own before it joins, after each change of the
   group, and after it has acquired a lock. No work begins under another definition.
3. A worker has at most one task for each shard. That task acquires the lock, runs the work, and
   releases the lock. So it never queues while earlier work runs, and it delays no other shard.
4. A new assignment touches only the shards that the worker gains or gives up.
5. In a *hand-over* the lock stays valid. The work is asked to stop, and is ended as by a
   resignation once the grace period has passed.
6. A worker that stops leaves the group, and then hands over all its shards.
7. A worker has shards only while its member is admitted to the group. While its health check fails,
   or another session has its name, it hands over all its shards and queues for none.
"""

import logging
import math
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import AbstractAsyncContextManager
from datetime import timedelta
from hashlib import sha256
from inspect import isawaitable
from typing import Any

import attrs
import trio

from coord.base.frozen import define, frozen
from coord.base.lazy import json
from coord.base.wire.errors import NodeExists, NoNode, SessionExpired
from coord.base.wire.numbers import CreateFlag
from coord.client._base.errors import BLOCK_ENDED, ClientClosed, LockLost, ReplyLost
from coord.client._base.inputs.arguments import refuse_fraction, refuse_no_function
from coord.client._base.runtime.spawning import spawn, spawn_unprotected, without
from coord.client._locks.election import (
    STOP_POLL_SECONDS,
    Backoff,
    Flag,
    refuse_odd_restart,
    refuse_odd_stop,
    renewed_pauses,
)
from coord.client._locks.locks import Held
from coord.client._process.worker_threads import run_blocking
from coord.client._recipes.assignment import Rankings, assign
from coord.client._recipes.membership import Member
from coord.client._requests.calls import Calls
from coord.client._requests.waiting import seconds_to_wait
from coord.client._watches.watches import ChildrenWatch

SHARDS_MAX = 4096
THREADED_SHARDS_MAX = 1024
"""The limits of a group's shards, with tasks and with threads. The last worker owns them all."""

GRACE_SECONDS = 10.0
RESTART = Backoff()

RETURNED_SECONDS = 1.0
"""The pause before work that has returned by itself is called again."""

INLINE_PAIRS_MAX = 10_000
"""With more pairs of a shard and a worker, a thread assigns them, so that pings go on."""

_log = logging.getLogger("coord.client.recipes.shards")


def shard_of(key: str | bytes | int, count: int) -> str:
    """Return the name of the shard to which `key` belongs, among `count` shards.

        print(shard_of("customer-7", 64))

    The name is a number from "0" to `count` - 1, as in `Shard.name`: the first four bytes of the
    key's SHA-256, big-endian, modulo `count`. Text is hashed as UTF-8, and an integer as its
    decimal text. The result is the same in every process and release.
    """
    refuse_fraction("count", count)
    if count < 1:
        raise ValueError(f"count must be at least 1, not {count}")
    if isinstance(key, bool) or not isinstance(key, str | bytes | int):
        raise ValueError(  # noqa: TRY004
            f"key must be text, bytes or an integer, not {type(key).__name__}: pass str(key)"
        )
    if isinstance(key, int):
        key = b"%d" % key
    digest = sha256(key.encode() if isinstance(key, str) else key).digest()
    return str(int.from_bytes(digest[:4], "big") % int(count))


@define(eq=False)
class Shard(Held):
    """A shard while this worker owns it: a lock that can be asked to stop.

    async def work(shard):
        while not shard.stopping:
            await process_orders(shard.name, shard.token)
    """

    _stopping: trio.Event = attrs.field(factory=trio.Event, init=False, repr=False)
    _work_ended: trio.Event = attrs.field(factory=trio.Event, init=False, repr=False)

    @property
    def name(self) -> str:
        """The shard's number as text, counted from "0", or the name of the list's child."""
        return self.path.rpartition("/")[2]

    @property
    def stopping(self) -> bool:
        """Whether the work should return: the shard is being handed over, or its lock is lost.

        During a hand-over, `check` and `client` still work.
        """
        return self._stopping.is_set() or self.seconds_left() <= 0

    async def wait_stopping(self, timeout: float | timedelta | None = None) -> bool:
        """Wait until `stopping` is true, or for `timeout` seconds; return `stopping`.

        async def work(shard):
            while not await shard.wait_stopping(5):
                await poll(shard.name)
        """
        with trio.move_on_after(max(0, seconds_to_wait(timeout))):
            await self._stopping.wait()
        return self.stopping

    def _cancel_body(self) -> None:
        super()._cancel_body()
        self._stopping.set()

    def _resign(self) -> None:
        self._has_resigned = True
        self._cancel_body()


Work = Callable[[Shard], Awaitable[object]]


@frozen
class ThreadedWork:
    """Work that takes a thread for each shard, and so has a lower limit."""

    run: Work

    def __call__(self, shard: Shard) -> Awaitable[object]:
        """Run the work in a new thread."""
        return self.run(shard)


@frozen
class Duty:
    """What a worker does with its shards, and until when: the arguments of `run_shards`."""

    work: Work
    grace: float
    restart: Backoff | None
    stop: Flag | None

    def __attrs_post_init__(self) -> None:
        refuse_no_function("work", self.work)
        if not self.grace >= 0:
            raise ValueError(f"grace must be at least 0 seconds, not {self.grace}")
        refuse_odd_restart(self.restart)
        refuse_odd_stop(self.stop)

    def excess(self, count: int) -> str | None:
        """Say why `count` shards are too many; None if they are not."""
        is_threaded = isinstance(self.work, ThreadedWork)
        most = THREADED_SHARDS_MAX if is_threaded else SHARDS_MAX
        if count <= most:
            return None
        return (
            f"{count} shards exceed the limit of {most}, because the last live worker needs a"
            f" {'thread' if is_threaded else 'task'} for each: use fewer shards, and map your keys"
            " to them with client.shard_of()"
        )


def definition_of(shards: int | str, group: str, full: Callable[[str], str]) -> int | str:
    """Check the argument `shards`. Return the number, or the full path of the list."""
    if isinstance(shards, int) and not isinstance(shards, bool) and shards >= 1:
        return int(shards)
    if not isinstance(shards, str) or not shards.startswith("/"):
        raise ValueError(
            "shards must be a whole number from 1 on, or the path of a znode whose children are"
            f" the shards, not {shards!r:.40}"
        )
    listed = full(shards)
    shorter, longer = sorted((f"{listed.rstrip('/')}/", f"{group}/"), key=len)
    if longer.startswith(shorter):
        raise ValueError(
            f"the list {shards} and the workers' path must not lie within each other: name a"
            " separate znode"
        )
    return listed


@frozen
class Group:
    """The znodes of a group of workers, and the recipes that use them."""

    calls: Calls
    path: str
    """As the caller gave it."""
    full: str
    shards: int | str
    """The number of shards, or the full path of their list."""
    join: Callable[[], AbstractAsyncContextManager[Member]]
    lock: Callable[[str], AbstractAsyncContextManager[Shard]]

    async def compare_definition(self) -> None:
        """Store the definition if there is none. Raise ValueError if another one is stored."""
        ours = json.dumps({"shards": self.shards}).encode()
        stored = await self._read_or_store(f"{self.full}/definition", ours)
        if stored != ours:
            raise ValueError(
                f"the workers at {self.path} are defined as {stored.decode(errors='replace'):.200},"
                f" but this one has {ours.decode()}, so a key could get two owners: pass the same"
                " shards, or stop all the old workers and then use another path"
            )

    async def _read_or_store(self, path: str, data: bytes) -> bytes:
        while True:
            if (znode := await self.calls.find(path)) is not None:
                return znode.data
            try:
                await self.calls.create(path, data, CreateFlag.PERSISTENT)
            except NoNode:
                await self.calls.ensure(self.full)
            except NodeExists, ReplyLost, SessionExpired:
                continue


@define(eq=False)
class _Tenure:
    """The state of one shard's task."""

    waiting: trio.CancelScope = attrs.field(factory=trio.CancelScope)
    """Around the wait for the lock, or the pause after an error. Never cancelled during work."""
    shard: Shard | None = None
    """Set while the work runs."""


class Worker:
    """One call of `run_shards`."""

    def __init__(self, group: Group, duty: Duty, nursery: trio.Nursery) -> None:
        self.failure: Exception | None = None
        """The first error that has stopped the worker."""
        self._group = group
        self._duty = duty
        self._nursery = nursery
        self._in_group = trio.CancelScope()
        self._members: Collection[str] | None = None
        self._shards: Collection[str] | None = None
        """The latest views. Each is None until it has been read."""
        self._changed = trio.Event()
        self._rankings = Rankings()
        self._assigned: Collection[str] = ()
        self._tenures: dict[str, _Tenure] = {}

    async def run(self) -> None:
        """Take part in the group until stopped. The shards' tasks go on until their work ends."""
        try:
            with self._in_group:
                async with trio.open_nursery() as watchers:
                    spawn(watchers, self._await_stop)
                    await self._guarded(self._take_part, watchers)
        finally:
            self._own(())  # rule 6

    def _fail(self, error: Exception) -> None:
        self.failure = self.failure or error
        self._in_group.cancel()

    async def _guarded(self, function: Callable[..., Awaitable[None]], *arguments: object) -> None:
        """Run a function whose error stops the worker in order, instead of cancelling all work."""
        try:
            await function(*arguments)
        except Exception as error:  # noqa: BLE001  (`run_shards` raises it)
            self._fail(error)

    async def _await_stop(self) -> None:
        if (stop := self._duty.stop) is not None:
            while not stop.is_set():  # noqa: ASYNC110  (see STOP_POLL_SECONDS)
                await trio.sleep(STOP_POLL_SECONDS)
            self._in_group.cancel()

    async def _take_part(self, watchers: trio.Nursery) -> None:
        group = self._group
        # Check everything first: a worker that joins only to fail would move others' shards.
        if isinstance(group.shards, int):
            self._refuse_excess(group.shards)
            self._shards = [str(number) for number in range(group.shards)]
        else:
            spawn(watchers, self._guarded, self._follow_list, group.shards)
            await self._changed.wait()
        await group.compare_definition()
        async with group.join() as member:
            member._on_admission = self._on_admission  # noqa: SLF001
            spawn(watchers, self._guarded, self._follow_members)
            while True:
                await self._changed.wait()
                self._changed = trio.Event()
                await self._reassign(member)

    def _on_admission(self, is_admitted: bool) -> None:  # noqa: FBT001
        if is_admitted:
            self._changed.set()
        else:
            self._own(())  # rule 7

    def _refuse_excess(self, count: int) -> None:
        if (excess := self._duty.excess(count)) is not None:
            raise ValueError(excess)

    async def _follow_members(self) -> None:
        group = self._group
        async with ChildrenWatch(group.calls, f"{group.full}/members") as states:
            async for names in states:
                await group.compare_definition()  # this worker may have joined again (rule 2)
                self._members = names or ()
                self._changed.set()

    async def _follow_list(self, path: str) -> None:
        async with ChildrenWatch(self._group.calls, path) as states:
            async for names in states:
                if names is None:
                    _log.warning(
                        "the list of shards %s does not exist, so the workers at %s have no work"
                        " until it is created",
                        path,
                        self._group.path,
                    )
                self._shards = self._within_limit(names or [])
                self._changed.set()

    def _within_limit(self, names: list[str]) -> Collection[str]:
        """Refuse a list that is too long. One child too many must not stop all running workers."""
        if self._shards is None:
            self._refuse_excess(len(names))
        elif (excess := self._duty.excess(len(names))) is not None:
            _log.error("the workers at %s ignore new shards: %s", self._group.path, excess)
            return set(names).intersection(self._shards)
        return names

    async def _reassign(self, member: Member) -> None:
        if self._members is None or self._shards is None or not member._is_admitted:  # noqa: SLF001
            return
        # A member whose znode was deleted registers again at once, so its shards need not move.
        workers = {*self._members, member.name}
        if len(self._shards) * len(workers) <= INLINE_PAIRS_MAX:
            owners = assign(self._shards, workers, self._rankings)
        else:
            owners = await run_blocking(assign, self._shards, workers, self._rankings)
        if member._is_admitted:  # noqa: SLF001  (rule 7: it may have changed meanwhile)
            self._own([name for name, owner in owners.items() if owner == member.name])

    def _own(self, names: Collection[str]) -> None:
        """Queue for these shards, and hand over all others (rule 4)."""
        self._assigned = set(names)
        for name, tenure in self._tenures.items():
            if name in self._assigned:
                continue
            if tenure.shard is None:
                tenure.waiting.cancel()
            elif not tenure.shard._stopping.is_set():  # noqa: SLF001
                tenure.shard._stopping.set()  # noqa: SLF001
                spawn(self._nursery, self._limit_hand_over, tenure.shard)
        for name in names:
            if name not in self._tenures:  # rule 3
                self._tenures[name] = _Tenure()
                spawn_unprotected(self._nursery, self._guarded, self._keep, name)

    async def _limit_hand_over(self, shard: Shard) -> None:
        """End work that outlasts the grace period (rule 5)."""
        with trio.move_on_after(self._duty.grace):
            await shard._work_ended.wait()  # noqa: SLF001
        if not shard._work_ended.is_set() and shard.lost is None:  # noqa: SLF001
            shard._resign()  # noqa: SLF001
            _log.warning(
                "the work of the shard %s has not returned %g s after it was asked to stop, and is"
                " being ended. No other worker gets the shard until it has ended: let it return"
                " when shard.stopping is true, or pass a longer grace",
                shard.path,
                self._duty.grace,
            )

    async def _keep(self, name: str) -> None:
        """Run a shard's work, again after each loss or error, while the shard is assigned."""
        tenure = self._tenures[name]
        restart = self._duty.restart
        pauses = None if restart is None else restart.pauses()
        pause: float | None = 0.0
        try:
            while name in self._assigned and not self._in_group.cancel_called:
                shard: Shard | None = None
                began = math.inf
                tenure.waiting = trio.CancelScope()
                try:
                    with tenure.waiting:
                        await trio.sleep(pause or 0)
                        async with self._group.lock(name) as shard:
                            began = trio.current_time()
                            await self._work(tenure, shard)
                except Exception as error:
                    pauses = renewed_pauses(pauses, restart, began)
                    pause = self._pause_after(error, name, shard, pauses)
                    if pause is None:
                        raise
                else:
                    pauses, pause = renewed_pauses(pauses, restart, began), 0.0
        finally:
            del self._tenures[name]

    async def _work(self, tenure: _Tenure, shard: Shard) -> None:
        await self._guarded(self._group.compare_definition)
        if self._in_group.cancel_called or tenure.waiting.cancel_called:
            return
        tenure.shard = shard
        try:
            while not shard.stopping:
                result: Any = self._duty.work(shard)  # a function that is not async has run already
                if isawaitable(result):
                    await result
                await shard.wait_stopping(RETURNED_SECONDS)
        finally:
            tenure.shard = None
            shard._work_ended.set()  # noqa: SLF001
            shard._stopping.set()  # noqa: SLF001  (for tasks and threads that outlive the work)

    def _pause_after(
        self, error: Exception, name: str, shard: Shard | None, pauses: Iterator[float] | None
    ) -> float | None:
        """Log an error, and return the pause before the next try; None if there is to be none."""
        if isinstance(error, LockLost) and shard is not None and shard.lost != BLOCK_ENDED:
            _log.warning(
                "the shard %s is lost. Its work may have overlapped with the next owner's, and a"
                " thread or process that the work has started may still run: %s",
                name,
                error,
            )
            return 0.0
        pause = None if pauses is None else next(pauses, None)
        if pause is None or (shard is None and isinstance(error, ClientClosed)):
            error.add_note(f"in the shard {name} of {self._group.path}")
            return None
        sequel = (
            f", so run_shards tries it again in {pause:.1f} s"
            if name in self._assigned
            else " during its hand-over, so check its last batch"
        )
        _log.warning(
            "the shard %s of %s has failed%s: %r",
            name,
            self._group.path,
            sequel,
            error,
            exc_info=error,
        )
        return pause


async def run_shards(group: Group, duty: Duty) -> None:
    """Be a worker until `duty.stop` is set or an error stops it, and all its work has ended."""
    try:
        async with trio.open_nursery() as nursery:
            worker = Worker(group, duty, nursery)
            await worker.run()
    except BaseExceptionGroup as errors:
        # Ctrl-C and SystemExit must leave the call as themselves, not in the nurseries' groups.
        cause = without(errors, trio.Cancelled)
        while isinstance(cause, BaseExceptionGroup):
            cause = cause.exceptions[0]
        if cause is None:
            await trio.lowlevel.checkpoint_if_cancelled()
            raise
        raise cause from cause.__cause__
    if worker.failure is not None:
        raise worker.failure
