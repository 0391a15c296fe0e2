"""Creates an own znode exactly once, by rules 1 and 2 of `acquiring`."""

from collections.abc import Awaitable, Callable, Sequence

import trio

from coord.base.wire.errors import NodeExists, NoNode, NotReadOnly, ThrottledOp
from coord.base.wire.multi import MultiOperation
from coord.base.wire.numbers import CreateFlag, OpCode
from coord.base.wire.requests import Create2Reply, CreateRequest
from coord.client._base.errors import MultiFailed, ReplyLost
from coord.client._connection.pipeline import Pending
from coord.client._locks.queue.own_znodes import OwnZnode
from coord.client._requests.calls import PAUSE_SECONDS, Calls
from coord.client._znodes import multi
from coord.client._znodes.transactions import replies_of

SETBACKS = (NoNode, NodeExists, ReplyLost, ThrottledOp, NotReadOnly)
"""The errors of a create after which a contender can go on."""


class Displaced(Exception):  # noqa: N818  (nobody's error)
    """Our znode is gone, or must go. The caller joins the queue again, at the end."""


class Misread(Displaced):
    """A contender of Curator's ahead takes our twin for an earlier one: see `layouts`."""


def parent_create(calls: Calls, parent: str, *, container: bool) -> Pending:
    """Return the create of an own znode's parent, to be sent ahead in case it is missing."""
    opcode = OpCode.CREATE_CONTAINER if container else OpCode.CREATE
    flag = CreateFlag.CONTAINER if container else CreateFlag.PERSISTENT
    return Pending(opcode, CreateRequest(parent, b"", calls.default_acl, flag))


async def create(
    calls: Calls,
    own: OwnZnode,
    requests: Sequence[CreateRequest],
    *,
    also: Sequence[MultiOperation] = (),
    before: Sequence[Pending] = (),
    behind: Pending | None = None,
) -> None:
    """Create an own znode and its twins atomically, and note their paths and the token.

    also: further writes of the same multi. If one of them fails, this raises MultiFailed.
    before, behind: requests that travel along. Their errors are ignored.
    """
    main, *twins = requests
    writes = [MultiOperation(OpCode.CREATE2, main)]
    writes += [MultiOperation(OpCode.CREATE, each) for each in twins]
    writes += also
    is_multi = len(writes) > 1
    write = multi.pending(*writes) if is_multi else Pending(OpCode.CREATE2, main)
    await calls.exchange_all([*before, write, behind] if behind else [*before, write], own.session)
    answer = write.decoded(None, calls.user_path)
    try:
        made, *others = replies_of(answer, writes, calls) if is_multi else [answer]
    except MultiFailed as failed:
        if failed.index < len(requests):
            raise failed.error from None
        raise
    own.note_created()
    own.path = made.path
    own.twins = tuple([each.path for each in others[: len(twins)]])
    # In a multi, ZooKeeper before 3.8.3 returns no Stat (ZOOKEEPER-4026). A write's reply has the
    # write's own zxid.
    own.token = made.stat.czxid if isinstance(made, Create2Reply) else write.reply.zxid


async def join(
    calls: Calls, own: OwnZnode, create: Callable[[], Awaitable[None]], *, container: bool = False
) -> None:
    """Create an own znode exactly once, even if replies are lost."""
    while not own.path:
        try:
            await create()
        except SETBACKS as error:
            await recover(calls, own, type(error), container=container)


async def recover(calls: Calls, own: OwnZnode, error: type[Exception], *, container: bool) -> None:
    """Prepare the next try of a create, or note the znode if the create was applied after all."""
    if not issubclass(error, ThrottledOp | NotReadOnly | NoNode):
        own.note_unseen_reply()
    if issubclass(error, ThrottledOp | NotReadOnly):
        await trio.sleep(PAUSE_SECONDS)
    elif issubclass(error, NoNode):
        await calls.ensure(own.parent, container=container)
    elif (path := await own.find(calls)) and (
        stat := await calls.exists(path, session=own.session)
    ):
        if stat.ephemeral_owner != own.session.id:
            raise Displaced from None
        own.note_created()
        own.path = path
        own.token = stat.czxid
