"""The requests that only commands send: reconfigurations and backups."""

from types import SimpleNamespace

import trio

from coord import jute
from coord.admin_requests import backup_pieces
from coord.client.errors import ReplyLost
from coord.wire.connection import Reply
from coord.wire.numbers import OpCode
from coord.wire.requests import BackupReply, ReconfigRequest


async def test_a_backup_takes_no_piece_from_behind_a_missing_one():
    async def exchange_all(asked):
        for number, each in enumerate(asked, 1):
            piece = Reply(1, 0, 0, jute.encode(BackupReply(b"%d" % number)))
            each.settle(ReplyLost(0, None) if number == 3 else piece)

    zk = SimpleNamespace(_requests=SimpleNamespace(exchange_all=exchange_all))
    assert await backup_pieces(zk, 1) == [b"1", b"2"]


async def test_a_reconfiguration_names_the_version_that_it_expects(fake, zk):
    fake.mute = {OpCode.RECONFIG}
    with trio.move_on_after(1):
        await zk.reconfig("joins", "leaves", "members", 7)
    (sent,) = zk._calls.loop._connection._pending
    assert sent.request == ReconfigRequest("joins", "leaves", "members", 7)
