"""The `RequestLayout` parsers, which split an encoded request into its fields.

Tests check their fields and errors, and compare them with the general decoder `jute`.
"""

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from coord.base import jute
from coord.base.wire import requests as r
from coord.base.wire.errors import InvalidAcl, MarshallingError, ZooKeeperError
from coord.base.wire.multi import MultiOperation, MultiRequest
from coord.base.wire.numbers import OpCode
from coord.base.wire.opcodes import EXCHANGES
from coord.base.wire.records import Acl, Id
from coord.core.operations.request_fields import PairLayout, RequestLayout
from coord.core.operations.table import LAYOUTS, WRITES
from coord.core.state.permissions import ACL_BYTES_MAX, AclList
from coord.core.state.record import OPEN_ACL

OPEN = (Acl(31, Id("world", "anyone")),)
BOB = (Acl(1, Id("digest", "bob:x")), Acl(2, Id("auth", None)))
BOB_ACL = jute.encode(AclList(BOB))
NULL = b"\xff" * 4


def int_(number: int) -> bytes:
    return number.to_bytes(4, signed=True)


CREATE = (OpCode.CREATE, r.CreateRequest("/a", b"x", OPEN, 0), [b"/a", int_(1) + b"x", OPEN_ACL, 0])
CHECK = (OpCode.CHECK, r.CheckRequest("/a", 7), [b"/a", 7])
DELETE = (OpCode.DELETE, r.DeleteRequest("/a", -1), [b"/a", -1])
REQUESTS = [
    CREATE,
    DELETE,
    (OpCode.CREATE, r.CreateRequest("", None, None, -1), [b"", NULL, NULL, -1]),
    (OpCode.CREATE2, r.CreateRequest("/é", b"", BOB, 3), ["/é".encode(), int_(0), BOB_ACL, 3]),
    (OpCode.CREATE_CONTAINER, r.CreateRequest("/a", b"", (), 4), [b"/a", int_(0), int_(0), 4]),
    (
        OpCode.CREATE_TTL,
        r.CreateTtlRequest("/a", b"", OPEN, 5, 1 << 40),
        [b"/a", int_(0), OPEN_ACL, 5, 1 << 40],
    ),
    (OpCode.SET_DATA, r.SetDataRequest("/a", None, -1), [b"/a", NULL, -1]),
    (OpCode.SET_ACL, r.SetAclRequest("/a", BOB, 2), [b"/a", BOB_ACL, 2]),
    (OpCode.MULTI, MultiRequest(()), []),
    (
        OpCode.MULTI,
        MultiRequest(tuple(MultiOperation(op, req) for op, req, _ in (CREATE, CHECK, DELETE))),
        [(op, fields) for op, _, fields in (CREATE, CHECK, DELETE)],
    ),
]


@pytest.mark.parametrize(("opcode", "request_", "fields"), REQUESTS)
def test_a_request_is_cut_into_its_fields_and_refused_where_cut_short(opcode, request_, fields):
    body = jute.encode(request_)
    for data in (b"12345678" + body, b"12345678" + body + b"more"):
        assert LAYOUTS[opcode].end(data, 8) == 8 + len(body)
        assert LAYOUTS[opcode].fields(data, 8) == fields
    for cut in range(len(body)):
        for read in (LAYOUTS[opcode].end, LAYOUTS[opcode].fields):
            with pytest.raises(MarshallingError):
                read(body[:cut], 0)


LONG_ACL = (Acl(1, Id("digest", "b:" + "x" * ACL_BYTES_MAX)),)


@pytest.mark.parametrize(
    ("opcode", "body", "error"),
    [
        (OpCode.DELETE, int_(-1) + int_(0), MarshallingError),
        (OpCode.DELETE, int_(-2) + int_(0), MarshallingError),
        (OpCode.SET_DATA, int_(1) + b"/" + int_(-2) + int_(0), MarshallingError),
        (OpCode.SET_DATA, int_(2**31 - 1) + b"/" + int_(-1) + int_(0), MarshallingError),
        (OpCode.SET_ACL, int_(1) + b"/" + int_(-2) + int_(0), MarshallingError),
        (
            OpCode.SET_ACL,
            int_(1) + b"/" + int_(1) + int_(31) + int_(1) + b"\xff" + int_(-1),
            MarshallingError,
        ),
        # An ACL with too many entries, which are not even read, and an ACL with too many bytes.
        (OpCode.SET_ACL, int_(1) + b"/" + int_(501), InvalidAcl),
        (OpCode.SET_ACL, jute.encode(r.SetAclRequest("/a", LONG_ACL, -1)), InvalidAcl),
    ],
)
def test_an_invalid_request_is_refused_before_it_is_proposed(opcode, body, error):
    with pytest.raises(error):
        LAYOUTS[opcode].end(body, 0)


CLIENT_WRITES = [row for row in WRITES if row.opcode in LAYOUTS]
PIECES = [int_(n) for n in (-2, -1, 0, 1, 2, 5)] + [b"/", b"a", b"\0", OPEN_ACL, bytes(9)]
BODIES = st.lists(st.sampled_from(PIECES), max_size=8).map(b"".join)


def end_of(read, body: bytes) -> int | None:
    try:
        return read(body)
    except ZooKeeperError, jute.DecodeError:
        return None


@settings(deadline=None)
@given(st.sampled_from(CLIENT_WRITES), BODIES)
@example(CLIENT_WRITES[0], b"")
def test_a_request_passes_exactly_if_it_can_be_decoded(row, body):
    end = end_of(lambda data: LAYOUTS[row.opcode].end(data, 0), body)
    request = EXCHANGES[row.opcode][0]
    decoded_end = end_of(lambda data: jute.decode(request, data)[1], body)
    if end != decoded_end:
        # A layout does not check a path's characters: applying it fails with BadArguments.
        assert decoded_end is None
        assert b"\xff" in body


@pytest.mark.parametrize("record", [r.GetDataRequest, r.AddWatchRequest])
@given(BODIES)
@example(int_(1) + b"/" + int_(7))
def test_a_decoded_pair_equals_its_two_fields(record, body):
    def read(cut):
        try:
            return [*cut(body, 0)]
        except MarshallingError:
            return None

    assert read(PairLayout(record).pair) == read(RequestLayout(record).fields)
