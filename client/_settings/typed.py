"""Znodes as objects of the user's classes: JSON by default.

    @attrs.frozen
    class Service:
        host: str
        port: int = attrs.field(default=80, validator=attrs.validators.gt(0))

    JSON.decode(b'{"host": "a"}', Service)      # Service(host='a', port=80)

1. An object is decoded again before it is written, so readers can read whatever is written.
2. An update is conditional on the version that it read.
3. Versions restart in a znode that is deleted and created again. So an update first creates a
   *pin*, an ephemeral child, and then compares the znode's czxid. Its write demands the pin, which
   cannot outlive that znode.
4. An update is applied once, even if its reply is lost: a mark below the znode shows the outcome
   (see `exactly_once`).
5. One client's updates of one znode take turns.
6. A `BaseSettings` is read but never written: it may hold secrets of this process's environment.

An ephemeral znode can have no child. So there the outcome may be unknown, and the update misses a
znode that is replaced between the comparison and the write.
"""

from collections.abc import Callable, Sequence
from inspect import isawaitable
from typing import Any, overload

import trio

from coord.base.frozen import frozen
from coord.base.wire.errors import BadVersion, NoAuth, NoNode, ThrottledOp, error_for
from coord.base.wire.multi import MultiOperation
from coord.base.wire.numbers import CreateFlag, OpCode
from coord.base.wire.records import Acl
from coord.base.wire.requests import CheckRequest, CreateRequest, ExistsRequest
from coord.client._base.errors import MultiFailed, ReplyLost
from coord.client._base.znodes import MARK, Stat, child_of, new_marker, read_stat
from coord.client._connection.pipeline import Pending
from coord.client._locks.queue.local_waiters import LocalQueues
from coord.client._process.interception import notice_call, noticing_use
from coord.client._process.worker_threads import run_users_code
from coord.client._requests.calls import PAUSE_SECONDS, Calls
from coord.client._requests.lost_replies import LostWrite
from coord.client._requests.versions import explain_version, mismatch
from coord.client._settings.config_watch import ConfigOptions, ConfigWatch
from coord.client._settings.conversion.codec import BadData, Codec, readable
from coord.client._settings.conversion.formats import from_json as from_json
from coord.client._znodes import exactly_once, multi
from coord.client._znodes.backoff import Backoff
from coord.client._znodes.operations import Operations
from coord.client._znodes.transactions import Guard, demanded


@frozen
class Found[T]:
    """A znode as it was read.

    found = await service.get()
    print(found.value.host, found.stat.version)
    """

    value: T
    """The decoded data."""
    stat: Stat
    """Its Stat. An update with `since` is conditional on this version."""


class Typed[T]:
    """A znode whose data are an object of a class. `zk.typed` makes one; it keeps nothing open.

    service = zk.typed("/services/api", Service)
    await service.create(Service("host", 80))
    print((await service.get()).value)
    """

    def __init__(
        self,
        zk: Operations,
        calls: Calls,
        full: str,
        cls: type[T],
        codec: Codec,
        local_queues: LocalQueues,
    ) -> None:
        self._zk = zk
        self._calls = calls
        self._full = full
        self._path = calls.user_path(full)
        self._cls = cls
        self._codec = codec
        self._local_queues = local_queues

    async def get(self, *, sync: bool = False) -> Found[T]:
        """Return the value and the Stat. Raises NoNode, or BadData that lists every problem.

        sync: as for `Client.get`.
        """
        notice_call(self._calls.loop)
        znode = await self._calls.synced(sync).get(self._full)
        try:
            value = await run_users_code(self._codec.decode, znode.data, self._cls)
        except BadData as error:
            error.add_note(f"the invalid data are at {self._path}, version {znode.stat.version}")
            raise
        return Found(value, znode.stat)

    async def create(
        self,
        value: T,
        acl: Sequence[Acl] | None = None,
        *,
        ephemeral: bool = False,
        makepath: bool = False,
        idempotent: bool = False,
    ) -> Stat:
        """Create the znode with the object `value`; return its Stat. Raises NodeExists.

        See `Client.create` for `acl`, `ephemeral`, `makepath`, `idempotent` and the other errors,
        and `put` for BadData.
        """
        data = await self._encode(value)
        _, stat = await self._zk.create(
            self._path,
            data,
            acl,
            ephemeral=ephemeral,
            makepath=makepath,
            idempotent=idempotent,
            include_data=True,
        )
        return stat

    async def put(
        self, value: T, acl: Sequence[Acl] | None = None, *, idempotent: bool = False
    ) -> Stat:
        """Write the object `value`, whatever the znode holds and even if it is missing.

            await service.put(Service("host", 80))

        Raises BadData, and writes nothing, if readers would not get an equal object back, as for
        20.0 in a field for whole numbers. It does so for an object that is or holds a
        `BaseSettings` too. See `Client.put` for `acl`, `idempotent` and the result.
        """
        return await self._zk.put(self._path, await self._encode(value), acl, idempotent=idempotent)

    async def _encode(self, value: T) -> bytes:
        return await run_users_code(readable, self._codec, value, self._cls)

    @overload
    async def update(self, change: Callable[[T], T], *, guard: Guard | None = ...) -> T: ...

    @overload
    async def update(self, change: T, since: Found[T], *, guard: Guard | None = ...) -> T: ...

    async def update(
        self, change: Any, since: Found[T] | None = None, *, guard: Guard | None = None
    ) -> T:
        """Replace the value by a function's result, or by a given object; return the new value.

            await service.update(lambda old: attrs.evolve(old, port=8080))

            found = await service.get()
            await service.update(attrs.evolve(found.value, port=8080), found)

        change: a function of the old object. It is called again after each conflict, so it must
            have no side effects. With `since`, pass the new object instead.
        since: what `get` returned. If the znode has changed since, BadVersion is raised.
        guard: what `held.guard()` returns. If that hold has ended, NoNode is raised.

        Also raises NoNode for a missing znode, BadData, and OutcomeUnknown when the outcome cannot
        be found out. The update is applied exactly once. For that it creates two children of the
        znode and deletes them again, so it needs the rights READ, WRITE, CREATE and DELETE there.
        Our watches hide these children, "op-once-…"; other libraries see them.
        """
        notice_call(self._calls.loop)
        guards = demanded(guard, self._calls)
        operation = exactly_once.Operation(self._calls, self._full, "update")
        with await self._local_queues.take(f"{self._full} (update)", alone=True, wait=True):
            backoff = Backoff()
            while True:
                found = since or await self.get()
                value: T = change if since else change(found.value)
                if isawaitable(value):  # a callback of a blocking or asyncio program
                    value = await value
                try:
                    return await self._replace(operation, found, value, *guards)
                except exactly_once.NotDone:
                    continue
                except BadVersion as error:
                    if since is not None:
                        if not error.reason:
                            checked = CheckRequest(self._full, since.stat.version)
                            await explain_version(self._calls, error, checked)
                        raise
                await backoff.after_conflict()

    def watch(self) -> ConfigWatch[T]:
        """Iterate over its states, as `zk.config` does: the value, or a BadConfig.

        async for state in service.watch():
            if isinstance(state, Service): ...
        """
        notice_call(self._calls.loop)
        options = ConfigOptions(is_typed=True)
        watch = ConfigWatch(self._calls, self._full, self._cls, self._codec, options)
        return noticing_use(watch, self._calls.loop)

    async def _replace(
        self, operation: exactly_once.Operation, found: Found[T], value: T, *guards: MultiOperation
    ) -> T:
        """Make one attempt; raise BadVersion after a conflict, NotDone if the attempt was lost."""
        calls = self._calls
        stat = found.stat
        data = await self._encode(value)
        if not stat.ephemeral_owner:
            pin = child_of(self._full, MARK + new_marker())
            try:
                await self._pin(pin, stat)
                return await operation.replace(stat, value, data, *guards, multi.check(pin))
            except MultiFailed as failed:
                if failed.index == len(guards):  # the pin is gone, with the znode or the session
                    raise exactly_once.NotDone from None
                raise failed.error from None
            finally:
                calls.loop.discard(pin)
        self._demand_same(stat, await calls.exists(self._full))
        try:
            await multi.apply(calls, *guards, multi.set_data(self._full, data, stat.version))
        except ReplyLost as lost:
            if await LostWrite(calls, self._full, lost).set(data, stat.version) is None:
                raise exactly_once.NotDone from lost
        return value

    async def _pin(self, pin: str, stat: Stat) -> None:
        """Create the pin below the znode that was read (rule 3), in one round trip."""
        calls = self._calls
        request = CreateRequest(pin, b"", calls.default_acl, CreateFlag.EPHEMERAL)
        create = Pending(OpCode.CREATE, request)
        look = Pending(OpCode.EXISTS, ExistsRequest(self._full, watch=False))
        await calls.exchange_all([create, look])
        if is_throttled := ThrottledOp.code in (create.error, look.error):
            await trio.sleep(PAUSE_SECONDS)
        if is_throttled or create.is_lost or look.is_lost:
            raise exactly_once.NotDone
        self._demand_same(stat, look.decoded(read_stat, calls.user_path))
        if create.error == NoAuth.code:
            raise calls.user_path.refusal(self._full, request)
        if create.error:
            raise error_for(create.error, self._path)

    def _demand_same(self, read: Stat, now: Stat | None) -> None:
        if now is None:
            raise NoNode(self._path)
        if (now.czxid, now.version) != (read.czxid, read.version):
            raise mismatch(self._path, read.version, now.version)
