"""The requests of one connection: their order, and their outcomes if it breaks.

The tests also check which replies prove that the session was alive.
"""

import os

import pytest
import trio
import trio.testing
from trio.testing import wait_all_tasks_blocked

from coord import client
from coord.base.wire.connection import ClientState
from coord.base.wire.frames import encode_reply
from coord.base.wire.numbers import OpCode, Xid
from coord.base.wire.requests import (
    DeleteRequest,
    SetDataRequest,
    SyncRequest,
)
from coord.client._base.errors import ReplyLost
from coord.client._connection.connection import SessionConnection
from coord.client._connection.pipeline import (
    EARLY_BYTES,
    OUTBOX_BYTES_MAX,
    UNBATCHED_MAX,
    XID_MAX,
    Pending,
)
from tests.client.support.connections import attached
from tests.client.support.waiting import until_quiet

__all__ = ["attached"]


@pytest.fixture
async def ends():
    """An open client connection, and the socket at its other end."""
    ours, theirs = trio.socket.socketpair()
    with ours, theirs:
        stream = trio.SocketStream(ours)
        connection = SessionConnection(stream, 0, 10, trio.current_time, print, list)
        connection._wire._state = ClientState.OPEN
        yield connection, theirs


def write(data):
    return Pending(OpCode.SET_DATA, SetDataRequest("/a", data, -1))


async def test_a_cancelled_request_does_not_disturb_the_next(fake, zk):
    with trio.CancelScope() as scope:
        scope.cancel()
        await zk.create("/never")  # this is not even sent
    with trio.CancelScope() as scope:
        scope.cancel()
        async with zk.batch() as batch:
            batch.create("/never")
    with trio.CancelScope() as scope:
        fake.before(OpCode.CREATE2, scope.cancel)
        await zk.create("/a", b"1")
    assert scope.cancelled_caught
    assert (await zk.get("/a")).data == b"1"
    assert await zk.exists("/never") is None


async def test_a_reply_out_of_turn_breaks_the_connection_and_nothing_else(fake, zk):
    (connection,) = fake.connections
    connection.send(b"\0\0\0\x10" + (77).to_bytes(4) + bytes(12))
    await trio.sleep(0.1)
    assert await zk.exists("/") is not None
    assert fake.requests[OpCode.CREATE_SESSION] == 2


async def test_a_reply_out_of_turn_is_not_taken_for_that_of_another_request(attached):
    connection, theirs = attached
    connection.post(first := Pending(OpCode.SYNC, SyncRequest("/")))
    await theirs.send_all(encode_reply(2, 7, 0))
    await connection.run()
    assert "out of order" in connection.lost
    assert first.error != 0


async def test_a_lost_request_is_ordered_after_all_replies_except_pings(attached):
    """The reply to a ping that was sent after a lost request does not raise its zxid bound.

    If the request was applied, its zxid is above that *bound*. The client uses this to find out
    whether a write was applied. The replies to earlier requests raise the bound. But a server may
    answer a ping before a write that it has already applied, so the ping's zxid could be too high.
    """
    connection, theirs = attached
    answered, lost = (Pending(OpCode.DELETE, DeleteRequest("/a", -1)) for _ in range(2))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(connection.run)
        connection.post(answered)
        connection.post(lost)
        connection.post_ping()
        await wait_all_tasks_blocked()
        await theirs.send_all(encode_reply(1, 7, 0) + encode_reply(Xid.PING, 8, 0))
        await theirs.aclose()
    with pytest.raises(ReplyLost) as caught:
        _ = lost.reply
    assert answered.reply.zxid == caught.value.zxid == 7
    assert connection.zxid == 8


async def test_a_lost_request_came_after_a_ping_that_was_answered_before_it(attached, nursery):
    """A ping that was answered before a request was sent does raise the request's zxid bound.

    If a request whose reply is lost was applied, its zxid is above that *bound*. The reply to a
    login has no zxid, and leaves the bound alone.
    """
    connection, theirs = attached
    nursery.start_soon(connection.run)
    connection.post_ping()
    connection.post_auth("digest", b"ann:secret")
    assert [each.operation for each in connection.unanswered()] == ["auth"]
    await theirs.send_all(encode_reply(Xid.PING, 8, 0) + encode_reply(Xid.AUTH, 0, 0))
    await wait_all_tasks_blocked()
    connection.post(lost := Pending(OpCode.DELETE, DeleteRequest("/a", -1), then=pytest.fail))
    await wait_all_tasks_blocked()
    connection.drop("cut")
    assert lost.loss.zxid == 8


async def test_a_lost_request_of_a_new_session_is_not_compared_with_older_zxids(attached, nursery):
    """A request that is lost before a new session's first reply has the zxid bound 0.

    The client assumes that the request, if it was applied, has a zxid above that *bound*. The
    session may be in a new ensemble, where a write can get a lower zxid than any seen before.
    """
    connection, _theirs = attached
    connection.post(lost := Pending(OpCode.DELETE, DeleteRequest("/a", -1)))
    nursery.start_soon(connection.run)
    await wait_all_tasks_blocked()
    connection.drop("cut")
    assert lost.loss.zxid == 0


async def test_a_request_counts_as_sent_as_soon_as_the_writer_has_taken_it(attached, nursery):
    connection, _theirs = attached
    connection.stream.send_stream.send_all_hook = trio.sleep_forever
    taken, waiting = (Pending(OpCode.DELETE, DeleteRequest("/a", -1)) for _ in range(2))
    nursery.start_soon(connection.run)
    for each in (taken, waiting):
        connection.post(each)
        await wait_all_tasks_blocked()
    connection.drop("cut")
    assert (taken.is_lost, waiting.is_unsent) == (True, True)


async def test_a_reply_proves_the_session_as_of_when_its_request_was_sent(attached, nursery):
    """A reply shows only that the session was alive when the request was sent.

    The server may have handled the request at once, and the reply may have been in transit since.
    """
    connection, theirs = attached
    proofs = connection.session.proofs
    nursery.start_soon(connection.run)
    await trio.sleep(1)
    connection.post_ping()
    await trio.sleep(1)
    connection.post(Pending(OpCode.SYNC, SyncRequest("/")))
    await trio.sleep(1)
    for xid, expected in ((Xid.PING, (1.0, 0.0)), (1, (2.0, 2.0))):
        await theirs.send_all(encode_reply(xid, 7, 0))
        await wait_all_tasks_blocked()
        assert (proofs.heard, proofs.ordered) == expected


async def test_a_write_that_meets_a_moved_session_runs_on_the_next_connection(fake, zk):
    session = zk.session
    fake.refuse_next(OpCode.CREATE2, client.SessionMoved.code)
    assert await zk.create("/a") == "/a"
    assert (zk.session, session.ended, fake.requests[OpCode.CREATE_SESSION]) == (session, None, 2)


async def test_a_server_that_does_not_read_is_sent_no_more_bytes_than_fit(attached, nursery):
    connection, _theirs = attached
    large = SetDataRequest("/a", bytes(OUTBOX_BYTES_MAX // 5), -1)
    while connection.room:
        connection.post(Pending(OpCode.SET_DATA, large))
    assert len(list(connection.unanswered())) == 5  # the limit on the count would allow ten
    told = []
    connection._on_room = lambda: told.append(connection.room)
    nursery.start_soon(connection.run)
    await wait_all_tasks_blocked()
    assert told == [5]  # the waiting tasks are woken without any reply


async def test_a_write_is_not_repeated_because_a_ping_has_overtaken_its_reply(fake, zk):
    await zk.create("/a")
    fake.mute = {OpCode.SET_DATA}
    async with trio.open_nursery() as nursery:
        nursery.start_soon(zk.set, "/a", b"1")
        await until_quiet()
        fake.tree.put("/a", b"1")  # the write is done, and the next ping has its zxid
        await trio.sleep(6)
        fake.mute = set()
        fake.cut()
    assert (await zk.exists("/a")).version == 1


async def test_xids_wrap_around_on_the_same_connection(fake, zk):
    connection = zk._calls.loop._connection
    connection._xid = XID_MAX - 2
    async with zk.batch() as batch:
        answers = [batch.exists("/none") for _ in range(5)]
    assert ([each.result() for each in answers], connection.lost) == ([None] * 5, None)


async def test_a_credential_whose_reply_is_lost_is_sent_again(fake, zk):
    fake.drop_request(OpCode.AUTH)
    with trio.fail_after(5):
        await zk.add_auth("digest", "ann:secret")
    assert ("digest", "ann") in await zk.who_am_i()


async def test_a_request_that_cannot_be_encoded_does_not_disturb_those_in_flight(fake, zk):
    loop = zk._calls.loop
    connection = loop._connection
    loop.post(OpCode.SYNC, SyncRequest("/"))
    with pytest.raises(ValueError, match="must be bytes"):
        await zk.set("/", "text")
    await zk.sync()
    assert connection.lost is None


@pytest.mark.parametrize("obstacle", [None, "outbox", "closed"])
async def test_a_request_bypasses_the_writer_only_if_no_bytes_are_before_it(ends, obstacle):
    connection, _theirs = ends
    if obstacle == "outbox":
        connection.post_auth("digest", b"ann:secret")
    if obstacle == "closed":
        connection.stream.socket.close()
    connection.post(Pending(OpCode.SYNC, SyncRequest("/")))
    assert connection._unsent == (obstacle is not None)


async def test_a_ping_does_not_wait_for_the_writer_task(ends):
    """A ping is written to the socket at once if no bytes are queued ahead of it.

    While another task keeps the loop busy, waiting for the writer task could cost a holder its
    lock.
    """
    connection, theirs = ends
    connection.post_ping()
    assert theirs.is_readable()


async def test_a_request_does_not_cut_into_a_frame_that_is_half_written(ends, nursery):
    connection, theirs = ends
    large = bytes(4_000_000)
    nursery.start_soon(connection._write)
    connection._send(large)
    await until_quiet()
    received = os.read(theirs.fileno(), len(large))  # makes room before the writer can run
    connection.post(small := write(b"small"))
    while len(received) < len(large) + small.size:
        received += await theirs.recv(len(large))
    assert received.index(b"small") > len(large)
    await until_quiet()
    assert connection._write_now(b"next") == b""  # no bytes are queued ahead any more


async def test_a_refused_ping_proves_nothing(fake, zk):
    await trio.sleep(1)
    fake.refuse_next(OpCode.PING, client.ThrottledOp.code)
    await zk._calls.loop._connection.post_ping().settled()
    assert zk.session.proofs.heard == 0


async def test_requests_that_are_posted_together_leave_at_once_except_an_invalid_one(ends):
    connection, theirs = ends
    connection.post_together([write(b"first"), invalid := write("text"), write(b"last")])
    received = os.read(theirs.fileno(), 1000)
    assert 0 < received.index(b"first") < received.index(b"last")
    with pytest.raises(ValueError, match="must be bytes"):
        invalid.decoded(None, str)


async def test_requests_that_were_written_in_part_count_as_sent(ends):
    connection, _ = ends
    connection.post_together([first := write(b""), *(write(bytes(900_000)) for _ in range(8))])
    assert connection._outbox
    connection.drop("the test says so")
    assert first.is_lost


async def test_a_request_that_counts_as_unsent_is_never_written(ends, nursery):
    connection, theirs = ends
    nursery.start_soon(connection._write)
    await until_quiet()
    for _ in range(UNBATCHED_MAX):
        connection.post(write(b"first"))
    connection.post(second := write(b"second"))  # wakes the writer
    connection.drop("the test says so")
    await until_quiet()
    assert second.is_unsent
    assert b"second" not in os.read(theirs.fileno(), 1000)


@pytest.mark.parametrize("size", [EARLY_BYTES, 1_000_000], ids=["whole", "in part"])
async def test_requests_that_leave_without_the_writer_count_as_sent(ends, size):
    connection, theirs = ends
    early = [*(write(b"small") for _ in range(UNBATCHED_MAX + 1)), write(bytes(size))]
    for each in (*early, late := write(b"late")):
        connection.post(each)
    connection.drop("the test says so")
    assert all(each.is_lost for each in early)
    assert late.is_unsent
    arrived = os.read(theirs.fileno(), 2_000_000)
    assert (arrived.count(b"small"), b"late" in arrived) == (UNBATCHED_MAX + 1, False)


async def test_a_function_for_afterwards_runs_behind_all_replies_that_came_together(attached):
    connection, _theirs = attached
    first = write(b"")
    second = write(b"")
    seen = []
    first.when_settled(lambda: connection.afterwards(lambda: seen.append(second.is_settled)))
    connection.post_together([first, second])
    connection._hear(encode_reply(1, 7, 0) + encode_reply(2, 8, 0))
    assert seen == [True]
    assert not connection.afterwards(pytest.fail)  # no reply is being handled now
