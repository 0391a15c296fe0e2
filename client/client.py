"""The client: a session, and all that can be done with it.

`connect` begins one; see `client.recipes` for how locks and the like work.
"""

import math
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import TypeVar, Unpack, get_args

import attrs
import trio

from coord.client.arguments import (
    refuse_fraction,
    refuse_no_function,
    refuse_no_number,
    refuse_odd_data,
    refuse_odd_flags,
    refuse_odd_session,
)
from coord.client.cache import Cache, open_cache
from coord.client.calls import Calls
from coord.client.config import ClientConfig, OpenStream, Overrides, encrypted
from coord.client.connection import PendingRequest
from coord.client.ending import PROCESS
from coord.client.ensemble import follow
from coord.client.errors import Away
from coord.client.events import Event, Events, FilledEvents, Resynced
from coord.client.instruments import ClientStanding, Instrument, Instruments, State
from coord.client.operations import Operations
from coord.client.recipes.barriers import Barrier, DoubleBarrier, Round, entered
from coord.client.recipes.description import LockDescription, describe
from coord.client.recipes.discovery import (
    EJECT_AFTER,
    EJECT_SECONDS,
    Discovery,
    StrategyName,
    discovery,
)
from coord.client.recipes.election import Backoff, Observation, Term, run_leader
from coord.client.recipes.fence import StoredFence
from coord.client.recipes.health import CHECK_SECONDS, HealthCheck
from coord.client.recipes.keeping import KEPT_SECONDS, Kept, keeping
from coord.client.recipes.layouts import (
    ELECTIONS,
    LOCKS,
    SEEN,
    SEMAPHORES,
    SHARED,
    Layout,
    LayoutName,
    layout_of,
)
from coord.client.recipes.lease import Lease, LeaseContender, leased
from coord.client.recipes.leftovers import Janitor
from coord.client.recipes.lines import Lines
from coord.client.recipes.locks import Held, ReadHeld, hold, hold_all
from coord.client.recipes.membership import Member, Members, membership
from coord.client.recipes.queue import Queue
from coord.client.recipes.semaphore import Semaphore
from coord.client.recipes.values import Counter, Value
from coord.client.recipes.work_queue import (
    ATTEMPTS,
    BUCKET_ENTRIES,
    Claims,
    QueuePaths,
    WorkQueue,
)
from coord.client.scopes import is_made_of, scope
from coord.client.servers import open_any
from coord.client.session import Clock, ExportedSession, Prove, Session
from coord.client.session_loop import ConnectSettings, SessionLoop
from coord.client.typed import JSON, Codec, ConfigWatch, Typed
from coord.client.waiting import patiently, waiting_for
from coord.client.watch_registry import WatchRegistry
from coord.client.watches import ChildrenWatch, Iteration, TreeWatch, Watch
from coord.clock import boottime, steady_trio

T = TypeVar("T")
Result = TypeVar("Result")


class Client(Operations):
    """A client of an ensemble, for as long as the block of `connect` runs.

        async with connect("host:2181") as zk:
            path = await zk.create("/jobs/job-", b"resize 7", sequence=True)
            print(path, await zk.get(path))

    Any call may raise NoAuth, and ValueError for an argument that cannot be. A write may raise
    QuotaExceeded; NoChildrenForEphemerals, where an ancestor is ephemeral; NotReadOnly, while
    `state` is READ_ONLY; and OutcomeUnknown, when its reply was lost. After the end all raise
    ClientClosed, in a fork ForeignUse, and with when_away="fail", without a connection, Away.

    Recipes, from `lock` on, wait while there is no connection, for as long as the caller's cancel
    scope permits, and leave nothing behind when they are cancelled. They create their path, and its
    ancestors, where they are missing.

    What can be held, as a lock, is an async context manager. Acquiring waits in a fair queue;
    without `wait` it looks first, and raises trio.WouldBlock instead of waiting; with `wait=3`
    after 3 s. When the hold can no longer be proved, the body is cancelled and LockLost raised.
    A task that asks for what it holds already gets a RuntimeError instead of waiting for itself.
    The arguments that all share:

    data: tells others who holds it.
    layout: how its znode is named. In our own layout it contends with kazoo's and Curator's, too,
        and go-zookeeper's Lock fails beside it; in another one with that library's alone; "zk" is
        go-zookeeper. ValueError where that one has no such recipe.
    prove: which replies prove the hold, if not those that `connect` was told.
    """

    def __init__(self, calls: Calls, nursery: trio.Nursery, janitor: Janitor) -> None:
        super().__init__(calls)
        self._nursery = nursery
        self._janitor = janitor
        self._lines = Lines()
        self._members: set[str] = set()

    @property
    def session(self) -> Session:
        """The session: another object after this one has expired.

            print(hex(zk.session.id), zk.session.timeout)

        Raises Away when there has been none yet, as only read-only servers were found.
        """
        session = self._calls.loop.session
        if session is None:
            raise Away("there is no session yet")
        return session

    def export_session(self) -> ExportedSession:
        """Leave the session open at the end of the block; return what resumes it elsewhere.

            exported = zk.export_session()
            print(exported.id, exported.timeout, exported.zxid, len(exported.password))

        Its ephemeral znodes stay until it is resumed with `connect(..., session=exported)`, or has
        expired. What is held is given back with its block as ever; what a process held when it was
        killed, once the session is resumed and its timeout has passed. Two clients would take the
        session from each other, so end this one's block first. Raises Away as `session` does.
        """
        return self._calls.loop.export(self.session)

    @property
    def state(self) -> State:
        """How the client stands to the servers: `if zk.state is State.READ_ONLY: ...`.

        if zk.state is not State.CONNECTED:
            print("what is read may be old, or waits")
        """
        return self._calls.loop.state

    @property
    def standing(self) -> ClientStanding:
        """The state, for how long there has been a connection or none, and why there is none.

            print(zk.standing)  # as "away for 3.2 s: a:2181: Connection refused"

        Whoever wants to hear of changes gives `connect` an instrument: see `Instrument.state`.
        """
        loop, state = self._calls.loop, self.state
        reasons = {State.AWAY: loop.why_away, State.EXPIRED: loop.why_away}
        reasons[State.CLOSED] = "the block of connect has ended"
        return ClientStanding(state, trio.current_time() - loop.since, reasons.get(state, ""))

    def pending(self) -> list[PendingRequest]:
        """Return the requests that have no outcome yet: those sent in their order, then the others.

            with trio.move_on_after(5) as patience:
                await zk.create("/jobs/8")
            if patience.cancelled_caught:
                log.warning("still waiting for %s", [str(each) for each in zk.pending()])

        What was cancelled after it was sent stays until its reply comes, for it may be carried out.
        """
        return [
            attrs.evolve(each, path=self._user_path(each.path))
            for each in self._calls.loop.pending()
        ]

    def watch(self, path: str) -> Watch:
        """Iterate over the states of a znode: `Znode`, or None while it is missing.

            async for znode in zk.watch("/app/settings"):
                print("gone" if znode is None else znode.data)

        path: the znode.
        """
        return Watch(self._calls, self._full(path))

    def watch_children(self, path: str) -> ChildrenWatch:
        """Iterate over the names of children, sorted, or None while the parent is missing.

            async for names in zk.watch_children("/jobs"):
                print(names or "nothing to do")

        path: the znode.
        """
        return ChildrenWatch(self._calls, self._full(path))

    def watch_tree(self, path: str) -> TreeWatch:
        """Iterate over the states of a subtree: `Tree`, empty while there is none.

            async for tree in zk.watch_tree("/app"):
                print(tree.zxid, dict(tree))

        Each is all of the subtree as it was at one moment. Raises NoAuth for a root that this
        client may not read; what it may not read below is left out.

        path: the root of the subtree.
        """
        return TreeWatch(self._calls, self._full(path))

    def cache(self, path: str) -> AbstractAsyncContextManager[Cache]:
        """Keep a subtree at hand while a block runs: a mapping of the paths below `path`.

            async with zk.cache("/services/web") as cache:
                hosts = [cache[f"/{name}"].data for name in cache.children()]

        The block begins when all has been read. Raises NoAuth as `watch_tree`.
        """
        return open_cache(self._calls, self._full(path), self._nursery)

    def events(
        self, path: str, *, recursive: bool = False, fill: bool = False
    ) -> Iteration[Event | Resynced]:
        """Iterate over each `Event` of a znode, or also of all below it, and over `Resynced`.

            async for event in zk.events("/app", recursive=True, fill=True):
                if isinstance(event, client.Event):
                    print(event.kind.name, event.path)

        With `fill`, the Stats of the znodes are held, and what changed within a gap makes synthetic
        events after `Resynced`. Raises Unimplemented with ZooKeeper before 3.6.

        path: the znode.
        recursive: whether also those of all below it.
        """
        refuse_odd_flags(recursive=recursive, fill=fill)
        events = FilledEvents if fill else Events
        return events(self._calls, self._full(path), self._chroot, recursive=recursive)

    def config(self, path: str, cls: type[T], *, codec: Codec = JSON) -> ConfigWatch[T]:
        """Iterate over the states of a configuration: objects of a class, or `BadConfig`.

            async for settings in zk.config("/app/settings", Settings):
                if isinstance(settings, client.BadConfig):
                    log.warning("%s; going on as before", settings.problems)

        Bad or missing data are a value that says all that is wrong and keeps the last good one.

        path: the znode.
        codec: what the bytes are: JSON, if not another one.
        """
        return ConfigWatch(self._calls, self._full(path), path, cls, codec)

    def typed(self, path: str, cls: type[T], *, codec: Codec = JSON) -> Typed[T]:
        """Return a znode as an object of a class, to get, create, update and watch.

            service = zk.typed("/services/web", Service)
            await service.update(lambda old: attrs.evolve(old, port=8080))

        `codec` says what the bytes are: JSON of attrs classes and plain types, if not another one.

        path: the znode.
        """
        full = self._full(path)
        return Typed(self, self._calls, full, path, cls, codec, self._lines)

    def lock(
        self,
        path: str,
        data: bytes = b"",
        *,
        layout: LayoutName = "coord",
        wait: bool | float = True,
        prove: Prove | None = None,
    ) -> AbstractAsyncContextManager[Held]:
        """Hold a lock, alone.

            async with zk.lock("/locks/nightly", b"host 7") as held:
                await work(held.token)

        path: the lock.
        data: what others see of the holder.
        layout: with whose locks it contends: see `Client`.
        wait: False: raise trio.WouldBlock instead of waiting; a number: after so many seconds.
        prove: which replies prove the hold, "sync" or "ping"; None: as `connect` was told.

        Raises LockLost when the hold is lost, RuntimeError for a task that holds it already.
        """
        queue = self._queue(path, layout_of(LOCKS, layout, "lock"), data, prove)
        return patiently(wait, partial(hold, Held, path, queue))

    def write_lock(
        self,
        path: str,
        data: bytes = b"",
        *,
        layout: LayoutName = "coord",
        wait: bool | float = True,
        prove: Prove | None = None,
    ) -> AbstractAsyncContextManager[Held]:
        """Hold a read/write lock alone: no other writer is inside, and no reader.

            async with zk.write_lock("/locks/table") as held:
                await held.client.set("/table", b"...")

        In the layout "coord" this is `lock`.

        path: the lock.
        data: what others see of the holder.
        wait: False: raise trio.WouldBlock instead of waiting; a number: after so many seconds.
        prove: which replies prove the hold, "sync" or "ping"; None: as `connect` was told.

        Raises LockLost when the hold is lost, RuntimeError for a task that holds it already.
        """
        queue = self._queue(path, layout_of(SHARED, layout, "read/write lock"), data, prove)
        return patiently(wait, partial(hold, Held, path, queue))

    def read_lock(
        self,
        path: str,
        data: bytes = b"",
        *,
        layout: LayoutName = "coord",
        wait: bool | float = True,
        prove: Prove | None = None,
    ) -> AbstractAsyncContextManager[ReadHeld]:
        """Hold a read/write lock together with others that read.

            async with zk.read_lock("/locks/table") as held:
                rows = await read_table()
                async with held.upgrade():
                    await write_table(rows)

        One that comes after somebody who waits to write waits for that one. See `ReadHeld.upgrade`.
        Raises LockLost when the hold is lost, RuntimeError for a task that holds it already.

        path: the lock.
        data: what others see of the holder.
        layout: with whose locks it contends: see `Client`.
        wait: False: raise trio.WouldBlock instead of waiting; a number: after so many seconds.
        prove: which replies prove the hold, "sync" or "ping"; None: as `connect` was told.
        """
        queue = self._queue(path, layout_of(SHARED, layout, "read/write lock"), data, prove)
        return patiently(wait, partial(hold, ReadHeld, path, attrs.evolve(queue, kind="read")))

    def lock_all(
        self,
        paths: Sequence[str],
        data: bytes = b"",
        *,
        layout: LayoutName = "coord",
        wait: bool | float = True,
        prove: Prove | None = None,
    ) -> AbstractAsyncContextManager[tuple[Held, ...]]:
        """Hold several locks, all or none; the holds come in the order of the sorted paths.

            async with zk.lock_all(["/accounts/7", "/accounts/3"]) as (three, seven):
                await transfer(three.token, seven.token)

        Everybody acquires them in the same order, so that nobody waits in a circle. ValueError
        when a path is named twice.

        data: what others see of the holder.
        layout: with whose locks it contends: see `Client`.
        wait: False: raise trio.WouldBlock instead of waiting; a number: after so many seconds.
        prove: which replies prove the hold, "sync" or "ping"; None: as `connect` was told.

        Raises LockLost when the hold is lost, RuntimeError for a task that holds it already.
        """
        if isinstance(paths, str):
            raise ValueError(f"paths must be a list: [{paths!r}]")  # noqa: TRY004
        if len(set(paths)) != len(paths):
            raise ValueError("a lock is named twice")
        chosen = layout_of(LOCKS, layout, "lock")
        queues = [(path, self._queue(path, chosen, data, prove)) for path in sorted(paths)]
        return patiently(wait, partial(hold_all, queues))

    def semaphore(
        self,
        path: str,
        limit: int | None = None,
        data: bytes = b"",
        *,
        layout: LayoutName = "coord",
        wait: bool | float = True,
        prove: Prove | None = None,
    ) -> AbstractAsyncContextManager[Held]:
        """Hold one of the permits of a semaphore.

            async with zk.semaphore("/limits/exports", 3):
                await export()

        path: the semaphore.
        limit: how many hold a permit at once, where that is not known yet. It is kept in the data
            of the znode, and what stands there counts: `set_limit` changes it. ValueError when
            there is none and None is given. In Curator's layout it is not kept: all must say the
            same.
        wait: False: raise trio.WouldBlock instead of waiting; a number: after so many seconds.
        prove: which replies prove the hold, "sync" or "ping"; None: as `connect` was told.

        Raises LockLost when the permit is lost, and ValueError while kazoo or Curator has a
        semaphore on this path: `layout` must say so.
        """
        chosen = layout_of(SEMAPHORES, layout, "semaphore")
        if limit is not None:
            refuse_fraction("limit", limit)
        if limit is not None and limit < 1:
            raise ValueError(f"a semaphore that admits {limit}")
        if limit is None and chosen.limit is None:
            raise ValueError(f"layout {layout!r} keeps no limit: it must be given")
        full = self._below_root(path)
        door = self._queue(path, chosen.door_layout, data, prove)
        semaphore = Semaphore(
            *self._shared(prove),
            attrs.evolve(door, parent=chosen.door.format(path=full)),
            chosen.permits.format(path=full),
            chosen,
            None if chosen.limit is None else chosen.limit.format(path=full),
            limit,
        )
        return patiently(wait, partial(hold, Held, path, semaphore))

    async def set_limit(self, path: str, limit: int) -> None:
        """Change the limit of a semaphore, which counts at once for all that want a permit.

            await zk.set_limit("/limits/exports", 5)

        When it is lowered, nobody loses a permit; none is given until enough have come back.

        path: the semaphore.
        """
        refuse_fraction("limit", limit)
        if limit < 0:
            raise ValueError(f"a semaphore that admits {limit}")
        await self.ensure_path(path)
        await self.set(path, b"%d" % limit, idempotent=True)

    def lead(
        self,
        path: str,
        data: bytes = b"",
        *,
        layout: LayoutName = "coord",
        wait: bool | float = True,
        prove: Prove | None = None,
    ) -> AbstractAsyncContextManager[Term]:
        """Lead.

            async with zk.lead("/svc", b"host:80") as term:
                await serve(term.token)

        `data` is what those who `observe` get to see, until `term.update(data)` changes it;
        `term.resign()` ends the term from within, and `term.resign_to(data)` in favour of another.

        path: the election.
        layout: with whose locks it contends: see `Client`.
        wait: False: raise trio.WouldBlock instead of waiting; a number: after so many seconds.
        prove: which replies prove the hold, "sync" or "ping"; None: as `connect` was told.

        Raises LockLost when the hold is lost, RuntimeError for a task that holds it already.
        """
        queue = self._queue(path, layout_of(ELECTIONS, layout, "election"), data, prove)
        return patiently(wait, partial(hold, Term, path, queue))

    def observe(self, path: str, *, layout: LayoutName = "coord") -> Observation:
        """Iterate over who leads: `Leader`, or None while nobody does.

            async for leader in zk.observe("/svc"):
                print("nobody" if leader is None else leader.data)

        path: the election.
        layout: with whose locks it contends: see `Client`.
        """
        chosen = layout_of(ELECTIONS, layout, "election")
        return Observation(self._queue(path, chosen, b"", None))

    async def run_leader(
        self,
        path: str,
        work: Callable[[Term], Awaitable[Result]],
        data: bytes = b"",
        *,
        restart: Backoff | None = None,
        layout: LayoutName = "coord",
        prove: Prove | None = None,
    ) -> Result:
        """Lead and call `work(term)`, again after each loss; return what it returns in the end.

            await zk.run_leader("/svc", serve, b"host:80", restart=Backoff(longest=60))

        path: the election.
        work: is cancelled when the leadership is lost, or when it has called `term.resign()`.
        data: what those who `observe` see.
        restart: how long to pause after an error of `work` before standing again; None: an error
            ends it. The last error is raised when there are no more pauses.
        layout: with whose locks it contends: see `Client`.
        prove: which replies prove the hold, "sync" or "ping"; None: as `connect` was told.
        """
        refuse_no_function("work", work)
        lead = partial(self.lead, path, data, layout=layout, prove=prove)
        return await run_leader(lead, work, restart)

    def fence(self, path: str) -> StoredFence:
        """Keep the highest fencing token seen in a znode, which is created where it is missing.

            await zk.fence("/fences/printer").admit(token)

        See `StoredFence.admit`; `client.Fence` is the same in memory.

        path: the znode with the highest token.
        """
        self._full(path)
        return StoredFence(self, path)

    async def describe_lock(self, path: str, *, layout: LayoutName = "coord") -> LockDescription:
        """Return who holds a lock, shared or not, or leads, and who waits, first ones first.

            lock = await zk.describe_lock("/locks/nightly")
            print([(each.data, each.age_seconds()) for each in lock.holders])

        path: the lock.
        layout: with whose locks it contends: see `Client`.
        """
        return await describe(self._queue(path, layout_of(SEEN, layout, "lock"), b"", None), path)

    def value(self, path: str) -> Value:
        """Return bytes that many change, exactly once each.

            cursor = zk.value("/jobs/cursor")
            await cursor.update(lambda data: data + b".")

        path: the znode.
        """
        return Value(self._calls, self._below_root(path), self._lines)

    def counter(self, path: str) -> Counter:
        """Return a number that many count, exactly once each.

            served = await zk.counter("/served").add(1)

        path: the znode.
        """
        return Counter(self.value(path), path)

    def barrier(self, path: str) -> Barrier:
        """Return a barrier that is closed while a znode is there.

            async with zk.barrier("/migration").closed():
                await migrate()

        and wherever nobody shall go on meanwhile: `await zk.barrier("/migration").wait()`.

        path: the barrier.
        """
        return Barrier(path, self._below_root(path), self._calls, self._janitor)

    def double_barrier(
        self, path: str, count: int, *, prove: Prove | None = None
    ) -> AbstractAsyncContextManager[Round]:
        """Begin together with others, and go on together when all have ended.

            async with zk.double_barrier("/phases/1", 3) as together:
                await work_on_part(together.number, together.count)

        The block begins once `count` are there, and what follows it once all of their blocks have
        ended. A body that raises leaves at once. When the session is lost inside, the body is
        cancelled and LockLost raised; outside, it is waited for anew. Raises ValueError for a count
        below 1 or above 1000, and while somebody waits there with kazoo's.

        path: the barrier.
        prove: which replies prove the hold, "sync" or "ping"; None: as `connect` was told.
        """
        refuse_fraction("count", count)
        return entered(DoubleBarrier(*self._shared(prove), self._below_root(path), count), path)

    def member(
        self,
        path: str,
        data: bytes = b"",
        *,
        name: str | None = None,
        check: Callable[[], object] | None = None,
        check_seconds: float = CHECK_SECONDS,
    ) -> AbstractAsyncContextManager[Member]:
        """Be a member of a group while a block runs, session after session.

            async with zk.member("/workers", b"idle", name="host-7") as me:
                await me.update(b"busy")

        The block begins when the znode is there; one that an earlier process of that name has left
        is waited for.

        path: the group.
        data: what it says of itself.
        name: that of the znode; None: one that nobody has.
        check: asked whether the member works; it is in the group only while this passes. It fails
            when it returns False, raises an error, or takes longer than `check_seconds`. One that
            is not async runs in a thread. The block then begins at once.
        check_seconds: how long between two checks; 10 if not said otherwise.

        Raises RuntimeError when this client is that member already, and what the servers raise when
        they refuse the znode, also later, to end the block.
        """
        unique = name or f"{uuid.uuid4().hex}__party__"  # kazoo's Party looks for this ending
        if not isinstance(unique, str) or "/" in unique:
            raise ValueError(f"{name!r} is no name for a member: write a text without slashes")
        own = f"{path.rstrip('/')}/{unique}"
        make = partial(Member, self._calls, own, self._full(own), data, self._members)
        if check is not None:
            refuse_no_function("check", check)
        health = None if check is None else HealthCheck(check, check_seconds)
        return membership(make, self._nursery, self._janitor, health)

    def members(self, path: str) -> Members:
        """Iterate over who the members of a group are: name and data of each.

            async for members in zk.members("/workers"):
                print(sorted(members))

        Empty while there is no such group.

        path: the group.
        """
        return Members(self._calls, self._full(path))

    def discover(
        self,
        path: str,
        strategy: StrategyName = "round_robin",
        *,
        eject_after: int = EJECT_AFTER,
        eject_seconds: float = EJECT_SECONDS,
    ) -> AbstractAsyncContextManager[Discovery]:
        """Find the instances of a service while a block runs, and pick those that work.

            async with zk.discover("/services/web") as web:
                with web.using() as instance:
                    await ask(instance.address)

        path: the service, a group of members.
        strategy: how one is picked; all heed the weights.
        eject_after: failures on end after which an instance is not picked for a while.
        eject_seconds: for how long the first time; twice as long each next time.
        """
        make = partial(Discovery, path=path, strategy=strategy, eject_after=eject_after,
                       eject_seconds=eject_seconds)  # fmt: skip
        return discovery(self._calls, self._full(path), self._nursery, make)

    def queue(
        self,
        path: str,
        *,
        attempts: int = ATTEMPTS,
        bucket_entries: int = BUCKET_ENTRIES,
        prove: Prove | None = None,
    ) -> WorkQueue:
        """Return a queue of work, whose entries are claimed by one worker at a time.

            queue = zk.queue("/jobs")
            await queue.put(b"resize 7")
            async with queue.claim() as claim:
                await resize(claim.data)

        path: the queue.
        attempts: how often an entry is claimed before it is put with the dead.
        bucket_entries: how many entries share a parent.
        prove: which replies prove a claim, if not those that `connect` was told.

        Raises ValueError when either number is below 1.
        """
        for name, number in (("attempts", attempts), ("bucket_entries", bucket_entries)):
            refuse_no_number(name, number)
            if number < 1:
                raise ValueError(f"{name} must be 1 at least, not {number}")
        places = QueuePaths.below(self._below_root(path))
        claims = Claims(*self._shared(prove), places, attempts, self._full)
        return WorkQueue(path, self._calls, places, claims, bucket_entries)

    def lease(
        self, path: str, seconds: float, data: bytes = b"", *, wait: bool | float = True
    ) -> AbstractAsyncContextManager[Lease]:
        """Hold something while a block runs, for so many seconds at a time, across sessions.

            async with zk.lease("/leases/report", 60, b"host 7") as lease:
                await write_report(lease.token)

        It is renewed three times as often as needed, by the servers' clock, and outlives lost
        sessions; when it cannot be renewed in time, the body is cancelled and LockLost raised.
        Waits until it is free; without `wait` raises trio.WouldBlock. Whoever dies holding it keeps
        it for up to `seconds`. ValueError when that is not above 0, RuntimeError for a task that
        holds it already.

        path: the lease. Its znode is for that alone: other data in it are replaced.
        data: what others see of the holder.
        """
        refuse_odd_data(data)
        refuse_no_number("seconds", seconds)
        door = self._queue(path, LOCKS["kazoo"], data, None)
        leasing = LeaseContender(*self._shared(None), door, seconds)
        return patiently(wait, partial(leased, leasing, path))

    def keep(
        self, path: str, data: bytes = b"", seconds: float = KEPT_SECONDS
    ) -> AbstractAsyncContextManager[Kept]:
        """Keep a znode while a block runs, and no longer than so many seconds after a crash.

            async with zk.keep("/tasks/7/owner", b"host 7", 60) as kept:
                await kept.update(b"host 7, half done")

        It outlives lost sessions, where an ephemeral one would be missing for a while.

        path: the znode.
        data: what it holds at first.
        seconds: how long it stands without being renewed; 30 if not said otherwise. One that was
            there before keeps the time that it was made with.

        Raises Unimplemented where the servers do not permit a time to live, and what else they
        raise when they refuse the znode, also later, to end the block. ValueError when `seconds` is
        not above 0.
        """
        refuse_no_number("seconds", seconds)
        if not 0 < seconds < math.inf:
            raise ValueError(f"a znode is kept for some seconds, not for {seconds}")
        full = self._below_root(path)
        return keeping(self._calls, self._janitor, self._nursery, full, data, seconds)

    def _queue(self, path: str, layout: Layout, data: bytes, prove: Prove | None) -> Queue:
        refuse_odd_data(data)
        return Queue(*self._shared(prove), self._below_root(path), layout, data)

    def _shared(self, prove: Prove | None) -> tuple[Calls, Janitor, Lines, trio.Nursery, Prove]:
        """Return what every `Acquirer` of this client is made with."""
        if prove not in (None, *get_args(Prove)):
            raise ValueError(f'prove must be "sync" or "ping", not {prove!r}')
        prove = prove or self._calls.loop.settings.config.prove
        return self._calls, self._janitor, self._lines, self._nursery, prove

    def _below_root(self, path: str) -> str:
        full = self._full(path)
        if full == "/":
            raise ValueError("the root cannot be used for this")
        return full


class ConnectOptions(Overrides, total=False):
    """The keyword arguments of `connect`, for what passes them on."""

    instruments: Iterable[Instrument]
    session: ExportedSession | None
    open_stream: OpenStream
    clock: Clock


@scope
async def connect(
    hosts: str | ClientConfig,
    *,
    instruments: Iterable[Instrument] = (),
    session: ExportedSession | None = None,
    open_stream: OpenStream = open_any,
    clock: Clock = boottime,
    **overrides: Unpack[Overrides],
) -> AsyncIterator[Client]:
    """Keep a session while a block runs.

        async with connect("host:2181,host:2182/chroot", session_timeout=6) as zk:
            await zk.create("/a", b"1")

    Waits until there is a session, for as long as `connect_timeout` and the caller's cancel scope
    permit; after 5 s the log says what keeps each server from serving. Every task of the client
    ends with the block, and the session is closed. A connection that breaks is made anew and the
    session resumed; a session that has expired is followed by a new one.

    hosts: a connection string, a URL, or a configuration: see `ClientConfig`.
    instruments: are told of what the client does: see `Instrument`.
    session: what `Client.export_session` returned elsewhere: that session is resumed, or, where it
        has expired, followed by a new one; the id tells. If its client was killed while it held
        something, that is given back after the timeout (ZooKeeper's servers: since 3.6).
    open_stream: for other transports; with `tls` set, what it returns is encrypted.
    clock: for tests.
    overrides: settings that differ from those in `hosts`, by the names of the fields there.

    Raises ClientConfigError with all faults of the settings, and Away after `connect_timeout`.
    """
    refuse_odd_session(session)
    config = attrs.evolve(ClientConfig.of(hosts), **overrides)
    async with running(config, instruments, session, open_stream, clock) as zk:
        loop = zk._calls.loop  # noqa: SLF001
        with waiting_for("a session", loop):
            await loop.connected()
        yield zk


@scope
async def running(
    config: ClientConfig,
    instruments: Iterable[Instrument] = (),
    session: ExportedSession | None = None,
    open_stream: OpenStream = open_any,
    clock: Clock = boottime,
) -> AsyncIterator[Client]:
    """Run the tasks of a client while a block runs, which begins before there is a connection."""
    steady_trio()
    uses_dns = open_stream is open_any
    if config.tls is not None:
        open_stream = encrypted(open_stream, config.tls)
    watches = WatchRegistry()
    loop = SessionLoop(
        ConnectSettings(config, open_stream, clock, Instruments(instruments), session, uses_dns),
        watches,
    )
    calls = Calls(loop, watches)
    janitor = Janitor(calls)
    error: BaseException | None = None
    try:
        async with trio.open_nursery() as nursery:
            # Takes no time. Were it cancelled, what it shields would never come to this nursery.
            with trio.CancelScope(shield=True):
                background = await nursery.start(_background, loop)
            background.start_soon(janitor.run)
            if session is not None and loop.session is not None:
                background.start_soon(janitor.inherit, loop.session, session.timeout)
            if config.follow_members:
                background.start_soon(follow, calls, loop.follow_members)
            try:
                yield Client(calls, background, janitor)
            except BaseException as raised:
                error = raised
                raise
            finally:
                await loop.close(janitor.finish)
                background.cancel_scope.cancel()
    except BaseExceptionGroup as group:
        if not is_made_of(group, error):
            error = _only(group)
    if error is not None:
        raise error  # as the body raised it: the nursery is nobody's business


def _only(error: BaseException) -> BaseException:
    """Return the one error within groups, or the group of several."""
    while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
        error = error.exceptions[0]
    return error


async def _background(
    loop: SessionLoop, task_status: trio.TaskStatus[trio.Nursery] = trio.TASK_STATUS_IGNORED
) -> None:
    """Run the tasks of a client, until `connect` cancels them at the very end.

    A cancellation from outside reaches the body first: locks are released, and the session is
    closed, over the connection these tasks keep. All of that is limited in time.
    """
    with trio.CancelScope(shield=True), PROCESS.housing(loop):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(loop.run)
            task_status.started(nursery)
