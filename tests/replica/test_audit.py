"""What the audit log records of a change: its writer and its outcome, but no secrets."""

from struct import pack
from typing import Any

import attrs
import pytest

from coord.base.wire import requests as r
from coord.base.wire.multi import MultiOperation, MultiRequest
from coord.base.wire.opcodes import OpCode
from coord.base.wire.records import Acl, Id
from coord.base.wire.reservations import Act, ChangeReservationRequest, ReserveRequest
from coord.core.operations.table import LAYOUTS
from coord.core.replica import audit
from coord.core.replica.messages import ChangeReply
from coord.core.state.permissions import SUPER, gathered
from tests.replica.administering import ADD, alter, answer_as_leader, become_super
from tests.replica.served import OPEN, Served

BOB = Id("digest", "bob:hash")
CREATE = r.CreateRequest("/job-", b"secret", (Acl(31, BOB),), 2)
DELETE = r.DeleteRequest("/none", -1)
PLACE = r.PlaceRequest("/a", b"", OPEN, b"", creates=0, zxid=0)
BOTH = (
    MultiOperation(OpCode.CREATE, r.CreateRequest("/a", b"", OPEN, 0)),
    MultiOperation(OpCode.CHECK, r.CheckRequest("/a", 0)),
    MultiOperation(OpCode.SET_DATA, r.SetDataRequest("/a", b"", -1)),
)


class AuditedServed(Served):
    is_audited = True


@pytest.fixture
def served() -> Served:
    return AuditedServed()


@pytest.fixture
def entries(served: Served) -> list[dict[str, Any]]:
    """The entries of the audit log, without those that earlier fixtures have caused."""
    served.audited.clear()
    return served.audited


@pytest.mark.parametrize(
    ("opcode", "request_", "told"),
    [
        (OpCode.CREATE, CREATE, [("create", "/job-0000000000", "OK")]),
        (OpCode.DELETE, DELETE, [("delete", "/none", "NoNode")]),
        (OpCode.SET_ACL, r.SetAclRequest("/", (), -1), [("setAcl", "/", "InvalidAcl")]),
        (OpCode.MULTI, MultiRequest(BOTH), [("create", "/a", "OK"), ("setData", "/a", "OK")]),
        (
            OpCode.MULTI,
            MultiRequest((*BOTH, MultiOperation(OpCode.DELETE, DELETE))),
            [("multi", None, "NoNode")],
        ),
        (OpCode.PLACE, PLACE, [("place", "/a", "NoAuth")]),
        (OpCode.CLOSE_SESSION, None, [("closeSession", None, "OK")]),
    ],
)
def test_each_change_is_logged_with_its_outcome(opcode, request_, told, served, client, entries):
    client.send(opcode, request_)
    served.commit()
    assert [(e["operation"], e.get("path"), e["result"]) for e in entries] == told


def test_every_write_of_a_client_has_a_name():
    writes = set(LAYOUTS) - {OpCode.INTRODUCE}  # INTRODUCE changes no znode and no permission
    assert writes <= audit.OPERATIONS.keys()


def test_the_writer_is_logged_without_secrets_even_after_it_has_gone(served, client, entries):
    client.connection.caller.identities = gathered(client.connection.caller.identities, BOB)
    client.send(OpCode.CREATE, CREATE)
    served.clients.closed(client.connection)
    served.commit()
    (entry,) = entries
    assert entry["users"] == entry["claimed"] == ["digest:bob"]
    assert entry["acl"] == ["digest:bob:31"]
    assert entry["address"] == "10.0.0.1:999"
    assert entry["session"] == f"0x{client.session.session_id:x}"
    assert "secret" not in str(entry)
    assert "hash" not in str(entry)


def test_reads_are_not_logged(client, entries):
    client.get("/")
    look = r.AlterRequest(r.ReconfigRequest("ttl=true", None, None, -1), is_trial=True)
    client.send(OpCode.ALTER, look)
    answer_as_leader(client.served)
    assert entries == []


def test_a_change_of_the_ensemble_and_a_path_that_is_no_text_are_logged(served, client, entries):
    client.send_frame(pack(">iii", 1, OpCode.DELETE, 2) + b"/\xff" + pack(">i", -1))
    served.commit()
    client.connection.caller.identities += (SUPER,)
    client.send(OpCode.RECONFIG, r.ReconfigRequest(None, "3", None, -1))
    changes = served.clients.pending_changes
    changes.replied(ChangeReply(changes.take()[0].token, 0, -8, b""))
    for request, reply in changes.passed(0):
        served.clients.change_answered(request, reply.error, reply.body)
    told = [(entry["operation"], entry["result"] == "OK") for entry in entries]
    assert told == [("delete", False), ("reconfig", False)]


def test_an_entry_holds_1000_characters_of_a_path_and_20_entries_of_an_acl(served, client, entries):
    acl = tuple(Acl(31, Id("digest", f"user{number}:hash")) for number in range(21))
    client.send(OpCode.CREATE, r.CreateRequest("/" + "x" * 1000, b"", acl, 0))
    served.commit()
    assert [(len(entry["path"]), len(entry["acl"])) for entry in entries] == [(1000, 20)]


def test_a_reservation_through_a_gateway_is_logged_without_its_key(served, client, entries):
    client.send(OpCode.AUTH, r.AuthRequest(0, "anonymous", b""), xid=-4)
    for key in (b"secret", b"another"):
        client.send(OpCode.RESERVE, ReserveRequest("/l", b"secret", OPEN, key, 1000, 0))
    client.send(
        OpCode.CHANGE_RESERVATION, ChangeReservationRequest("/l", b"secret", 0, Act.RELEASE)
    )
    served.commit()
    told = [(each.get("action", each["operation"]), each["stage"]) for each in entries]
    assert told == [("reserve", "held"), ("reserve", "refused"), ("release", "held")]
    assert (entries[0]["users"], "secret" in str(entries)) == ([], False)


def test_a_rejected_user_change_is_audited_as_a_failure(served, client, entries):
    client.send(OpCode.CHANGE_USER, ADD)
    become_super(client)
    client.send(OpCode.CHANGE_USER, attrs.evolve(ADD, name="anyone"))
    client.send(OpCode.CHANGE_USER, ADD)
    served.commit()
    assert [entry["result"] for entry in entries] == ["NoAuth", "Refused", "OK"]


def test_a_rejected_setting_is_audited_as_a_failure_without_its_hash(served, client, entries):
    wanted = "access=warn\nsuper_digest=super:HASH"
    alter(client, wanted)
    become_super(client)
    for refusal in (f"{wanted!r} is wrong", ""):
        alter(client, wanted)
        answer_as_leader(served, refusal)
    assert [entry["result"] for entry in entries] == ["NoAuth", "Refused", "OK"]
    assert {(each["access"], each["super_password"]) for each in entries} == {("warn", "changed")}
    assert "HASH" not in str(entries)


def test_a_rejected_reservation_or_renewal_is_audited_as_refused(served, client, entries):
    for key in (b"first", b"second"):
        client.send(OpCode.RESERVE, ReserveRequest("/l", b"", OPEN, key, 1000, 0))
        client.send(OpCode.CHANGE_RESERVATION, ChangeReservationRequest("/l", key, 0, Act.RENEW))
    served.commit()
    assert [entry["result"] for entry in entries] == ["OK", "OK", "Refused", "Refused"]
