"""Under closed access, a connection that keeps writing without a grant is slowed down.

A *grant* is a user's right to read or write a subtree. The tests also check that such a connection
keeps its session, and which writes are not delayed.
"""

import pytest

from coord.base.wire import requests as r
from coord.base.wire.errors import NoAuth
from coord.base.wire.multi import MultiOperation, MultiRequest
from coord.base.wire.numbers import OpCode
from coord.base.wire.reservations import ReserveRequest
from coord.core.replica.clients.ungranted_writes import RESET_AFTER_MS
from tests.operations.shell import user_change
from tests.replica.company import TIMEOUT_MS, Company
from tests.replica.served import OPEN

FREE = 10
SET = r.SetDataRequest("/shop", b"", -1)
CHECK_AND_SET = (
    MultiOperation(OpCode.CHECK, r.CheckRequest("/common", -1)),
    MultiOperation(OpCode.SET_DATA, SET),
)
WRITES = {
    OpCode.SET_DATA: SET,
    OpCode.CREATE: r.CreateRequest("/shop/item-", b"", OPEN, 2),
    OpCode.DELETE: r.DeleteRequest("/shop/item", -1),
    OpCode.MULTI: MultiRequest(CHECK_AND_SET),
    OpCode.RESERVE: ReserveRequest("/shop/lock", b"", OPEN, b"key", 1000, 0),
    OpCode.CHANGE_USER: user_change("grant", "shop", "w:/shop"),
}


def flood(client, count, path="/common", data=b""):
    return [client.set(path, data) for _ in range(count)]


@pytest.mark.parametrize("change", ["revoke shop w:/shop", "remove shop"])
@pytest.mark.parametrize("opcode", WRITES, ids=lambda opcode: opcode.name)
def test_few_writes_without_a_grant_reach_the_log_even_from_a_new_connection(change, opcode):
    company = Company()
    company.change(change)
    client = company.client()
    before = company.machine.zxid
    for _ in range(500):
        client.send(opcode, WRITES[opcode])
    company.run(1000)
    assert FREE < company.machine.zxid - before <= FREE + 50


def test_delayed_writes_are_answered_in_order_and_granted_ones_do_not_end_the_delay():
    company = Company()
    client = company.client()
    expected = []
    for _ in range(FREE + 10):
        expected.append((client.set("/common", b""), NoAuth.code))
        expected.append((client.set("/shop", b""), 0))
        expected.append((client.get("/shop"), 0))
    assert len(client.connection.parked) == 3 * 10
    company.run(2000)
    assert [(xid, error) for xid, error, _body in client.replies()] == expected


def test_a_sequential_create_just_outside_a_granted_subtree_is_throttled():
    client = Company().client()
    for _ in range(FREE + 1):
        client.set("/shop/item", b"")
        client.create("/shop", flags=2)
    assert len(client.connection.parked) == 1


def test_writes_to_a_previously_writable_path_are_throttled_after_revocation():
    company = Company()
    client = company.client()
    flood(client, 2, "/shop/item")
    company.change("revoke shop w:/shop")
    company.run(100)
    flood(client, FREE + 1, "/shop/item")
    assert len(client.connection.parked) == 1


def test_all_connections_writing_without_a_grant_share_one_rate_limit():
    company = Company()
    clients = [company.client() for _ in range(15)]
    for client in clients:
        flood(client, 200)
    company.run(1000)
    before = company.machine.zxid
    company.run(2000)
    assert len(clients) <= company.machine.zxid - before <= 2 * 50 + len(clients)


def test_a_large_unauthorized_write_is_delayed_by_at_most_a_quarter_of_the_session_timeout():
    company = Company()
    client = company.client()
    flood(client, 4, data=bytes(900_000))
    company.run(TIMEOUT_MS // 4 + 300)
    assert len(client.replies()) == 2


def test_a_session_lives_while_its_pings_are_stuck_behind_delayed_writes():
    company = Company()
    client = company.client(holds="/shop/lock")
    flood(client, 20, data=bytes(900_000))
    for _ in range(2 * TIMEOUT_MS // 100):
        company.run(100)
        client.take()
    assert client.connection.over_budget
    assert not client.is_cut
    assert company.machine.ephemeral_count == 1

    company.close(client)
    company.run(2 * TIMEOUT_MS)
    assert company.machine.ephemeral_count == 0


def test_delayed_writes_proceed_as_soon_as_the_missing_grant_is_added():
    company = Company()
    client = company.client()
    client.set("/common", bytes(900_000))
    flood(client, 300)
    company.change("grant shop w:/common")
    company.run(300)
    assert [error for _xid, error, _body in client.replies()] == [NoAuth.code] + [0] * 300


def test_occasional_writes_without_a_grant_are_not_throttled():
    company = Company()
    client = company.client()
    for _ in range(2):
        flood(client, FREE)
        flood(client, 100, "/shop")
        assert not client.connection.parked
        company.run(RESET_AFTER_MS + 100, client)


def test_ensure_path_and_the_status_reports_of_config_readers_are_not_throttled():
    company = Company()
    company.change("grant shop w:/teams/shop")
    client = company.client()
    for _ in range(2 * FREE):
        for path in ("/", "/teams", "/teams/shop", "/common", "/common.coord-readers"):
            client.create(path)
        client.create("/common.coord-readers/report-", flags=3)
    assert not client.connection.parked


def test_writes_without_a_grant_are_not_throttled_in_warn_mode():
    client = Company("warn").client()
    flood(client, 100)
    assert not client.connection.parked
