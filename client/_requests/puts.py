"""Puts: writes that set a znode's data, and create the znode if it is missing."""

from collections.abc import Collection, Mapping
from contextlib import suppress

import attrs

from coord.base.frozen import define
from coord.base.parallel import for_each
from coord.base.wire.errors import NoAuth, NodeExists, NoNode, ZooKeeperError
from coord.base.wire.numbers import CreateFlag, OpCode
from coord.base.wire.records import Acl
from coord.base.wire.requests import CreateRequest, ExistsRequest, SetDataRequest
from coord.client._base.errors import ReplyLost
from coord.client._base.znodes import Stat, parent_of, read_stat
from coord.client._connection.pipeline import Pending
from coord.client._requests.calls import Calls
from coord.client._requests.lost_replies import LostWrite
from coord.client._session.expected_errors import Trying


async def put(  # noqa: PLR0913
    calls: Calls,
    path: str,
    data: bytes,
    acls: tuple[Acl, ...],
    *,
    idempotent: bool,
    lost: ReplyLost | None = None,
    ttl: float | None = None,
) -> Stat:
    """Put one znode.

    lost: the lost reply of an earlier attempt, if there was one.
    ttl: the time to live in seconds, if the znode is created.
    """
    flag = CreateFlag.PERSISTENT if ttl is None else CreateFlag.PERSISTENT_WITH_TTL
    ttl_ms = None if ttl is None else round(ttl * 1000)
    while True:
        if lost is not None:
            if (stat := await LostWrite(calls, path, lost, idempotent).put(data)) is not None:
                return stat
            lost = None
        try:
            try:
                stat = await calls.exists(path)
            except NoAuth:  # report the missing right as "write", although a read was rejected
                raise calls.user_path.refusal(path, SetDataRequest(path, b"", -1)) from None
            if stat is not None:
                return await calls.set(path, data)
            with Trying():
                return (await calls.create(path, data, flag, acl=acls, ttl_ms=ttl_ms))[1]
        except NodeExists:
            continue
        except NoNode:
            await calls.ensure(parent_of(path), acls)
        except ReplyLost as error:
            lost = error


@define
class Puts:
    """Puts many znodes, some hundreds at a time."""

    _calls: Calls
    _acls: tuple[Acl, ...]
    _is_new: dict[str, bool] = attrs.field(factory=dict, init=False)
    """For each parent, whether it had no children when first seen. If so, its children are probably
    new, and a create is tried before a set."""

    async def put(self, znodes: Mapping[str, bytes]) -> dict[str, Exception]:
        """Put some znodes; return the errors by path."""
        errors: dict[str, Exception] = {}
        left: Mapping[str, ReplyLost | None] = dict.fromkeys(znodes)
        # Writes under a lock must each check the lock, which a batch cannot do.
        if self._calls is self._calls.plain:
            left = await self._put_at_once(znodes)

        async def put_alone(path: str) -> None:
            data = znodes[path]
            lost = left[path]
            try:
                await put(self._calls, path, data, self._acls, idempotent=True, lost=lost)
            except (ZooKeeperError, ValueError) as error:
                errors[path] = error

        await for_each(put_alone, left)
        return errors

    async def _put_at_once(self, znodes: Mapping[str, bytes]) -> dict[str, ReplyLost | None]:
        """Put the znodes in batches; return those that failed, each with its lost reply if any.

        The first batch guesses whether to create or to set. The second corrects wrong guesses.
        """
        await self._prepare_parents({parent_of(path) for path in znodes} - self._is_new.keys())
        writes = {
            path: self._write(path, data, is_new=self._is_new[parent_of(path)])
            for path, data in znodes.items()
        }
        await self._calls.exchange_all([*writes.values()])
        others = {
            path: self._write(path, znodes[path], is_new=each.error == NoNode.code)
            for path, each in writes.items()
            if each.error in (NoNode.code, NodeExists.code)
        }
        await self._calls.exchange_all([*others.values()])
        writes |= others
        return {path: each.loss for path, each in writes.items() if each.error != 0}

    async def _prepare_parents(self, parents: Collection[str]) -> None:
        looks = {path: Pending(OpCode.EXISTS, ExistsRequest(path, watch=False)) for path in parents}
        await self._calls.exchange_all([*looks.values()])

        async def ensure(path: str) -> None:
            with suppress(ZooKeeperError):  # the put of each child will meet and report the error
                await self._calls.ensure(path, self._acls)

        await for_each(ensure, [path for path, look in looks.items() if look.error])
        for path, look in looks.items():
            stat = None if look.error != 0 else look.decoded(read_stat, self._calls.user_path)
            self._is_new[path] = stat is None or stat.num_children == 0

    def _write(self, path: str, data: bytes, *, is_new: bool) -> Pending:
        if is_new:
            request = CreateRequest(path, data, self._acls, CreateFlag.PERSISTENT)
            return Pending(OpCode.CREATE2, request)
        return Pending(OpCode.SET_DATA, SetDataRequest(path, data, -1))
