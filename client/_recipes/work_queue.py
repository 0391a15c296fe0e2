"""A work queue: each entry is put once, and claimed by one worker at a time.

The children of the queue's znode, where a marker is a random id:

    entries/BUCKET/ID-NUMBER   an entry; its version counts its claims
    taken/ID-NUMBER            a claim; ephemeral, with the claim's marker as data
    dead/BUCKET/ID-NUMBER      an entry that was claimed too often and never finished
    marks/op-once-MARKER       shows after a lost reply that a put or `finish` was applied:
                               see `exactly_once`

1. A bucket takes BUCKET_ENTRIES entries, so that its names always fit into a packet. Then the next
   bucket is created. The newest bucket is never deleted, so bucket numbers only grow.
2. A claim is one multi. It creates `taken/...`, which only one worker can, and raises the entry's
   version.
3. One multi deletes an entry and its claim, conditional on the version that the claim gave the
   entry. A worker that has lost its claim can therefore neither finish the entry nor delete another
   worker's claim.
4. An unfinished claim ends with its block or its session, and the entry is free again. An entry
   that has used up its attempts moves to `dead`.
5. kazoo's queues at the same path consume none of our znodes. Its Queue tries the first child,
   `dead`, and cannot delete it, because `dead` always has a bucket. Its LockingQueue sees each
   bucket as an entry that is claimed already, because we create `taken/BUCKET` before the bucket.
   We raise ValueError if kazoo has entries of its own in the queue.
6. A claim uses up an attempt even if no body runs, so a timeout must not interrupt its multi. A
   worker sends none later than LATEST_CLAIM_SECONDS after its timeout. An attempt is never given
   back: with a lower version, a worker that has lost its claim could finish the entry (rule 3).

Limits: this is no message broker. Each put and each released claim wakes all waiting workers, which
read again. That suits dozens of workers and hundreds of entries per second, not more. The oldest
entry comes first, but only roughly when many clients put or claim at once. An entry holds less than
a megabyte. There can be some ten thousand claims at once, and as many buckets. After a lost session
an entry may be worked on twice; `claim.finish()` writes the result exactly once.
"""

import logging
import random
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, suppress
from datetime import timedelta
from functools import partial
from typing import Any

import attrs
import trio

from coord.base.frozen import define, frozen, record
from coord.base.parallel import results_of
from coord.base.wire.errors import (
    BadVersion,
    NodeExists,
    NoNode,
    NotEmpty,
    SessionExpired,
    ZooKeeperError,
)
from coord.base.wire.multi import MultiOperation
from coord.base.wire.numbers import CreateFlag, OpCode, WatcherType
from coord.base.wire.requests import CheckRequest, DeleteRequest
from coord.client._base.diagnosis.scopes import scope
from coord.client._base.errors import DELETED, ClientClosed, LockLost, MultiFailed, ReplyLost
from coord.client._base.session import Session
from coord.client._base.znodes import Znode, new_marker
from coord.client._locks.locks import Held
from coord.client._locks.queue.holding import Acquirer
from coord.client._locks.queue.own_znodes import SharedName
from coord.client._process.interception import notice_call, noticing_use
from coord.client._requests.calls import Calls
from coord.client._requests.waiting import (
    TURN_SECONDS,
    Deadlines,
    WaitOver,
    waiting_for,
    with_deadlines,
)
from coord.client._requests.watch_set import WatchSet
from coord.client._znodes import exactly_once, multi
from coord.client._znodes.transactions import Guard, Paths, Standing, Transaction, demanded

_log = logging.getLogger("coord.client.recipes.work_queue")

ATTEMPTS = 5
BUCKET_ENTRIES = 1000
"""The entries per bucket: 50 kB of names, where a packet holds a megabyte."""

SWEEP_EVERY = 100
"""A client deletes abandoned children of `marks` once in this many puts."""

LATEST_CLAIM_SECONDS = TURN_SECONDS / 2
"""The other half of a late turn is for the server's reply."""

TRIES_MAX = 8
"""A worker lists a bucket again after it has lost the race for this many entries."""


@frozen
class Entry:
    """An entry of a queue.

    for entry in await zk.queue("/work").dead():
        print(entry.id, entry.data)
    """

    id: str
    """What `put` returned."""
    data: bytes
    """The data that were put."""


def _by_age(name: str) -> tuple[int, str]:
    return int(name.rpartition("-")[2]), name


def _id_of(name: str) -> str:
    return name.rpartition("-")[0]


class Claimed(SharedName):
    """The znode of a claim, and its entry."""

    def __init__(self, session: Session, path: str, bucket: str, entry: str, znode: Znode) -> None:
        """entry, znode: the path of the entry, and what was read there."""
        super().__init__(session, path.rpartition("/")[0], new_marker(), path)
        self.bucket = bucket
        self.entry = entry
        self.data = znode.data
        self.attempt = znode.stat.version + 1
        """How often it was claimed, this claim included. This is the entry's version."""

    @property
    def deletes(self) -> tuple[MultiOperation, MultiOperation]:
        """The writes that delete the entry and the claim, unless it was claimed again."""
        return multi.delete(self.entry, self.attempt), multi.delete(self.path)


@define(eq=False)
class Claim(Held):
    """An entry of a queue, while its block runs.

    async with zk.queue("/work").claim() as claim:
        print(claim.id, claim.attempt, claim.is_last_attempt)
        await resize(claim.data)
    print(claim.is_finished)
    """

    _source: Claims = attrs.field(kw_only=True, repr=False)  # type: ignore[mutable-override]
    _own: Claimed = attrs.field(kw_only=True, repr=False)  # type: ignore[mutable-override]
    _is_finishing: bool = attrs.field(default=False, init=False)
    _is_finished: bool = attrs.field(default=False, init=False)

    @property
    def id(self) -> str:
        """The entry's id, which `put` returned."""
        return _id_of(self._own.name)

    @property
    def data(self) -> bytes:
        """The data that were put."""
        return self._own.data

    @property
    def attempt(self) -> int:
        """How often the entry has been claimed: 1 the first time."""
        return self._own.attempt

    @property
    def is_last_attempt(self) -> bool:
        """Whether the entry becomes dead if this block fails."""
        return self.attempt >= self._source.attempts

    @property
    def is_finished(self) -> bool:
        """Whether the entry is deleted. The claim can then no longer be lost."""
        return self._is_finished

    def _guard(self) -> Guard:
        # The next claim's znode has the same name, so check the entry's version too.
        entry = CheckRequest(self._own.entry, self.attempt)
        return attrs.evolve(super()._guard(), standing=Standing(OpCode.CHECK, entry))

    def _lose(self, reason: str) -> None:
        """Cancel the body, unless the entry is finished."""
        if self._is_finished:
            return
        if self._is_finishing:
            reason += "; the entry may or may not have been finished just before"
        super()._lose(reason)

    def finish(self) -> Transaction:
        """Begin a transaction that also deletes the entry.

            async with queue.claim() as claim:
                result = await work(claim.data)
                async with claim.finish() as both:
                    both.create(f"/results/{claim.id}", result)

        The result of the work is thus written exactly once. Raises LockLost when the claim was
        lost. If one of the writes fails, its error is raised and the entry stays. After a lost
        reply the results are []; OutcomeUnknown is raised if the outcome cannot be found out.
        """
        self._demand_block()
        return Transaction(self._calls, self._source.full, self._settle_in_block)

    async def _settle_in_block(self, *writes: MultiOperation) -> list[Any]:
        self._demand_block()
        return await self._settle(*writes)

    async def _settle(self, *writes: MultiOperation) -> list[Any]:
        """Delete the entry, together with some writes.

        Raise LockLost when the claim is lost, MultiFailed when one of the writes failed.
        """
        if self._is_finished:
            raise RuntimeError(
                f"the entry {self.id} is finished already: commit claim.finish() only once"
            )
        self._is_finishing = True
        self._ignore_presence()  # our own delete must not count as a loss of the claim
        try:
            results = await (self._end_with(writes) if writes else self._end())
        except BaseException as error:
            self._is_finishing = not isinstance(error, MultiFailed)
            if not self._is_released:
                self._watch_presence()
            raise
        self._is_finished = True
        self.session.holds.pop(self, None)
        self._own.finish()
        return results

    async def _end(self) -> list[Any]:
        """Delete the entry. After a lost reply, assume success if entry and claim are both gone."""
        claimed = self._own
        session = self.session
        while True:
            try:
                await multi.commit(self._calls, *claimed.deletes, session=session)
            except ReplyLost:
                await self._calls.sync(session)
                if await self._calls.exists(claimed.path, session=session) is not None:
                    continue
                if await self._calls.exists(claimed.entry, session=session) is not None:
                    raise self._error(DELETED) from None
            except MultiFailed as failed:
                raise self._taken_over(failed) from None
            return []

    async def _end_with(self, writes: tuple[MultiOperation, ...]) -> list[Any]:
        """Delete the entry with some writes. After a lost reply, a mark shows whether we did."""
        finish = exactly_once.Operation(self._calls, f"{self._source.root}/marks", "finish")
        deletes = self._own.deletes
        while True:
            try:
                done = await finish.attempt(*deletes, *writes)
            except exactly_once.NotDone:
                continue
            except MultiFailed as failed:
                if failed.index < 0 and isinstance(failed.error, NoNode):
                    await self._calls.ensure(finish.folder)
                    continue
                if failed.index < 0:
                    raise failed.error from None
                if failed.index < len(deletes):
                    raise self._taken_over(failed) from None
                raise MultiFailed(failed.index - len(deletes), failed.error) from None
            return done.replies[len(deletes) :]

    def _taken_over(self, failed: MultiFailed) -> LockLost:
        return self._error(f"another worker has claimed the entry: {failed.error!r}")

    async def _fail(self) -> None:
        """Move the entry to `dead` if this was its last attempt."""
        if self.is_last_attempt and not self._is_finished:
            folder = f"{self._source.root}/dead/{self._own.bucket}"
            await self._calls.ensure(folder)
            with suppress(MultiFailed):
                await self._settle(
                    multi.create(self._calls, f"{folder}/{self._own.name}", self.data)
                )
                self._source.warn_of_dead(f"{folder}/{self._own.name}", self.attempt)


@record
class Claims(Acquirer):
    """Claims entries of one queue."""

    root: str
    attempts: int
    full: Paths

    def refuse_kazoos(self, names: list[str]) -> None:
        """Raise ValueError if there are entries of kazoo among these children."""
        if any(name.startswith("entry-") for name in names):
            path = self.calls.user_path(self.root)
            raise ValueError(
                f"the queue {path} has entries of kazoo, whose format coord's queue cannot read:"
                " use another path"
            )

    async def ensure_parts(self) -> None:
        """Create the children of the queue's znode that are missing."""
        for part in ("entries", "taken", f"dead/{0:010d}", "marks"):
            await self.calls.ensure(f"{self.root}/{part}")

    def warn_of_dead(self, path: str, attempts: int) -> None:
        """Warn that no worker will claim this entry again."""
        where = self.calls.user_path(path)
        _log.warning(
            "a queue's entry was claimed %d times and never finished, so it has moved to the dead"
            " entries, which queue.dead() lists. Find out why the workers fail on it: %s",
            attempts,
            where,
        )

    async def acquire(self, deadlines: Deadlines) -> Claimed:
        """Claim an entry. One task of a client looks for work; the others wait locally."""
        if not deadlines.waits:
            return await self._acquire({}, deadlines)
        queue_name, until = f"{self.root} (claim)", deadlines.waiting
        with await self.local_queues.take(queue_name, alone=True, wait=True, until=until) as waiter:
            return await self._acquire(waiter.notes, deadlines)

    async def _acquire(self, untried: dict[str, list[str]], deadlines: Deadlines) -> Claimed:
        """Claim an entry. untried: the free entries that earlier local waiters have listed."""
        with WatchSet(self.calls.watches) as watched:
            while True:
                session = await self.attached(deadlines)
                try:
                    if not deadlines.waits:
                        await self.calls.sync(session)  # a replica that lags may lack an entry
                    claimed = await self._claim_next(session, watched, untried, deadlines)
                except SessionExpired:
                    continue
                if claimed is not None:
                    return claimed
                if not deadlines.waits:
                    path = self.calls.user_path(self.root)
                    raise trio.WouldBlock(
                        f"the queue {path} has no entry to claim: try later, or pass a longer"
                        " timeout"
                    )
                await deadlines.wait(watched.wait)

    async def _claim_next(
        self,
        session: Session,
        watched: WatchSet,
        untried: dict[str, list[str]],
        deadlines: Deadlines,
    ) -> Claimed | None:
        for bucket, free in untried.items():
            if claimed := await self._claim_one(session, bucket, free, deadlines):
                return claimed
        untried.clear()
        while True:
            watched.begin()
            try:
                # Look for kazoo's entries before we create anything there.
                self.refuse_kazoos(await self._children(self.root, session, watched))
                buckets = sorted(await self._children(f"{self.root}/entries", session, watched))
                self.refuse_kazoos(buckets)
                taken = set(await self._children(f"{self.root}/taken", session, watched))
            except NoNode:
                await self.ensure_parts()
                continue
            is_any_untried = False
            for bucket in buckets:
                folder = f"{self.root}/entries/{bucket}"
                try:
                    names = await self._children(folder, session, watched)
                except NoNode:
                    continue
                if not names and bucket != buckets[-1]:
                    with suppress(NoNode, NotEmpty, ReplyLost):  # a later worker tries again
                        await self.calls.delete(folder)
                        await self.calls.delete(f"{self.root}/taken/{bucket}")
                free = sorted((each for each in names if each not in taken), key=_by_age)
                if claimed := await self._claim_one(session, bucket, free, deadlines):
                    untried[bucket] = free
                    return claimed
                is_any_untried = is_any_untried or bool(free)
            if not is_any_untried:
                return None

    async def _children(self, path: str, session: Session, watched: WatchSet) -> list[str]:
        watched.expect(path, WatcherType.CHILDREN)
        return (await self.calls.children(path, watch=True, session=session))[0]

    async def _claim_one(
        self, session: Session, bucket: str, free: list[str], deadlines: Deadlines
    ) -> Claimed | None:
        """Claim the oldest entry, or a random one after a lost race. Shortens `free`."""
        for _ in range(min(TRIES_MAX, len(free))):
            if claimed := await self._claim(session, bucket, free.pop(0), deadlines):
                return claimed
            random.shuffle(free)
        return None

    async def _claim(
        self, session: Session, bucket: str, name: str, deadlines: Deadlines
    ) -> Claimed | None:
        entry = f"{self.root}/entries/{bucket}/{name}"
        taken = f"{self.root}/taken"
        znode = await self.calls.find(entry, session=session)
        if znode is None:
            return None
        if znode.stat.version >= self.attempts:
            await self._bury(session, bucket, name, znode)
            return None
        if deadlines.waits and trio.current_time() > deadlines.waiting + LATEST_CLAIM_SECONDS:
            raise WaitOver  # rule 6
        claimed = Claimed(session, f"{taken}/{name}", bucket, entry, znode)
        try:
            if await self._take(claimed):
                await self._prove(session)
                return claimed
        except SessionExpired:
            self._warn_of_unused(claimed, "its session ended")
            raise
        except BaseException as error:
            if isinstance(error, ClientClosed):
                self._warn_of_unused(claimed, "the client was closed")
            elif not isinstance(error, Exception):
                self._warn_of_unused(claimed, "it was cancelled, or the server answered too late")
            await self.janitor.remove(claimed, deadlines.cleanup)
            raise
        return None

    def _warn_of_unused(self, claimed: Claimed, why: str) -> None:
        _log.warning(
            "a claim ended before its block began, because %s. It may have used up attempt %d of %d"
            " of the entry %s. Pass claim() a timeout that is shorter than any outer deadline, and"
            " allow more than one attempt",
            *(why, claimed.attempt, self.attempts, self.calls.user_path(claimed.entry)),
        )

    async def _take(self, claimed: Claimed) -> bool:
        """Create the znode of a claim; return False if another worker was faster."""
        marker = claimed.marker.encode()
        create = multi.create(self.calls, claimed.path, marker, CreateFlag.EPHEMERAL)
        count = multi.set_data(claimed.entry, claimed.data, claimed.attempt - 1)
        session = claimed.session
        while True:
            try:
                _, counted = await multi.commit(self.calls, create, count, session=session)
            except MultiFailed as failed:
                await self._lost_race(failed)
                return False
            except ReplyLost:
                await self.calls.sync(session)
                if found := await self.calls.find(claimed.path, session=session):
                    claimed.note_created()
                    claimed.token = found.stat.czxid
                    return found.data == marker
            else:
                claimed.note_created()
                claimed.token = counted.stat.mzxid
                return True

    async def _lost_race(self, failed: MultiFailed) -> None:
        """Create missing parts of the queue; raise any error that a lost race does not explain."""
        if failed.index == 0 and isinstance(failed.error, NoNode):
            await self.ensure_parts()
        failed.raise_unless(NodeExists, NoNode, BadVersion)

    async def _bury(self, session: Session, bucket: str, name: str, znode: Znode) -> None:
        """Move an entry to `dead`, because the worker of its last attempt has not."""
        taken = f"{self.root}/taken/{name}"
        folder = f"{self.root}/dead/{bucket}"
        await self.calls.ensure(folder)
        try:
            await multi.commit(
                self.calls,
                multi.create(self.calls, taken, b"", CreateFlag.EPHEMERAL),  # fails if claimed
                multi.delete(f"{self.root}/entries/{bucket}/{name}", znode.stat.version),
                multi.create(self.calls, f"{folder}/{name}", znode.data),
                multi.delete(taken),
                session=session,
            )
        except MultiFailed as failed:
            await self._lost_race(failed)
        except ReplyLost:
            return  # the next listing shows the outcome
        else:
            self.warn_of_dead(f"{folder}/{name}", znode.stat.version)


@scope
async def claim(claims: Claims, path: str, deadlines: Deadlines) -> AsyncIterator[Claim]:
    """Claim an entry and run the body; then finish the entry, or give it back."""
    with waiting_for(f"an entry of the queue {path}", claims.calls.loop):
        claimed = await claims.acquire(deadlines)
    async with Claim(path, claimed.token, source=claims, own=claimed)._block(deadlines) as held:
        try:
            try:
                yield held
            finally:
                claimed.is_unwanted = True  # the release begins here
        except LockLost:
            raise
        except Exception:
            with suppress(LockLost, ZooKeeperError, ClientClosed):
                await held._fail()  # noqa: SLF001  (if this fails, the next worker does it)
            raise
        if not held.is_finished:
            await held._settle()


@define(eq=False)
class WorkQueue:
    """A queue of work: `put` on one side, `claim` on the other.

    queue = zk.queue("/jobs")
    await queue.put(b"resize 7")
    async with queue.claim() as claim:
        await resize(claim.data)
    print(await queue.size(), "to do,", len(await queue.dead()), "dead")
    """

    path: str
    """The queue."""
    _calls: Calls = attrs.field(repr=False)
    _root: str = attrs.field(repr=False)
    _claims: Claims = attrs.field(repr=False)
    _bucket_entries: int
    _puts: int = attrs.field(default=0, init=False, repr=False)

    async def put(self, data: bytes, *, guard: Guard | None = None) -> str:
        """Put an entry with these `data` exactly once; return its id, 32 hexadecimal digits.

            id = await queue.put(b"resize 7", guard=held.guard())

        Raises OutcomeUnknown when the queue was deleted while a reply was lost, NoNode when the
        hold of the `guard` has ended, and ValueError if kazoo has entries in the queue.
        """
        notice_call(self._calls.loop)
        operation = exactly_once.Operation(self._calls, f"{self._root}/marks", "put")
        guards = demanded(guard, self._calls)
        if self._puts % SWEEP_EVERY == 0:
            self._claims.refuse_kazoos(await self._calls.names(self._root))
            await self._sweep(operation.folder)
        self._puts += 1
        while True:
            path = f"{await self._newest()}/{operation.marker}-"
            create = multi.create(self._calls, path, data, CreateFlag.PERSISTENT_SEQUENTIAL)
            try:
                await operation.attempt(*guards, create)
            except exactly_once.NotDone:
                continue
            except MultiFailed as failed:
                if not isinstance(failed.error, NoNode) or 0 <= failed.index < len(guards):
                    raise failed.error from None
                await self._claims.ensure_parts()
            else:
                return operation.marker

    def claim(
        self, *, timeout: float | timedelta | None = None
    ) -> AbstractAsyncContextManager[Claim]:
        """Work on an entry while a block runs.

        Waits for an entry: see `Client.lock` for `timeout` and TimedOut. The entry is
        deleted when the block ends normally. It is free again when the block raises or is
        cancelled. It is also free when the session is lost: then the body is cancelled and LockLost
        raised. After its last attempt the entry is dead. Raises ValueError if kazoo has entries in
        the queue.
        """
        notice_call(self._calls.loop)
        block = with_deadlines(partial(claim, self._claims, self.path), timeout)
        return noticing_use(block, self._calls.loop)

    async def size(self) -> int:
        """Return the number of entries, claimed or not; dead ones are not counted."""
        notice_call(self._calls.loop)
        stats = await results_of(self._calls.exists, await self._buckets("entries"))
        return sum(stat.num_children for stat in stats.values() if stat is not None)

    async def dead(self) -> list[Entry]:
        """Return the entries that were claimed too often without being finished, oldest first."""
        notice_call(self._calls.loop)
        listings = await results_of(self._calls.names, await self._buckets("dead"))
        ids = {
            f"{bucket}/{name}": _id_of(name)
            for bucket, names in listings.items()
            for name in sorted(names, key=_by_age)
        }
        znodes = await results_of(self._calls.find, ids)
        return [Entry(ids[path], each.data) for path, each in znodes.items() if each is not None]

    async def _buckets(self, part: str) -> list[str]:
        """Return the paths of the buckets of "entries" or "dead", oldest first."""
        folder = f"{self._root}/{part}"
        return [f"{folder}/{bucket}" for bucket in await self._calls.names(folder)]

    async def _newest(self) -> str:
        """Return the path of a bucket that has room for another entry."""
        entries = f"{self._root}/entries"
        while True:
            buckets = await self._calls.names(entries)
            self._claims.refuse_kazoos(buckets)
            number = int(buckets[-1]) if buckets else 0
            stat = await self._calls.exists(f"{entries}/{buckets[-1]}") if buckets else None
            # cversion counts creations and deletions, so this is how many entries it ever had.
            if stat is not None and (stat.cversion + stat.num_children) // 2 < self._bucket_entries:
                return f"{entries}/{buckets[-1]}"
            await self._calls.ensure(f"{self._root}/taken/{number + 1:010d}")  # rule 5
            try:
                await self._calls.create(f"{entries}/{number + 1:010d}", b"")
            except NodeExists, ReplyLost:
                continue
            except NoNode:
                await self._claims.ensure_parts()

    async def _sweep(self, marks: str) -> None:
        # A new znode tells the servers' time. It is ephemeral in case its delete is lost.
        with suppress(ZooKeeperError):  # the put itself reports what is wrong
            folder = await self._calls.exists(marks)
            if folder is None or folder.num_children < exactly_once.MARKS_MAX:
                return
            path, stat = await self._calls.create(
                f"{marks}/now-", b"", CreateFlag.EPHEMERAL_SEQUENTIAL
            )
            self._calls.loop.post(OpCode.DELETE, DeleteRequest(path, -1))
            await exactly_once.sweep(self._calls, folder, marks, stat.ctime_ms)
