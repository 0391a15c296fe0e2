"""A contender's pre-encoded requests have the same bytes as the Jute records they stand for."""

import pytest

from coord import client
from coord.base import jute
from coord.base.wire.connection import Reply
from coord.base.wire.multi import MultiOperation, MultiReply, MultiRequest, MultiResult
from coord.base.wire.numbers import CreateFlag, OpCode
from coord.base.wire.records import StatRecord
from coord.base.wire.requests import (
    Create2Reply,
    CreateReply,
    CreateRequest,
    ErrorReply,
    GetChildren2Reply,
)
from coord.client._locks.queue.contender_requests import (
    Creates,
    created,
    deletes,
    read_children,
)
from coord.client._znodes import multi

PATHS = ["/größe/a-", "/größe/a__lock__", "/größe/a-lock-"]
MADE = [f"{path}{number:010}" for number, path in enumerate(PATHS)]
STAT = StatRecord(*range(11, 22))


def answered(write, record):
    write.settle(Reply(1, 99, 0, jute.encode(record)))
    return write


async def test_the_creates_are_one_multi_whose_first_reply_has_a_stat(zk):
    flag = CreateFlag.EPHEMERAL_SEQUENTIAL
    acl = zk._calls.default_acl
    opcodes = [OpCode.CREATE2, OpCode.CREATE, OpCode.CREATE]
    requests = [CreateRequest(path, b"me", acl, flag) for path in PATHS]
    records = MultiRequest(tuple(map(MultiOperation, opcodes, requests, strict=False)))
    assert Creates(zk._calls).of(PATHS, b"me").request == jute.encode(records)
    assert Creates(zk._calls).of(PATHS[:1], b"me").request == requests[0]


def test_the_deletes_are_one_multi_that_may_check_a_witness():
    records = tuple(map(multi.delete, MADE))
    assert deletes(MADE).request == jute.encode(MultiRequest(records))
    checked = MultiRequest((*records, multi.check("/sweeper")))
    assert deletes(MADE, "/sweeper").request == jute.encode(checked)


@pytest.mark.parametrize(
    ("first", "token"),
    [
        (MultiResult(OpCode.CREATE2, Create2Reply(MADE[0], STAT)), STAT.czxid),
        (MultiResult(OpCode.CREATE, CreateReply(MADE[0])), 99),  # ZooKeeper before 3.8.3
    ],
)
async def test_the_reply_gives_the_paths_and_the_token(zk, first, token):
    twins = [MultiResult(OpCode.CREATE, CreateReply(path)) for path in MADE[1:]]
    write = answered(Creates(zk._calls).of(PATHS, b""), MultiReply((first, *twins)))
    assert created(zk._calls, write, PATHS) == (MADE, token)


async def test_a_failed_multi_raises_the_error_of_its_create(zk):
    results = [MultiResult(OpCode.ERROR, ErrorReply(code)) for code in (0, client.NoAuth.code, -2)]
    write = answered(Creates(zk._calls).of(PATHS, b""), MultiReply(tuple(results)))
    with pytest.raises(client.NoAuth, match="a__lock__"):
        created(zk._calls, write, PATHS)


def test_a_listing_is_read_whole_or_refused():
    body = jute.encode(GetChildren2Reply(("ä", "", "b"), STAT))
    assert read_children(body) == (["ä", "", "b"], STAT.czxid, STAT.pzxid)
    for size in range(len(body)):
        with pytest.raises(jute.DecodeError, match="cut off or malformed"):
            read_children(body[:size])
