"""A queue of work: entries that are put once, and claimed by one worker at a time.

Znodes below the queue's own:
    entries/BUCKET/ID-NUMBER   an entry; its version counts how often it was claimed
    taken/ID-NUMBER            a claim, ephemeral; its data is the claim's marker
    dead/BUCKET/ID-NUMBER      an entry that was claimed too often without being finished
    marks/op-MARKER            a put, or an end of an entry with other writes, whose outcome is not
                               known yet: see `client.recipes.once`

Rules:
1. A bucket takes BUCKET_ENTRIES entries and no more, so that the names in one always fit into a
   packet; then the next one is made. The newest is never deleted, so their numbers grow.
2. A claim is one multi: it makes `taken/...`, which only one can, and raises the entry's version.
3. An entry goes in one multi with its claim, and only in the version that the claim gave it. So
   who has lost a claim can neither finish the entry nor give up another's claim of it.
4. A claim that is not finished goes with its block or its session, and the entry is there again.
   An entry that was claimed as often as it may be is put with the dead instead of claimed again.
5. kazoo gets nothing of ours for an entry. Its Queue takes the first child of the path, `dead`, and
   fails to delete it, as there is always a bucket in it. Its LockingQueue takes the buckets for
   entries, and each for one that somebody works on: `taken/BUCKET` is made before the bucket.
   We refuse to go on where kazoo has entries of its own.

Limits: this is no message broker. Everybody who waits for work is woken by each entry and each
claim given back, and reads again: right for dozens of workers and hundreds of entries in a second,
not for more. Oldest entries first, but only nearly so where many put or claim at once. An entry
holds as much as a znode, less than a megabyte. At most some ten thousand claims at once, and as
many buckets, of a thousand entries each. An entry may be worked on more than once, when a session
is lost; who needs the work's effect exactly once writes it with `claim.finish()`.
"""

import random
import uuid
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, suppress
from functools import partial
from typing import Any

import attrs
import trio

from coord.client.calls import Calls
from coord.client.connection import Decode
from coord.client.errors import ClientClosed, LockLost, ReplyLost
from coord.client.logs import LibraryLog
from coord.client.recipes import multi, once
from coord.client.recipes.holding import Acquirer, Place
from coord.client.recipes.leftovers import Leftover
from coord.client.recipes.locks import Held
from coord.client.recipes.multi import MultiFailed
from coord.client.scopes import scope
from coord.client.session import Session
from coord.client.transactions import Guard, Paths, Standing, Transaction, demanded
from coord.client.waiting import patiently, waiting_for
from coord.client.watch_registry import WatchSet
from coord.client.znodes import Stat, Znode
from coord.frozen import define, frozen
from coord.wire.errors import (
    BadVersion,
    NodeExists,
    NoNode,
    NotEmpty,
    RuntimeInconsistency,
    SessionExpired,
    ZooKeeperError,
)
from coord.wire.multi import MultiOperation, MultiReply, MultiRequest, MultiResult
from coord.wire.numbers import CreateFlag, OpCode, WatcherType
from coord.wire.requests import CheckRequest, DeleteRequest, ErrorReply, SetDataReply

_log = LibraryLog("recipes.work_queue")


def _tell_of_death(calls: Calls, name: str, bucket: "Bucket", attempts: int) -> None:
    """Say that nobody will work on an entry any more, unless somebody looks after it."""
    where = calls.user_path(f"{bucket.dead}/{name}")
    _log.warning("claimed %d times and never finished, so it is dead: %s", attempts, where)


# Entries: where they are, how they are put.


SWEEP_EVERY = 100
"""After so many puts of one client it looks for marks that others left."""


@frozen
class Entry:
    """An entry of a queue.

    for entry in await zk.queue("/work").dead():
        print(entry.id, entry.data)
    """

    id: str
    """What `put` returned."""
    data: bytes
    """What was put."""


@frozen
class Bucket:
    """Where entries are, and where those of them go that are given up."""

    path: str
    """The znode of the bucket."""
    dead: str
    """The znode of its dead entries."""
    taken: str
    """The znode that keeps kazoo from taking it for an entry."""


@frozen
class QueuePaths:
    """Where the parts of a queue are."""

    root: str
    """The queue."""

    @property
    def entries(self) -> str:
        """The parent of the buckets."""
        return f"{self.root}/entries"

    @property
    def taken(self) -> str:
        """The parent of the claims."""
        return f"{self.root}/taken"

    @property
    def dead(self) -> str:
        """The parent of the buckets of dead entries."""
        return f"{self.root}/dead"

    @property
    def marks(self) -> str:
        """The parent of the marks."""
        return f"{self.root}/marks"

    def bucket(self, name: str) -> Bucket:
        """Return a bucket."""
        return Bucket(f"{self.entries}/{name}", f"{self.dead}/{name}", f"{self.taken}/{name}")

    def refuse_kazoos(self, calls: Calls, names: list[str]) -> None:
        """Raise ValueError if there are entries of kazoo among these children."""
        if any(name.startswith("entry-") for name in names):
            path = calls.user_path(self.root)
            raise ValueError(f"kazoo has entries in the queue {path}: take another path")

    async def ensure(self, calls: Calls) -> None:
        """Make what is missing."""
        for path in (self.entries, self.taken, self.bucket(f"{0:010d}").dead, self.marks):
            await calls.ensure(path)


def by_age(name: str) -> tuple[int, str]:
    """Sort entries of a bucket: the oldest first."""
    return int(name.rpartition("-")[2]), name


def id_of(name: str) -> str:
    """Return the id of an entry."""
    return name.rpartition("-")[0]


def creations(stat: Stat) -> int:
    """Return how many children a znode ever had; its cversion counts deletions too."""
    return (stat.cversion + stat.num_children) // 2


class Entries:
    """The entries of a queue: what puts them and counts them."""

    def __init__(self, calls: Calls, places: QueuePaths, bucket_entries: int) -> None:
        self._calls = calls
        self._places = places
        self._bucket_entries = bucket_entries
        self._puts = 0

    async def put(self, data: bytes, guard: Guard | None) -> str:
        """Put an entry, once."""
        operation = once.Operation(self._calls, self._places.marks, "put")
        guards = demanded(guard, self._calls)
        if self._puts % SWEEP_EVERY == 0:
            self._places.refuse_kazoos(self._calls, await self._names(self._places.root))
            await self._sweep()
        self._puts += 1
        while True:
            bucket = await self._newest()
            path = f"{bucket.path}/{operation.marker}-"
            create = multi.create(path, data, CreateFlag.PERSISTENT_SEQUENTIAL)
            try:
                await operation.attempt(*guards, create)
            except once.NotDone:
                continue
            except MultiFailed as failed:
                if not isinstance(failed.error, NoNode) or 0 <= failed.place < len(guards):
                    raise failed.error from None
                await self._places.ensure(self._calls)
            else:
                return operation.marker

    async def size(self) -> int:
        """Return the number of entries, claimed or not, dead ones left out."""
        size = 0
        for name in await self._buckets(self._places.entries):
            stat = await self._calls.exists(self._places.bucket(name).path)
            size += 0 if stat is None else stat.num_children
        return size

    async def dead(self) -> list[Entry]:
        """Return the entries that were given up, the oldest first."""
        found = []
        for bucket in await self._buckets(self._places.dead):
            folder = self._places.bucket(bucket).dead
            for name in sorted(await self._names(folder), key=by_age):
                try:
                    znode = await self._calls.get(f"{folder}/{name}")
                except NoNode:
                    continue
                found.append(Entry(id_of(name), znode.data))
        return found

    async def _newest(self) -> Bucket:
        """Return a bucket that takes another entry."""
        while True:
            names = await self._buckets(self._places.entries)
            self._places.refuse_kazoos(self._calls, names)
            number = int(names[-1]) if names else 0
            if names:
                bucket = self._places.bucket(names[-1])
                stat = await self._calls.exists(bucket.path)
                if stat is not None and creations(stat) < self._bucket_entries:
                    return bucket
            bucket = self._places.bucket(f"{number + 1:010d}")
            await self._calls.ensure(bucket.taken)
            try:
                await self._calls.create(bucket.path, b"")
            except (NodeExists, ReplyLost):
                continue
            except NoNode:
                await self._places.ensure(self._calls)

    async def _buckets(self, parent: str) -> list[str]:
        return sorted(await self._names(parent))

    async def _names(self, path: str) -> list[str]:
        try:
            return (await self._calls.children(path))[0]
        except NoNode:
            return []

    async def _sweep(self) -> None:
        # The servers' time is that of something new; an ephemeral znode, as nobody looks after it.
        with suppress(ZooKeeperError):  # it is the put that matters, and that tells what is wrong
            folder = await self._calls.exists(self._places.marks)
            if folder is None or folder.num_children < once.MARKS_MAX:
                return
            path, stat = await self._calls.create(
                f"{self._places.marks}/now-", b"", CreateFlag.EPHEMERAL_SEQUENTIAL
            )
            self._calls.loop.post(OpCode.DELETE, DeleteRequest(path, -1))
            await once.sweep(self._calls, folder, self._places.marks, stat.ctime_ms)


async def delete_bucket(calls: Calls, bucket: Bucket) -> None:
    """Delete a bucket that is not the newest, if it is empty."""
    with suppress(NoNode, NotEmpty, ReplyLost):  # there is somebody else to do it
        await calls.delete(bucket.path)
        await calls.delete(bucket.taken)


# A claim: a hold, as a lock is.


@define(eq=False)
class ClaimZnode(Leftover):
    """The znode of a claim. It bears the name of the entry, so its data tells whose it is."""

    async def take_away(self, calls: Calls) -> None:
        """Delete it; NoNode when it is not there."""
        assert self.path is not None
        await calls.sync(self.session)
        if (await calls.get(self.path, session=self.session)).data != self.marker.encode():
            raise NoNode(self.path)
        await calls.delete(self.path, session=self.session)


@define(eq=False)
class Claimed(Place):
    """An entry that is claimed."""

    bucket: Bucket = attrs.field(kw_only=True)
    """Where it is."""
    data: bytes = attrs.field(kw_only=True)
    """What was put."""
    attempt: int = attrs.field(kw_only=True)
    """How often it was claimed, this claim included; the version of the entry."""

    @property
    def entry(self) -> str:
        """The path of the entry."""
        return f"{self.bucket.path}/{self.name}"

    @property
    def deletes(self) -> tuple[MultiOperation, MultiOperation]:
        """What makes an end of the entry and of the claim, if it is still this one."""
        return multi.delete(self.entry, self.attempt), multi.delete(self.path)


@define(eq=False)
class Claim(Held):
    """An entry of a queue, while its block runs.

    async with zk.queue("/work").claim() as claim:
        print(claim.id, claim.attempt, claim.is_last_attempt)
        await resize(claim.data)
    print(claim.is_finished)
    """

    _source: "Claims" = attrs.field(kw_only=True, repr=False)  # type: ignore[mutable-override]
    _place: Claimed = attrs.field(kw_only=True, repr=False)  # type: ignore[mutable-override]
    _is_finishing: bool = attrs.field(default=False, init=False)
    _is_finished: bool = attrs.field(default=False, init=False)

    @property
    def id(self) -> str:
        """What `put` returned for it."""
        return id_of(self._place.name)

    @property
    def data(self) -> bytes:
        """What was put."""
        return self._place.data

    @property
    def attempt(self) -> int:
        """How often it was claimed, this time included: 1 the first time."""
        return self._place.attempt

    @property
    def is_last_attempt(self) -> bool:
        """Whether the entry goes to the dead when this block fails."""
        return self.attempt >= self._source.attempts

    @property
    def is_finished(self) -> bool:
        """Whether the entry has gone: then there is nothing left to lose."""
        return self._is_finished

    def _guard(self) -> Guard:
        # The znode of the next claim will be called the same: the entry counts the claims.
        entry = CheckRequest(self._place.entry, self.attempt)
        return attrs.evolve(super()._guard(), standing=Standing(OpCode.CHECK, entry))

    def lose(self, reason: str) -> None:
        """End it, unless it is finished. For the client's own use."""
        if self._is_finished:
            return
        if self._is_finishing:
            reason += "; the entry may have been finished just before, or not"
        super().lose(reason)

    def finish(self) -> Transaction:
        """Begin a transaction with which the entry goes: its writes and the end of the entry.

            async with queue.claim() as claim:
                result = await work(claim.data)
                async with claim.finish() as both:
                    both.create(f"/results/{claim.id}", result)

        So the effect of the work is there exactly once. Raises LockLost when the claim was lost,
        and what a transaction raises when one of its own writes fails; then the entry stays. The
        results are [] when the reply was lost and only the outcome could be found out. Raises
        OutcomeUnknown when not even that could.
        """
        self._demand_block()
        calls = _Finishing(self._calls.loop, self._calls.watches, claim=self)
        return Transaction(calls, self._source.full)

    async def settle(self, *writes: MultiOperation) -> tuple[MultiResult, ...]:
        """Let the entry go together with some writes. For the client's own use.

        Raise LockLost when the claim is lost, MultiFailed when one of the writes failed.
        """
        if self._is_finished:
            raise RuntimeError(f"the entry {self.id} is finished already")
        self._is_finishing = True
        self._watching.cancel()  # from now on the znode goes by our own hand
        try:
            results = await (self._end_with(writes) if writes else self._end())
        except BaseException as error:
            self._is_finishing = not isinstance(error, MultiFailed)
            self._watching = trio.CancelScope()
            self._source.nursery.start_soon(self._watch_znodes, self._watching)
            raise
        self._is_finished = True
        self.session.holds.discard(self)
        self._place.leftover.done.set()
        return results

    async def _end(self) -> tuple[MultiResult, ...]:
        """Let the entry go. After a lost reply it is enough that it has gone with the claim."""
        claimed, session = self._place, self.session
        while True:
            try:
                await multi.commit(self._calls, *claimed.deletes, session=session)
            except ReplyLost:
                await self._calls.sync(session)
                if await self._calls.exists(claimed.path, session=session) is not None:
                    continue
                if await self._calls.exists(claimed.entry, session=session) is not None:
                    raise self._error("its znode was deleted") from None
            except MultiFailed as failed:
                raise self._error(f"it is another's now: {failed.error!r}") from None
            return ()

    async def _end_with(self, writes: tuple[MultiOperation, ...]) -> tuple[MultiResult, ...]:
        """Let the entry go with some writes. Another may have let it go: a mark tells who did."""
        finish = once.Operation(self._calls, self._source.places.marks, "finish")
        own = self._place.deletes
        while True:
            try:
                done = await finish.attempt(*own, *writes)
            except once.NotDone:
                continue
            except MultiFailed as failed:
                if failed.place < 0 and isinstance(failed.error, NoNode):
                    await self._calls.ensure(self._source.places.marks)
                    continue
                if failed.place < 0:
                    raise failed.error from None
                if failed.place < len(own):
                    raise self._error(f"it is another's now: {failed.error!r}") from None
                raise MultiFailed(failed.place - len(own), failed.error) from None
            return done.results[len(own) :]

    async def _fail(self) -> None:
        """Put the entry with the dead, if this was its last attempt; else it is given back."""
        if self.is_last_attempt and not self._is_finished:
            claimed = self._place
            await self._calls.ensure(claimed.bucket.dead)
            with suppress(MultiFailed):
                await self.settle(multi.create(f"{claimed.bucket.dead}/{claimed.name}", self.data))
                _tell_of_death(self._calls, claimed.name, claimed.bucket, self.attempt)


@frozen
class _Finishing(Calls):
    """The requests of a transaction with which an entry goes."""

    claim: Claim = attrs.field(kw_only=True)
    """The claim of the entry."""

    async def write(
        self,
        opcode: OpCode,
        request: Any,
        session: Session | None = None,  # noqa: ARG002  (that of the claim)
        decode: Decode | None = None,  # noqa: ARG002  (a transaction takes the record)
    ) -> Any:
        """Send the writes together with the end of the entry."""
        assert opcode == OpCode.MULTI
        self.claim._demand_block()  # noqa: SLF001
        operations: MultiRequest = request
        try:
            return MultiReply(await self.claim.settle(*operations.operations))
        except MultiFailed as failed:
            codes = [0] * failed.place + [failed.error.code]
            codes += [RuntimeInconsistency.code] * (len(operations.operations) - len(codes))
            return MultiReply(tuple(MultiResult(OpCode.ERROR, ErrorReply(c)) for c in codes))


# Claiming.


TRIES_MAX = 8
"""Entries that somebody tries in vain, since others were faster, before it looks again."""


@frozen
class Claims(Acquirer):
    """Claims entries of one queue."""

    places: QueuePaths
    attempts: int
    """How often an entry may be claimed."""
    full: Paths

    async def acquire(self, *, wait: bool) -> Claimed:
        """Claim an entry. One task of a client looks for work; the others wait in line."""
        if not wait:
            return await self._acquire(wait=False)
        turn = await self.lines.take(f"{self.places.root} for work", alone=True, wait=True)
        try:
            return await self._acquire(wait=True)
        finally:
            turn.leave()

    async def _acquire(self, *, wait: bool) -> Claimed:
        with WatchSet(self.calls.watches) as watched:
            while True:
                session = await self.calls.loop.attached()
                try:
                    claimed = await self._look(session, watched)
                except SessionExpired:
                    continue
                if claimed is not None:
                    return claimed
                if not wait:
                    path = self.calls.user_path(self.places.root)
                    raise trio.WouldBlock(f"{path} has no entry to claim")
                await watched.wait()

    async def _look(self, session: Session, watched: WatchSet) -> Claimed | None:
        """Claim an entry, or return None where all are taken that are there."""
        while True:
            watched.begin()
            try:
                parts = await self._children(self.places.root, session, watched)
                self.places.refuse_kazoos(self.calls, parts)  # before anything is made beside them
                buckets = sorted(await self._children(self.places.entries, session, watched))
                self.places.refuse_kazoos(self.calls, buckets)
                taken = set(await self._children(self.places.taken, session, watched))
            except NoNode:
                await self.places.ensure(self.calls)
                continue
            is_any_untried = False
            for name in buckets:
                bucket = self.places.bucket(name)
                try:
                    names = await self._children(bucket.path, session, watched)
                except NoNode:
                    continue
                if not names and name != buckets[-1]:
                    await delete_bucket(self.calls, bucket)
                free = sorted((each for each in names if each not in taken), key=by_age)
                claimed = await self._claim_one(session, bucket, free)
                if claimed is not None:
                    return claimed
                is_any_untried = is_any_untried or bool(free)
            if not is_any_untried:
                return None

    async def _children(self, path: str, session: Session, watched: WatchSet) -> list[str]:
        watched.expect(path, WatcherType.CHILDREN)
        return (await self.calls.children(path, watch=True, session=session))[0]

    async def _claim_one(self, session: Session, bucket: Bucket, free: list[str]) -> Claimed | None:
        """Claim the oldest; where somebody was faster, another one by chance.

        What was tried is taken out of `free`.
        """
        for _ in range(min(TRIES_MAX, len(free))):
            name = free.pop(0)
            claimed = await self._claim(session, bucket, name)
            if claimed is not None:
                return claimed
            random.shuffle(free)
        return None

    async def _claim(self, session: Session, bucket: Bucket, name: str) -> Claimed | None:
        try:
            znode = await self.calls.get(f"{bucket.path}/{name}", session=session)
        except NoNode:
            return None
        if znode.stat.version >= self.attempts:
            await self._bury(session, bucket, name, znode)
            return None
        path = f"{self.places.taken}/{name}"
        leftover = ClaimZnode(session, self.places.taken, uuid.uuid4().hex, path)
        attempt = znode.stat.version + 1
        claimed = Claimed(leftover, path, bucket=bucket, data=znode.data, attempt=attempt)
        try:
            if await self._take(claimed):
                await self._prove(session)
                return claimed
        except SessionExpired:
            raise
        except BaseException:
            await self.janitor.remove(leftover)
            raise
        return None

    async def _take(self, claimed: Claimed) -> bool:
        """Make the znode of a claim; False: somebody else was faster."""
        marker = claimed.leftover.marker.encode()
        create = multi.create(claimed.path, marker, CreateFlag.EPHEMERAL)
        count = multi.set_data(claimed.entry, claimed.data, claimed.attempt - 1)
        session = claimed.session
        try:
            _, counted = await multi.commit(self.calls, create, count, session=session)
        except MultiFailed as failed:
            await self._lost_race(failed)
            return False
        except ReplyLost:
            await self.calls.sync(session)
            try:
                found = await self.calls.get(claimed.path, session=session)
            except NoNode:
                return False
            claimed.token = found.stat.czxid
            return found.data == marker
        else:
            assert isinstance(counted.reply, SetDataReply)
            claimed.token = counted.reply.stat.mzxid
            return True

    async def _lost_race(self, failed: MultiFailed) -> None:
        """Go on where somebody was faster; make what is missing; raise what is really wrong."""
        if failed.place == 0 and isinstance(failed.error, NoNode):
            await self.places.ensure(self.calls)
        failed.raise_unless(NodeExists, NoNode, BadVersion)

    async def _bury(self, session: Session, bucket: Bucket, name: str, znode: Znode) -> None:
        """Put an entry with the dead whose last claim ended without a word."""
        taken = f"{self.places.taken}/{name}"
        await self.calls.ensure(bucket.dead)
        try:
            await multi.commit(
                self.calls,
                multi.create(taken, b"", CreateFlag.EPHEMERAL),  # fails while it is claimed
                multi.delete(f"{bucket.path}/{name}", znode.stat.version),
                multi.create(f"{bucket.dead}/{name}", znode.data),
                multi.delete(taken),
                session=session,
            )
        except MultiFailed as failed:
            await self._lost_race(failed)
        except ReplyLost:
            return  # whoever looks next finds out
        else:
            _tell_of_death(self.calls, name, bucket, znode.stat.version)


@scope
async def claim(claims: Claims, path: str, *, wait: bool) -> AsyncIterator[Claim]:
    """Claim an entry, hold it while the body runs, and let it go or give it back."""
    with waiting_for(f"an entry of the queue {path}", claims.calls.loop):
        claimed = await claims.acquire(wait=wait)
    async with Claim(path, claimed.token, source=claims, place=claimed).block() as held:
        try:
            try:
                yield held
            finally:
                claimed.leftover.is_unwanted = True  # all that follows is its release
        except LockLost:
            raise
        except Exception:
            with suppress(LockLost, ZooKeeperError, ClientClosed):
                await held._fail()  # noqa: SLF001  (else whoever claims it next does it)
            raise
        if not held.is_finished:
            await held.settle()


# The queue.


BUCKET_ENTRIES = 1000
"""Entries that a bucket takes: 50 kB of names, where a packet holds a megabyte."""

ATTEMPTS = 5
"""How often an entry is claimed before it is given up."""


@frozen
class WorkQueue:
    """A queue of work: `put` on one side, `claim` on the other.

    queue = zk.queue("/jobs")
    await queue.put(b"resize 7")
    async with queue.claim() as claim:
        await resize(claim.data)
    """

    path: str
    """The queue."""
    _entries: Entries
    _claims: Claims

    async def put(self, data: bytes, *, guard: Guard | None = None) -> str:
        """Put an entry, once; return its id, 32 hexadecimal digits.

            id = await queue.put(b"resize 7", guard=held.guard())

        data: what is to be done.

        Raises OutcomeUnknown when the queue was deleted while a reply was lost, and NoNode when the
        guard holds no longer. ValueError where kazoo has entries of its own.
        """
        return await self._entries.put(data, guard)

    def claim(self, *, wait: bool | float = True) -> AbstractAsyncContextManager[Claim]:
        """Work on an entry while a block runs.

            async with queue.claim() as claim:
                await work(claim.data)

        Waits for one; without `wait` raises trio.WouldBlock where there is none. The entry goes
        when the block comes to its end, and is there again for others when the block raises, is
        cancelled, or loses the claim with its session: then the body is cancelled, and LockLost
        raised. After so many attempts as the queue allows it is put with the dead. Raises
        ValueError where kazoo has entries of its own.
        """
        return patiently(wait, partial(claim, self._claims, self.path))

    async def size(self) -> int:
        """Return the number of entries, claimed or not; dead ones are not counted.

        queue = zk.queue("/work")
        print(await queue.size(), "to do,", len(await queue.dead()), "dead")
        """
        return await self._entries.size()

    async def dead(self) -> list[Entry]:
        """Return the entries that were claimed too often without being finished, oldest first.

        for entry in await queue.dead():
            print(entry.id, entry.data)
        """
        return await self._entries.dead()
