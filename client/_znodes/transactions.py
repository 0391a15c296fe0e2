"""Several requests at once: transactions of writes, snapshots of reads, and batches."""

import sys
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from datetime import timedelta
from functools import partial
from operator import methodcaller
from typing import Any, Protocol, Self, cast

import attrs

from coord.base import jute
from coord.base.frozen import frozen
from coord.base.wire.errors import BadVersion, NoNode, RuntimeInconsistency, ZooKeeperError
from coord.base.wire.multi import MultiOperation, MultiReply, MultiRequest
from coord.base.wire.numbers import OpCode
from coord.base.wire.records import Acl
from coord.base.wire.requests import (
    CheckRequest,
    Create2Reply,
    CreateReply,
    CreateRequest,
    CreateTtlRequest,
    DeleteRequest,
    ErrorReply,
    ExistsRequest,
    GetChildrenReply,
    GetChildrenRequest,
    GetDataReply,
    GetDataRequest,
    SetDataReply,
    SetDataRequest,
)
from coord.client._base.diagnosis.completion import Curated
from coord.client._base.diagnosis.scopes import Forgettable
from coord.client._base.errors import MultiFailed, OutcomeUnknown, ReplyLost, refusal
from coord.client._base.session import Session
from coord.client._base.znodes import Stat, Znode, read_stat, read_znode, stat_of
from coord.client._connection.connection import PendingRequest, seen
from coord.client._connection.pipeline import Decode, Pending, new_sync
from coord.client._process.interception import notice_call
from coord.client._requests.calls import Calls, create_flag, ms_of_ttl
from coord.client._requests.versions import explain_version, version_reasons


class Paths(Protocol):
    """Translates the paths of a client to those of the servers."""

    def __call__(self, path: str, *, sequence: bool = False) -> str:
        """Return the path at the server."""


class Standing(MultiOperation):
    """A `Guard`'s check of a second znode's version, such as the entry that a claim is for."""


@frozen
class Guard(Curated):
    """Makes a transaction fail with NoNode once a hold has ended.

    guard = held.guard()
    async with zk.transaction() as both:
        both.add(guard)
        both.set_data("/state", b"...")
    """

    _hidden = "checks demand is_over standing"

    path: str
    """The znode that exists while the lock is held. The path includes the chroot."""
    standing: Standing | None = None
    """A check that tells this hold from a later one at that path; None if the path is unique."""
    is_over: Callable[[], bool] = attrs.field(default=lambda: False, eq=False, repr=False)
    """Whether the holder's own client knows that the hold has ended."""

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle plain values, so that the pickle names no inner class."""
        if self.standing is None:
            return type(self), (self.path,)
        check = self.standing.request
        assert isinstance(check, CheckRequest)
        return methodcaller("_checking", self.path, check.path, check.version), (type(self),)

    @classmethod
    def _checking(cls, path: str, second_path: str, version: int) -> Self:
        return cls(path, Standing(OpCode.CHECK, CheckRequest(second_path, version)))

    @property
    def checks(self) -> tuple[MultiOperation, ...]:
        """The operations that represent it in a transaction."""
        own = MultiOperation(OpCode.CHECK, CheckRequest(self.path, -1))
        return (own,) if self.standing is None else (own, self.standing)

    def demand(self, calls: Calls) -> tuple[MultiOperation, ...]:
        """Return the checks; raise NoNode at once if the hold is known to have ended."""
        if self.is_over():
            raise NoNode(calls.user_path(self.path))
        return self.checks


def demanded(guard: Guard | None, calls: Calls) -> tuple[MultiOperation, ...]:
    """Return the checks of a guard, if there is one, as `Guard.demand` does."""
    return () if guard is None else _guard(guard).demand(calls)


def _guard(given: object) -> Guard:
    if not isinstance(given, Guard):
        raise ValueError(f"guard must be the result of held.guard(), not {given!r:.40}")  # noqa: TRY004
    return given


async def commit(
    calls: Calls, *operations: MultiOperation, session: Session | None = None
) -> list[Any]:
    """Apply all writes and return their replies; raise MultiFailed if none was applied.

    Raises ReplyLost if the outcome is unknown.
    """
    answer: MultiReply = await calls.write(OpCode.MULTI, MultiRequest(operations), session)
    return replies_of(answer, operations, calls)


def replies_of(answer: MultiReply, operations: Sequence[MultiOperation], calls: Calls) -> list[Any]:
    """Return the replies to the writes of a multi; raise MultiFailed if none was applied."""
    replies = [result.reply for result in answer.results]
    for index, reply in enumerate(replies):
        if isinstance(reply, ErrorReply) and reply.code not in (0, RuntimeInconsistency.code):
            # Any failure of a guard's check means that the hold has ended.
            code = NoNode.code if isinstance(operations[index], Standing) else reply.code
            raise MultiFailed(index, refusal(code, operations[index].request, calls.user_path))
    return replies


class Collector[Item](Forgettable):
    """Collects requests until its user sends them."""

    def __init__(self, calls: Calls, full: Paths) -> None:
        self._calls = calls
        self._full = full
        self._items: list[Item] = []

    def _is_empty(self) -> bool:
        return not self._items


class Snapshot(Collector[MultiOperation]):
    """Collects reads; `read` executes them all at one moment.

        snapshot = zk.snapshot()
        snapshot.get("/a")
        snapshot.get_children("/b")
        znode, names = await snapshot.read()

    It needs coord, or ZooKeeper 3.6 or later. Older servers answer Unimplemented.
    """

    _forgotten = "a snapshot was dropped without read(), so nothing was read: call its read()"

    def get(self, path: str) -> None:
        """Read the znode at `path`; the result is a `Znode`."""
        request = GetDataRequest(self._full(path), watch=False)
        self._items.append(MultiOperation(OpCode.GET_DATA, request))

    def get_children(self, path: str) -> None:
        """Read the names of the children of `path`; the result is a list, in any order."""
        request = GetChildrenRequest(self._full(path), watch=False)
        self._items.append(MultiOperation(OpCode.GET_CHILDREN, request))

    async def read(self) -> list[Znode | list[str] | ZooKeeperError]:
        """Execute the reads; return the result or the error of each.

        Raises BadArguments if the results take more than 64 MiB together.
        """
        self._is_used = True
        notice_call(self._calls.loop)
        request = MultiRequest(tuple(self._items))
        reply: MultiReply = await self._calls.read(OpCode.MULTI_READ, request)
        return [
            self._result(result.reply, operation.request)
            for result, operation in zip(reply.results, request.operations, strict=True)
        ]

    def _result(self, reply: Any, request: Any) -> Znode | list[str] | ZooKeeperError:
        if isinstance(reply, ErrorReply):
            return refusal(reply.code, request, self._calls.user_path)
        if isinstance(reply, GetDataReply):
            return Znode(reply.data or b"", stat_of(reply.stat))
        return list(reply.children)


class Transaction(Collector[MultiOperation]):
    """Collects writes until `commit`. `async with` commits at the end, unless the body raises.

        async with zk.transaction() as both:
            both.create("/jobs/job-", b"...", sequence=True)
            both.set_data("/state", b"busy", version=3)
        path, stat = both.results

    When a write fails, none is applied. Its error is raised, such as NoNode or BadVersion, with a
    note that names the write. Raises OutcomeUnknown when the reply was lost.
    """

    _forgotten = (
        "a transaction was dropped without a commit, so nothing was written: use it in a `with`"
        " block, or call its commit()"
    )

    def __init__(
        self, calls: Calls, full: Paths, send: Callable[..., Awaitable[list[Any]]] | None = None
    ) -> None:
        super().__init__(calls, full)
        self._send = send or partial(commit, calls)
        self._guards: list[Guard] = []
        self._tried: int | None = None
        """How many items the last commit left here. The end of a block commits only new ones."""
        self._applied: int | None = None
        """The same, if that commit succeeded."""
        self._is_committing = False
        self.results: list[str | Stat | None] = []
        """After the commit, what `commit` returned."""

    def create(  # noqa: PLR0913
        self,
        path: str,
        value: bytes = b"",
        acl: Sequence[Acl] | None = None,
        *,
        ephemeral: bool = False,
        sequence: bool = False,
        container: bool = False,
        ttl: float | timedelta | None = None,
    ) -> None:
        """Create a znode; the result is its path.

        See `Client.create` for `value`, `acl`, `ephemeral`, `sequence`, `container` and `ttl`.
        """
        flag = create_flag(
            ephemeral=ephemeral, sequence=sequence, container=container, ttl=ttl is not None
        )
        full = self._full(path, sequence=sequence)
        acls = self._calls.acls_of(acl)
        if ttl is not None:
            timed = CreateTtlRequest(full, value, acls, flag, ms_of_ttl(ttl))
            self._items.append(MultiOperation(OpCode.CREATE_TTL, timed))
        else:
            opcode = OpCode.CREATE_CONTAINER if container else OpCode.CREATE
            self._items.append(MultiOperation(opcode, CreateRequest(full, value, acls, flag)))

    def delete(self, path: str, version: int = -1) -> None:
        """Delete the znode at `path` if it has this version, -1 for any. The result is None."""
        request = DeleteRequest(self._full(path), version)
        self._items.append(MultiOperation(OpCode.DELETE, request))

    def set_data(self, path: str, value: bytes, version: int = -1) -> None:
        """Set `path` to `value` if the znode has this version, -1 for any; the result is a Stat."""
        request = SetDataRequest(self._full(path), value, version)
        self._items.append(MultiOperation(OpCode.SET_DATA, request))

    def check(self, path: str, version: int = -1) -> None:
        """Require a znode with this version at `path`; the result is None.

        async with zk.transaction() as both:
            both.check("/leader", version=3)
            both.delete("/jobs/done")
        """
        request = CheckRequest(self._full(path), version)
        self._items.append(MultiOperation(OpCode.CHECK, request))

    def add(self, guard: Guard) -> None:
        """Require that the hold of a guard has not ended; the result is None.

        async with zk.transaction() as both:
            both.add(held.guard())
            both.create("/jobs/next", b"...")
        """
        self._guards.append(_guard(guard))
        self._items.extend(guard.checks)

    async def commit(self) -> list[str | Stat | None]:
        """Apply the writes; return one result for each: a path, a Stat, or None.

            transaction = zk.transaction()
            transaction.set_data("/state", b"busy")
            (stat,) = await transaction.commit()

        Raises a failed write's error, such as BadVersion. A guard whose hold has ended raises
        NoNode; `held.transaction()` raises LockLost instead.

        After a success, the next commit or the end of the block applies only the writes that were
        added since, under the same guards. If there are none, it returns the same results. After an
        error, the writes stay for the next commit. That may apply them twice if the error was
        OutcomeUnknown or a cancellation.
        """
        self._is_used = True
        notice_call(self._calls.loop)
        if self._is_committing:
            raise RuntimeError(
                "this transaction is being committed already: wait for that commit, or use one"
                " transaction for each task"
            )
        if self._applied == len(self._items):
            return self.results
        writes = tuple(self._items)
        self._is_committing = True
        checks = [check for guard in self._guards for check in guard.checks]
        self._tried = len(writes)
        try:
            self.results = await self._apply(writes)
        finally:
            self._is_committing = False
        self._items[: len(writes)] = checks
        self._tried = self._applied = len(checks)
        return self.results

    async def _apply(self, writes: tuple[MultiOperation, ...]) -> list[str | Stat | None]:
        for guard in self._guards:
            guard.demand(self._calls)
        try:
            replies = await self._send(*writes)
        except ReplyLost as lost:
            raise OutcomeUnknown("transaction", "") from lost
        except MultiFailed as failed:
            operation = writes[failed.index]
            path = self._calls.user_path(getattr(operation.request, "path", ""))
            failed.error.add_note(
                f"operation {failed.index + 1} of {len(writes)} ({operation.opcode.name.lower()}"
                f" {path}) failed, so the transaction wrote nothing"
            )
            if isinstance(failed.error, BadVersion):
                earlier = [each.request for each in writes[: failed.index]]
                await explain_version(self._calls, failed.error, operation.request, earlier)
            raise failed.error from None
        answered = zip(writes, replies, strict=False)
        return [self._result(r) for each, r in answered if not isinstance(each, Standing)]

    async def __aenter__(self) -> Self:
        self._is_used = True
        self._tried = None
        return self

    async def __aexit__(self, exc_type: object, exc: object, traceback: object) -> None:
        if exc is None and self._tried != len(self._items):
            await self.commit()

    def _result(self, reply: object) -> str | Stat | None:
        if isinstance(reply, CreateReply | Create2Reply):
            return self._calls.user_path(reply.path)
        return stat_of(reply.stat) if isinstance(reply, SetDataReply) else None


# Batches.


READS = frozenset({OpCode.GET_DATA, OpCode.EXISTS, OpCode.GET_CHILDREN})
"""Requests that a batch retries when their reply was lost."""


class Answer[Result](Pending, Curated):
    """One request of a batch and, once the batch is sent, its outcome.

    async with zk.batch() as batch:
        answer = batch.get("/a")
    print(answer.result().data)
    """

    __slots__ = ("_decode", "_own", "_reason")
    _hidden = " ".join({*vars(Pending), "seen"} - {"path", *dir(Curated)})

    def __init__(
        self, opcode: OpCode, request: object, decode: Decode | None, own: Callable[[str], str]
    ) -> None:
        super().__init__(opcode, request)
        self._decode = decode
        self._own = own
        self._reason = ""

    def seen(self, seconds: float, session: Session | None, *, is_sent: bool) -> PendingRequest:
        """Return the request as `zk.pending()` shows it."""
        return seen(self, seconds, session, is_sent=is_sent)

    def __str__(self) -> str:
        return f"{self.opcode.name.lower()} {self._own(self.path)}"

    def result(self) -> Result:
        """Return the result, or raise the request's error: OutcomeUnknown for a lost write."""
        if not self.is_settled:
            raise RuntimeError(
                "the batch has not been sent yet: call result() after its block, or after send()"
            )
        try:
            return cast("Result", self.decoded(self._decode, self._own))
        except ReplyLost as lost:
            method = self.opcode.name.lower().removesuffix("_data")
            raise OutcomeUnknown(method, self._own(self.path)) from lost
        except BadVersion as error:
            error.reason = self._reason
            raise
        except NoNode:
            if self.opcode == OpCode.EXISTS:
                return cast("Result", None)
            raise


class Batch(Collector[Answer[Any]]):
    """Collects requests until `send`. `async with` sends at the end, unless the body raises.

        async with zk.batch() as batch:
            made = [batch.create(f"/jobs/{name}", b"new") for name in "abc"]
            batch.set("/state", b"full")
            batch.delete("/jobs/7", version=0)
            there, names = batch.exists("/a"), batch.get_children("/jobs")
            data = batch.get("/a")
        print([each.result() for each in made], there.result(), names.result())

    The servers execute the requests in order, perhaps with other clients' requests between them. A
    batch costs the client far less than a task for each request. One failure does not affect the
    rest: that answer's `result()` raises it. If the program has dropped the answer, as it does here
    for `set`, the batch raises the first such failure, after all requests are done.
    """

    _forgotten = (
        "a batch was dropped unsent, so its requests did not run: use it in a `with` block, or"
        " call its send()"
    )

    def get(self, path: str) -> Answer[Znode]:
        """Read the znode at `path`."""
        return self._add(OpCode.GET_DATA, GetDataRequest(self._full(path), False), read_znode)  # noqa: FBT003

    def exists(self, path: str) -> Answer[Stat | None]:
        """Read the Stat of the znode at `path`; None when there is none."""
        return self._add(OpCode.EXISTS, ExistsRequest(self._full(path), False), read_stat)  # noqa: FBT003

    def get_children(self, path: str) -> Answer[list[str]]:
        """Read the names of the children of `path`, in any order."""
        request = GetChildrenRequest(self._full(path), watch=False)
        return self._add(OpCode.GET_CHILDREN, request, _names)

    def create(
        self,
        path: str,
        value: bytes = b"",
        acl: Sequence[Acl] | None = None,
        *,
        ephemeral: bool = False,
        sequence: bool = False,
    ) -> Answer[str]:
        """Create a znode; the result is its path.

        See `Client.create` for `value`, `acl`, `ephemeral` and `sequence`.
        """
        flag = create_flag(ephemeral=ephemeral, sequence=sequence, container=False, ttl=False)
        acls = self._calls.acls_of(acl)
        request = CreateRequest(self._full(path, sequence=sequence), value, acls, flag)
        return self._add(OpCode.CREATE, request, self._created)

    def set(self, path: str, value: bytes, version: int = -1) -> Answer[Stat]:
        """Set `path` to `value` if the znode has this version, -1 for any."""
        request = SetDataRequest(self._full(path), value, version)
        return self._add(OpCode.SET_DATA, request, read_stat)

    def delete(self, path: str, version: int = -1) -> Answer[None]:
        """Delete the znode at `path` if it has this version, -1 for any."""
        return self._add(OpCode.DELETE, DeleteRequest(self._full(path), version), None)

    async def send(self) -> None:
        """Send the requests and wait for their outcomes. Later requests form a new batch.

            batch = zk.batch()
            there = batch.exists("/a")
            await batch.send()
            print(there.result() is not None)

        A read whose reply was lost is retried. With when_away="fail", each request that could not
        be sent fails with Away. Raises ValueError for an invalid argument, and the error of the
        first failed request whose answer the program has dropped, such as NoNode.
        """
        self._is_used = True
        notice_call(self._calls.loop)
        answers, self._items = self._items, []
        await self._exchange(answers)
        await self._explain([each for each in answers if each.error == BadVersion.code])
        _raise([error for each in _dropped(answers) if each.error != 0 for error in _errors(each)])

    async def _explain(self, refused: Sequence[Answer[Any]]) -> None:
        if refused:
            reasons = await version_reasons(self._calls, [each.request for each in refused])
            for answer, reason in zip(refused, reasons, strict=True):
                answer._reason = reason  # noqa: SLF001

    async def _exchange(self, answers: Sequence[Answer[Any]]) -> None:
        while answers:
            sync = new_sync() if self._calls.syncs else None
            await self._calls.exchange_all(answers if sync is None else [sync, *answers])
            reads = [each for each in answers if each.opcode in READS]
            answers = [each for each in reads if each.is_lost]
            if sync is not None and sync.is_lost:
                answers = reads  # those that were unsent have gone to a server that may lag
            elif sync is not None and sync.error:
                answers = []
                for each in reads:
                    each.settle(sync.reply)
            for each in answers:
                each.renew()

    async def __aenter__(self) -> Self:
        self._is_used = True
        return self

    async def __aexit__(self, exc_type: object, exc: object, traceback: object) -> None:
        if exc is None:
            await self.send()

    def _add(self, opcode: OpCode, request: object, decode: Decode | None) -> Answer[Any]:
        answer: Answer[Any] = Answer(opcode, request, decode, self._calls.user_path)
        self._items.append(answer)
        return answer

    def _created(self, body: bytes) -> str:
        return self._calls.user_path(jute.decode(CreateReply, body)[0].path)


def _dropped(answers: list[Answer[Any]]) -> list[Answer[Any]]:
    """Return the answers to which nothing but this list refers.

    A weak reference cannot tell: without a GIL, only the thread that has made an object frees it,
    and that thread waits for the batch. Python's own references vary, so a new object is the gauge.
    """
    answers.append(cast("Answer[Any]", object()))
    *counts, alone = map(sys.getrefcount, answers)
    answers.pop()
    return [each for each, count in zip(answers, counts, strict=True) if count <= alone]


def _errors(answer: Answer[Any]) -> Iterator[Exception]:
    try:
        answer.result()
    except Exception as error:  # noqa: BLE001  (whatever it is)
        yield error.with_traceback(None)


def _raise(failures: Sequence[Exception]) -> None:
    for failure in failures:
        if isinstance(failure, jute.EncodeError):  # a bug in the program
            raise failure
    if failures:
        kinds = Counter(type(each).__name__ for each in failures)
        told = ", ".join(f"{count} {kind}" for kind, count in kinds.items())
        failures[0].add_note(
            f"requests of a batch failed, and the program has dropped their answers: {told}. The"
            " other requests were sent. To handle a failure, keep the answer and call its result()"
        )
        raise failures[0]


def _names(body: bytes) -> list[str]:
    return list(jute.decode(GetChildrenReply, body)[0].children)
