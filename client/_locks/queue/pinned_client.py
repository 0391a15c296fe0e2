"""The requests behind `held.client`, which work only while a lock or another hold lasts.

They are *pinned*: sent in the holder's session only, never in a later one. Each write travels in a
multi that begins with the *guard*, a check that the holder's znode exists. The servers therefore
apply the write while the hold lasts, or not at all.
"""

from collections.abc import Callable, Sequence
from typing import Any

import attrs

from coord.base import jute
from coord.base.frozen import frozen
from coord.base.wire.errors import BadVersion, NoNode
from coord.base.wire.multi import WRITES, MultiOperation, MultiReply, MultiRequest, MultiResult
from coord.base.wire.numbers import OpCode
from coord.base.wire.records import Acl
from coord.base.wire.requests import Create2Reply, CreateReply, ErrorReply, ExistsRequest
from coord.client._base.errors import BLOCK_ENDED, LockLost, refusal
from coord.client._base.session import Session
from coord.client._connection.pipeline import Decode, Pending
from coord.client._requests.calls import Calls
from coord.client._znodes.transactions import Guard


@frozen
class PinnedCalls(Calls):
    """The requests of a client within one hold."""

    session: Session | None = attrs.field(kw_only=True)
    """The session in which requests must run; None for a reservation, which outlives sessions."""
    guard: Guard = attrs.field(kw_only=True)
    lost: Callable[[str], LockLost] = attrs.field(kw_only=True)
    """Makes the error for a hold that has ended, from the reason."""

    @property
    def plain(self) -> Calls:
        """The same requests without pin and guard: to find out what became of a write."""
        return Calls(self.loop, self.watches, self.waits, self.insists)

    async def read(
        self,
        opcode: OpCode,
        request: object,
        session: Session | None = None,  # noqa: ARG002  (it has its own)
        decode: Decode | None = None,
    ) -> Any:
        """Send a request that changes nothing, in this session only."""
        return await self._pin(super().read, opcode, request, decode)

    async def write(
        self,
        opcode: OpCode,
        request: object,
        session: Session | None = None,  # noqa: ARG002  (it has its own)
        decode: Decode | None = None,
    ) -> Any:
        """Send a write together with the guard, in this session only."""
        if opcode == OpCode.REMOVE_WATCHES:
            return await self._pin(super().write, opcode, request, decode)
        if isinstance(request, MultiRequest):
            operations = request.operations
        elif opcode in WRITES:
            operations = (MultiOperation(opcode, request),)
        else:
            raise ValueError(
                f"held.client cannot send {opcode.name.lower()}, because the servers cannot make"
                " that request depend on the lock: call held.check(), then send it with zk"
            )
        checks = self.guard.checks
        guarded = MultiRequest((*checks, *operations))
        reply: MultiReply = await self._pin(super().write, OpCode.MULTI, guarded, None)
        verdicts = reply.results[: len(checks)]
        results = reply.results[len(checks) :]
        if any(_has_failed(each) for each in verdicts):
            raise self.lost(
                "the holder's znode is gone, so nothing was written: acquire the lock again to"
                " write"
            )
        if isinstance(request, MultiRequest):
            return MultiReply(results)
        answer = await self._answer(opcode, request, results[0])
        return answer if decode is None else decode(jute.encode(answer))

    async def exchange_all(
        self,
        requests: Sequence[Pending],  # noqa: ARG002
        session: Session | None = None,  # noqa: ARG002
    ) -> None:
        """Refuse a batch: it is no transaction, so it cannot carry a guard."""
        raise ValueError(
            "held.client cannot send a batch, because the servers cannot make a batch depend on"
            " the lock: use held.transaction()"
        )

    async def _try_ancestors(self, path: str, acl: tuple[Acl, ...]) -> None:
        """Do nothing: a pipeline carries no guard, so `ensure` creates one level at a time."""

    async def _pin(
        self, send: Callable[..., Any], opcode: OpCode, request: object, decode: Decode | None
    ) -> Any:
        if self.guard.is_over() and (self.session is None or self.session.ended is None):
            raise self.lost(BLOCK_ENDED)
        return await send(opcode, request, self.session, decode)

    async def _answer(self, opcode: OpCode, request: Any, result: MultiResult) -> Any:
        reply = result.reply
        if isinstance(reply, ErrorReply):
            raise refusal(reply.code, request, self.user_path)
        if isinstance(reply, CreateReply) and opcode != OpCode.CREATE:
            # ZooKeeper before 3.8.3 returns only the path: ZOOKEEPER-4026.
            found = await self.read(OpCode.EXISTS, ExistsRequest(reply.path, watch=False))
            return Create2Reply(reply.path, found.stat)
        return reply


def _has_failed(check: MultiResult) -> bool:
    """Tell whether a check itself failed, and was not just rolled back for a failed write."""
    reply = check.reply
    return isinstance(reply, ErrorReply) and reply.code in (NoNode.code, BadVersion.code)
