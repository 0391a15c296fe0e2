"""What the client does after a write's reply is lost: it reads, retries or raises OutcomeUnknown.

`drop_reply` applies the request and then breaks the connection, and `drop_request` breaks it first.
`defer_request` applies the request late, just before the next sync, as if its server had already
forwarded it to the leader. The tests check what the client reports, and which writes it sends
again.
"""

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode
from coord.client import OPEN_ACL
from coord.core.state.record import STAT_SIZE, VERSION
from tests.client.requests.lost_writes import (
    CREATE,
    EXISTS,
    MARKED,
    SET,
    UNKNOWN,
    WRITES,
    judge,
    outcome,
)
from tests.client.support.fault_injection import KINDS, interfere


@pytest.mark.parametrize("name", WRITES)
@pytest.mark.parametrize("lose", KINDS)
async def test_the_reported_outcome_of_a_write_is_true(fake, zk, lose, name):
    await judge(fake, zk, lose, name)


@pytest.mark.parametrize(
    ("lose", "version", "theirs", "error"),
    [
        ("drop_reply", -1, b"theirs", UNKNOWN),  # ours may have been overwritten
        ("drop_request", 0, b"2", UNKNOWN),  # two increments of a counter look alike
        ("drop_request", 0, b"theirs", client.BadVersion),
        ("drop_reply", 0, None, UNKNOWN),  # the znode was deleted
    ],
)
async def test_a_lost_set_beside_another_clients_set_raises_the_right_error(
    fake, zk, lose, version, theirs, error
):
    await zk.create("/a", b"1")
    getattr(fake, lose)(OpCode.SET_DATA, lambda: interfere(fake, theirs))
    with pytest.raises(error):
        await zk.set("/a", b"2", version)


@pytest.mark.parametrize(
    "options",
    [{"idempotent": True}, {"version": 1}],
    ids=["any order will do", "its version has only just come"],
)
async def test_a_set_is_sent_again_after_that_of_another(fake, zk, options):
    await zk.create("/a", b"1")
    fake.drop_request(SET, lambda: interfere(fake, b"theirs"))
    assert (await zk.set("/a", b"2", **options)).version == 2


async def test_a_lost_set_is_not_sent_again_after_its_version_has_wrapped(fake, zk):
    await zk.create("/a", b"1")
    store = fake.tree.machine.store
    record = store.get(b"/a")
    at = len(record) - STAT_SIZE + VERSION
    store.put(b"/a", record[:at] + (2**31 - 1).to_bytes(4) + record[at + 4 :])
    fake.drop_reply(SET)
    assert (await zk.set("/a", b"2", 2**31 - 1, idempotent=True)).version == -(2**31)


async def test_a_limit_is_set_again_after_that_of_another(fake, zk):
    fake.drop_request(SET, lambda: interfere(fake, b"3"))
    await zk.set_limit("/a", 5)
    assert fake.tree["/a"].data == b"5"


async def test_equal_data_of_a_later_version_decide_no_set_with_a_version(fake, zk):
    await zk.create("/a", b"1")
    fake.drop_request(SET, lambda: [interfere(fake, each) for each in (b"theirs", b"2")])
    assert await outcome(zk.set("/a", b"2", 0, idempotent=True)) is UNKNOWN


async def test_a_set_is_not_repeated_on_a_znode_that_was_created_again(fake, zk):
    await zk.create("/a", b"1")
    fake.drop_reply(SET, lambda: [interfere(fake, each) for each in (None, b"theirs")])
    assert await outcome(zk.set("/a", b"2", 0)) is UNKNOWN
    assert fake.tree["/a"].data == b"theirs"


@pytest.mark.parametrize(("idempotent", "error"), [(False, UNKNOWN), (True, EXISTS)])
async def test_equal_data_in_another_session_are_not_our_ephemeral(fake, zk, idempotent, error):
    fake.drop_request(CREATE, lambda: fake.tree.put("/e", b"me", owner=99))
    assert await outcome(zk.create("/e", b"me", ephemeral=True, idempotent=idempotent)) is error


async def test_an_idempotent_set_of_a_znode_that_has_gone_says_so(fake, zk):
    await zk.create("/a", b"1")
    fake.drop_request(SET, lambda: interfere(fake, None))
    with pytest.raises(client.NoNode):
        await zk.set("/a", b"2", idempotent=True)


@pytest.mark.parametrize(("idempotent", "error"), [(False, UNKNOWN), (True, None)])
async def test_a_create_whose_znode_has_gone_again(fake, zk, idempotent, error):
    fake.drop_reply(CREATE, lambda: interfere(fake, None))
    assert await outcome(zk.create("/a", idempotent=idempotent)) is error
    assert ("/a" in fake.tree) is idempotent


@pytest.mark.parametrize(
    ("opcode", "write", "read"),
    [
        (SET, lambda zk: zk.set("/a", b"2"), OpCode.GET_DATA),
        (CREATE, lambda zk: zk.create("/b", idempotent=True), OpCode.GET_DATA),
        (CREATE, lambda zk: zk.create("/b-", **MARKED), OpCode.GET_CHILDREN2),
        (OpCode.MULTI, lambda zk: zk.typed("/a", int).update(abs), OpCode.SYNC),
    ],
)
async def test_a_refused_read_decides_nothing(fake, zk, opcode, write, read):
    await zk.create("/a", b"1", ephemeral=True)
    fake.drop_reply(opcode, lambda: fake.refuse_next(read, client.ThrottledOp.code))
    assert await outcome(write(zk)) is UNKNOWN


async def test_a_reconfiguration_is_not_repeated(fake, zk):
    fake.drop_request(OpCode.RECONFIG)
    assert await outcome(zk.reconfig(leaving="3")) is UNKNOWN
    assert fake.requests[OpCode.RECONFIG] == 1


async def test_watches_are_removed_by_the_loss_itself(fake, zk):
    await zk.add_watch("/a")
    fake.drop_request(OpCode.REMOVE_WATCHES)
    await zk.remove_watches("/a")
    assert not await zk.check_watches("/a")


@pytest.mark.parametrize(
    ("options", "error"),
    [({"ephemeral": True}, client.OutcomeUnknown), ({"idempotent": True}, client.NodeExists)],
)
async def test_a_znode_of_another_is_not_taken_for_ours(fake, zk, options, error):
    fake.drop_request(OpCode.CREATE2, then=lambda: fake.tree.put("/e", b"theirs", owner=99))
    with pytest.raises(error):
        await zk.create("/e", b"me", **options)
    assert fake.tree["/e"].owner == 99


async def test_a_marked_create_that_somebody_may_have_deleted_is_unknown(fake, zk):
    fake.drop_reply(OpCode.CREATE2, then=lambda: fake.tree.delete(f"/{fake.tree.names('/')[0]}"))
    with pytest.raises(client.OutcomeUnknown):
        await zk.create("/n-", b"1", sequence=True, marked=True)
    assert fake.tree.names("/") == []


async def test_permissions_of_a_znode_that_was_made_anew_are_left_alone(fake, zk):
    # The new znode has the expected name and version, but it is another znode.
    def make_anew():
        fake.tree.delete("/a")
        fake.tree.put("/a", b"theirs")

    await zk.create("/a")
    fake.drop_reply(OpCode.SET_ACL, then=make_anew)
    with pytest.raises(client.OutcomeUnknown):
        await zk.set_acls("/a", OPEN_ACL, 0)
    assert (await zk.get_acls("/a"))[1].aversion == 0


# An ephemeral znode records which session created it, but not which task.
async def make(zk, outcomes):
    outcomes.append(await outcome(zk.create("/e", b"me", ephemeral=True)))


async def test_an_ephemeral_create_does_not_pass_into_a_new_session(fake, zk):
    session = zk.session
    fake.drop_reply(OpCode.CREATE2, then=lambda: fake.expire(session.id))
    with pytest.raises(client.SessionExpired):
        await zk.create("/e", ephemeral=True)
    assert fake.tree.names("/") == []


async def test_only_one_of_two_tasks_that_create_the_same_znode_succeeds(fake, zk):
    outcomes = []
    for first in (fake.drop_reply, lambda opcode: fake.before(opcode, lambda: None)):
        first(OpCode.CREATE2)
        if outcomes:
            fake.drop_reply(OpCode.CREATE2)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(make, zk, outcomes)
            nursery.start_soon(make, zk, outcomes)
        fake.tree.delete("/e")
    assert outcomes == [UNKNOWN, UNKNOWN, None, EXISTS]


async def test_a_task_whose_create_succeeds_while_another_is_in_doubt_is_the_creator(fake, zk):
    outcomes = []
    async with trio.open_nursery() as nursery:
        fake.drop_request(OpCode.CREATE2)
        fake.before(OpCode.SYNC, lambda: nursery.start_soon(make, zk, outcomes))
        await make(zk, outcomes)
    assert outcomes == [None, UNKNOWN]


async def test_a_task_that_gave_up_may_have_created_the_znode(fake, zk):
    outcomes = []
    with trio.CancelScope() as given_up:
        fake.drop_reply(OpCode.CREATE2, then=given_up.cancel)
        await make(zk, outcomes)
    fake.drop_reply(OpCode.CREATE2)
    await make(zk, outcomes)
    assert outcomes == [UNKNOWN]


async def test_a_transaction_that_lost_its_reply_may_have_created_the_znode(fake, zk):
    outcomes, both = [], zk.transaction()
    both.create("/e", b"me", ephemeral=True)
    fake.drop_reply(OpCode.MULTI)
    assert await outcome(both.commit()) is UNKNOWN
    fake.drop_reply(OpCode.CREATE2)
    await make(zk, outcomes)
    assert outcomes == [UNKNOWN]


async def test_a_decided_create_leaves_no_doubt_for_the_next_one(fake, zk):
    outcomes = []
    for drop in (fake.drop_reply, fake.drop_request) * 2:
        drop(OpCode.CREATE2)
        await make(zk, outcomes)
        fake.drop_reply(OpCode.CREATE2)
        await make(zk, outcomes)
        await zk.delete("/e")
    assert outcomes == [None, EXISTS] * 4


async def test_a_doubt_about_one_znode_does_not_spread_to_another(fake, zk):
    zk.session.doubts["/other"] += 1
    await zk.create("/e", ephemeral=True)
    await zk.delete("/e")
    fake.drop_reply(OpCode.CREATE2)
    assert await zk.create("/e", ephemeral=True) == "/e"


# Without a connection, or after the session has ended.
async def test_a_write_that_was_not_applied_is_sent_again_also_in_the_next_session(fake, zk):
    # The connection breaks while the request still waits for the writer.
    await zk.create("/a", b"1")
    fake.drop_request(OpCode.EXISTS, then=fake.cut)
    await zk.exists("/a")
    assert (await zk.set("/a", b"2", 0)).version == 1
    session = zk.session
    fake.drop_request(OpCode.SET_DATA, then=lambda: fake.expire(session.id))
    assert (await zk.set("/a", b"3", 1)).version == 2
    assert zk.session is not session


@pytest.mark.parametrize("name", ["set", "create", "create, numbered", "delete", "permissions"])
@pytest.mark.parametrize("is_alone", [False, True])
async def test_the_outcome_is_unknown_if_no_server_can_be_read(fake, name, is_alone):
    opcode, write, _, _ = WRITES[name]
    async with fake.connect(read_only=is_alone, when_away="wait" if is_alone else "fail") as zk:
        await zk.create("/a", b"1")
        servers = fake.alone if is_alone else fake.down
        fake.drop_reply(opcode, then=lambda: servers.update({1, 2, 3}))
        assert await outcome(write(zk)) is UNKNOWN


async def test_a_lost_delete_with_a_version_spares_a_znode_that_was_created_again(fake, zk):
    await zk.create("/a")
    fake.drop_reply(OpCode.DELETE, then=lambda: fake.tree.put("/a", b"another"))
    with pytest.raises(client.OutcomeUnknown):
        await zk.delete("/a", 0, idempotent=True)
    assert "/a" in fake.tree
