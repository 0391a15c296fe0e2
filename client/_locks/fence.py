"""Fences, which reject the requests of a lock's former holder.

A holder sends `held.token` with each request, and tokens grow from holder to holder. A token below
the highest one seen comes from a client that has lost its lock and has not noticed yet.
"""

from coord.base.wire.errors import BadVersion, NodeExists, NoNode
from coord.client._base.errors import OutcomeUnknown, StaleToken
from coord.client._base.inputs.arguments import refuse_fraction
from coord.client._session.expected_errors import Trying
from coord.client._znodes.operations import Operations
from coord.client._znodes.transactions import Transaction


class Fence:
    """Remembers the highest token in memory, for a resource that one process guards.

    fence = Fence()

    def write(token: int, row: Row) -> None:
        fence.admit(token)
        table.put(row)
    """

    def __init__(self, highest: int = 0) -> None:
        self.highest = highest
        """The highest token seen. Store it with the resource if that outlives the process."""

    def admit(self, token: int) -> None:
        """Admit a token, or raise StaleToken when a higher one has been seen."""
        refuse_fraction("token", token)
        if token < self.highest:
            raise StaleToken(token, self.highest)
        self.highest = token


class StoredFence:
    """Keeps the highest token in a znode, for a resource that several processes guard.

    fence = zk.fence("/fences/printer")
    await fence.admit(held.token)
    print(await fence.highest())
    """

    def __init__(self, operations: Operations, path: str) -> None:
        self._operations = operations
        self._path = path

    async def admit(self, token: int, transaction: Transaction | None = None) -> None:
        """Admit a token, or raise StaleToken when a higher one has been seen.

            async with zk.transaction() as order:
                await fence.admit(token, order)
                order.set_data("/state", b"...")

        A higher token can be admitted between this call and the work that follows it. Pass a
        transaction to close that gap: its commit then fails with BadVersion.
        """
        refuse_fraction("token", token)
        while True:
            version, highest = await self._read()
            if token < highest:
                raise StaleToken(token, highest)
            if token > highest:
                zk, data = self._operations, b"%d" % token
                try:  # `set` would spend a request on explaining each conflict
                    with Trying():
                        stat = await zk._set(zk._full(self._path), data, version, idempotent=False)  # noqa: SLF001
                except BadVersion, NoNode, OutcomeUnknown:
                    continue  # the next read shows which token is there now
                version = stat.version
            if transaction is not None:
                transaction.check(self._path, version)
            return

    async def highest(self) -> int:
        """Return the highest token that any client has admitted; 0 if there is none."""
        return (await self._read())[1]

    async def _read(self) -> tuple[int, int]:
        """Return the znode's version and token. Create the znode if it is missing."""
        while True:
            await self._operations.sync(self._path)
            try:
                with Trying():
                    data, stat = await self._operations.get(self._path)
            except NoNode:
                try:
                    with Trying():
                        await self._operations.create(
                            self._path, b"0", makepath=True, idempotent=True
                        )
                except NodeExists, OutcomeUnknown:
                    continue
            else:
                return stat.version, int(data or b"0")
