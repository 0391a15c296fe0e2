"""A shared value and a shared counter. Each change is applied exactly once.

`PATH` holds the value. A counter's value is an integer in decimal digits, or 0 while it is empty.
kazoo's Counter can use the same `PATH`.

1. A change is conditional on the version that it read.
2. The same multi creates a child `PATH/op-once-MARKER` with a random name. If the reply is lost,
   that child shows whether the change was applied: see `exactly_once`.
3. One client's changes to one value take turns, so that they do not conflict.
4. After a conflict with another client, a change is retried: `backoff` says when.

Limits: expect a few hundred changes per second, of all clients together. They succeed in no
particular order. If the znode is deleted while a change's reply is lost, the change raises
OutcomeUnknown.
"""

from collections.abc import Callable
from inspect import isawaitable

from coord.base.wire.errors import BadVersion, NoNode
from coord.client._base.errors import MultiFailed
from coord.client._base.inputs.arguments import refuse_fraction, refuse_odd_data
from coord.client._locks.queue.local_waiters import LocalQueues
from coord.client._process.interception import notice_call
from coord.client._requests.calls import Calls
from coord.client._znodes import exactly_once
from coord.client._znodes.backoff import Backoff
from coord.client._znodes.transactions import Guard, demanded


class Value:
    """Bytes in a znode; b"" while the znode is missing.

        cursor = zk.value("/jobs/cursor")
        await cursor.set(b"3")
        await cursor.update(lambda data: data + b".")
        if await cursor.compare_and_set(b"3.", b"4"):
            print(await cursor.get())

    Every method waits while there is no connection, and raises the servers' errors, such as NoAuth.
    A change raises OutcomeUnknown when its outcome cannot be found out. A change can take a `guard`
    from `held.guard()`: once that hold has ended, it writes nothing and raises NoNode.
    """

    def __init__(self, calls: Calls, path: str, local_queues: LocalQueues) -> None:
        self._calls = calls
        self._path = path
        self._local_queues = local_queues

    async def get(self, *, sync: bool = False) -> bytes:
        """Return the value that this client's server has; with `sync`, the latest."""
        notice_call(self._calls.loop)
        znode = await self._calls.synced(sync).find(self._path)
        return b"" if znode is None else znode.data

    async def set(self, data: bytes, *, guard: Guard | None = None) -> None:
        """Replace the value by `data`, whatever it is. For `guard` see `Value`."""
        refuse_odd_data(data)
        await self._change("set", lambda _before: b"" if data is None else data, guard)

    async def compare_and_set(
        self, expected: bytes, data: bytes, *, guard: Guard | None = None
    ) -> bool:
        """Write `data` if the value is the `expected` one; return whether it was.

        For `guard` see `Value`.
        """
        after = await self._change(
            "compare_and_set", lambda before: data if before == expected else None, guard
        )
        return after is not None

    async def update(
        self, change: Callable[[bytes], bytes], *, guard: Guard | None = None
    ) -> bytes:
        """Replace the value by `change(old_value)`; return the new value. For `guard` see `Value`.

        The function is called again after each conflict, so it must have no side effects.
        """
        after = await self._change("update", change, guard)
        if after is None:
            raise ValueError("the function passed to update() must return the new bytes, not None")
        return after

    async def _change(
        self, name: str, change: Callable[[bytes], bytes | None], guard: Guard | None
    ) -> bytes | None:
        """Apply a change and return the new value; None if the function returned None."""
        notice_call(self._calls.loop)
        operation = exactly_once.Operation(self._calls, self._path, name)
        guards = demanded(guard, self._calls)
        is_synced = False
        with await self._local_queues.take(f"{self._path} (update)", alone=True, wait=True):
            backoff = Backoff()
            while True:
                znode = await self._calls.synced(is_synced).get_or_create(self._path)
                after = change(znode.data)
                # the blocking and asyncio clients run `change` in the caller's thread
                if isawaitable(after):
                    after = await after
                if after is None:
                    if is_synced or name != "compare_and_set":
                        return None
                    is_synced = True  # a replica that lags may show an older value
                    continue
                try:
                    return await operation.replace(znode.stat, after, after, *guards)
                except exactly_once.NotDone:
                    continue
                except MultiFailed as failed:
                    if 0 <= failed.index < len(guards):
                        raise failed.error from None
                    failed.raise_unless(BadVersion, NoNode)
                await backoff.after_conflict()


class Counter:
    """An integer in a znode.

        served = zk.counter("/served")
        await served.set(0)
        print(await served.add(3), await served.get())

    Raises ValueError, and changes nothing, when the znode holds anything but an integer. Other
    errors, and `guard`, are as for `Value`.
    """

    def __init__(self, value: Value, path: str) -> None:
        self._value = value
        self._path = path

    async def get(self, *, sync: bool = False) -> int:
        """Return the number at this client's server; with `sync`, the latest."""
        return self._number(await self._value.get(sync=sync))

    async def add(self, amount: int = 1, *, guard: Guard | None = None) -> int:
        """Add an `amount`, which may be negative, exactly once; return the new number.

        For `guard` see `Value`.
        """
        refuse_fraction("amount", amount)

        def added(data: bytes) -> bytes:
            return b"%d" % (self._number(data) + amount)

        return int(await self._value.update(added, guard=guard))

    async def set(self, number: int, *, guard: Guard | None = None) -> None:
        """Replace the `number`, whatever it is. For `guard` see `Value`."""
        refuse_fraction("number", number)
        await self._value.set(b"%d" % number, guard=guard)

    def _number(self, data: bytes) -> int:
        try:
            return int(data or b"0")
        except ValueError as error:
            raise ValueError(
                f"{self._path} is not a counter, because its data are not a whole number: use"
                " another path, or reset it with set()"
            ) from error
