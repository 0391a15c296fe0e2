"""Request and reply bodies that were recorded from a real ZooKeeper 3.8.0 server."""

from typing import Any

import attrs

from coord.base.wire import requests as r
from coord.base.wire.multi import MultiOperation, MultiReply, MultiRequest, MultiResult
from coord.base.wire.opcodes import OpCode
from coord.base.wire.records import Acl, ClientInfo, Id, StatRecord


@attrs.frozen
class Exchange:
    opcode: OpCode = attrs.field(converter=OpCode.__getitem__)
    request: Any
    request_body: bytes = attrs.field(converter=bytes.fromhex)
    reply: Any = None
    reply_body: bytes = attrs.field(default="", converter=bytes.fromhex)
    error: int = 0


def multi(*parts: tuple[str, Any]) -> MultiRequest:
    return MultiRequest(tuple(MultiOperation(OpCode[name], request) for name, request in parts))


def results(*parts: tuple[str, Any]) -> MultiReply:
    return MultiReply(tuple(MultiResult(OpCode[name], reply) for name, reply in parts))


WORLD = (Acl(31, Id("world", "anyone")),)
EPHEMERAL = StatRecord(3, 3, 1795249046393, 1795249046393, 0, 0, 0, 72057755758034944, 0, 0, 3)
CHANGED = StatRecord(2, 6, 1795249046372, 1795249046454, 1, 3, 1, 0, 3, 3, 5)

# fmt: off
RECORDED = [Exchange(*each) for each in (
    ("CREATE", r.CreateRequest("/w", b"data", WORLD, 0),
     "000000022f770000000464617461000000010000001f00000005776f726c6400000006616e796f6e65000000"
     "00", r.CreateReply("/w"), "000000022f77"),
    ("CREATE2", r.CreateRequest("/w/x", None, WORLD, 1),
     "000000042f772f78ffffffff000000010000001f00000005776f726c6400000006616e796f6e6500000001",
     r.Create2Reply("/w/x", EPHEMERAL),
     "000000042f772f7800000000000000030000000000000003000001a1fd2e8379000001a1fd2e837900000000"
     "000000000000000001000025a745000000000000000000000000000000000003"),
    ("CREATE_CONTAINER", r.CreateRequest("/w/c", b"", WORLD, 4),
     "000000042f772f6300000000000000010000001f00000005776f726c6400000006616e796f6e6500000004",
     r.Create2Reply("/w/c", StatRecord(4, 4, 1795249046406, 1795249046406, 0, 0, 0, 0, 0, 0, 4)),
     "000000042f772f6300000000000000040000000000000004000001a1fd2e8386000001a1fd2e838600000000"
     "0000000000000000000000000000000000000000000000000000000000000004"),
    ("CREATE_TTL", r.CreateTtlRequest("/w/t", b"", WORLD, 5, 60000),
     "000000042f772f7400000000000000010000001f00000005776f726c6400000006616e796f6e650000000500"
     "0000000000ea60",
     r.Create2Reply("/w/t", StatRecord(5, 5, 1795249046416, 1795249046416, 0, 0, 0, 0, 0, 0, 5)),
     "000000042f772f7400000000000000050000000000000005000001a1fd2e8390000001a1fd2e839000000000"
     "0000000000000000000000000000000000000000000000000000000000000005"),
    ("EXISTS", r.ExistsRequest("/w/x", True), "000000042f772f7801", r.ExistsReply(EPHEMERAL),
     "00000000000000030000000000000003000001a1fd2e8379000001a1fd2e8379000000000000000000000000"
     "01000025a745000000000000000000000000000000000003"),
    ("EXISTS", r.ExistsRequest("/none", False), "000000052f6e6f6e6500", None, "", -101),
    ("GET_DATA", r.GetDataRequest("/w", True), "000000022f7701",
     r.GetDataReply(b"data", StatRecord(2, 2, 1795249046372, 1795249046372, 0, 3, 0, 0, 4, 3, 5)),
     "000000046461746100000000000000020000000000000002000001a1fd2e8364000001a1fd2e836400000000"
     "0000000300000000000000000000000000000004000000030000000000000005"),
    ("GET_DATA", r.GetDataRequest("/w/x", False), "000000042f772f7800",
     r.GetDataReply(None, EPHEMERAL),
     "ffffffff00000000000000030000000000000003000001a1fd2e8379000001a1fd2e83790000000000000000"
     "0000000001000025a745000000000000000000000000000000000003"),
    ("SET_DATA", r.SetDataRequest("/w", b"new", -1), "000000022f77000000036e6577ffffffff",
     r.SetDataReply(StatRecord(2, 6, 1795249046372, 1795249046454, 1, 3, 0, 0, 3, 3, 5)),
     "00000000000000020000000000000006000001a1fd2e8364000001a1fd2e83b6000000010000000300000000"
     "000000000000000000000003000000030000000000000005"),
    ("GET_ACL", r.GetAclRequest("/w"), "000000022f77",
     r.GetAclReply(WORLD, StatRecord(2, 6, 1795249046372, 1795249046454, 1, 3, 0, 0, 3, 3, 5)),
     "000000010000001f00000005776f726c6400000006616e796f6e650000000000000002000000000000000600"
     "0001a1fd2e8364000001a1fd2e83b60000000100000003000000000000000000000000000000030000000300"
     "00000000000005"),
    ("SET_ACL", r.SetAclRequest("/w", WORLD, -1),
     "000000022f77000000010000001f00000005776f726c6400000006616e796f6e65ffffffff",
     r.SetAclReply(CHANGED),
     "00000000000000020000000000000006000001a1fd2e8364000001a1fd2e83b6000000010000000300000001"
     "000000000000000000000003000000030000000000000005"),
    ("GET_CHILDREN", r.GetChildrenRequest("/w", False), "000000022f7700",
     r.GetChildrenReply(("x", "c", "t")), "00000003000000017800000001630000000174"),
    ("GET_CHILDREN2", r.GetChildren2Request("/w", False), "000000022f7700",
     r.GetChildren2Reply(("x", "c", "t"), CHANGED),
     "0000000300000001780000000163000000017400000000000000020000000000000006000001a1fd2e836400"
     "0001a1fd2e83b6000000010000000300000001000000000000000000000003000000030000000000000005"),
    ("SYNC", r.SyncRequest(None), "ffffffff", r.SyncReply(None), "ffffffff"),
    ("SYNC", r.SyncRequest("/w"), "000000022f77", r.SyncReply("/w"), "000000022f77"),
    ("PING", r.PingRequest(), ""),
    ("AUTH", r.AuthRequest(0, "digest", b"a:b"), "000000000000000664696765737400000003613a62"),
    ("WHO_AM_I", r.WhoAmIRequest(), "",
     r.WhoAmIReply((ClientInfo("digest", "a"), ClientInfo("ip", "127.0.0.1"))),
     "00000002000000066469676573740000000161000000026970000000093132372e302e302e31"),
    ("GET_EPHEMERALS", r.GetEphemeralsRequest(None), "ffffffff", r.GetEphemeralsReply(("/w/x",)),
     "00000001000000042f772f78"),
    ("GET_ALL_CHILDREN_NUMBER", r.GetAllChildrenNumberRequest("/w"), "000000022f77",
     r.GetAllChildrenNumberReply(3), "00000003"),
    ("ADD_WATCH", r.AddWatchRequest("/w", 1), "000000022f7700000001", r.ErrorReply(0), "00000000"),
    ("CHECK_WATCHES", r.CheckWatchesRequest("/w", 3), "000000022f7700000003"),
    ("REMOVE_WATCHES", r.RemoveWatchesRequest("/w", 3), "000000022f7700000003"),
    ("SET_WATCHES", r.SetWatchesRequest(1, ("/w",), ("/none",), ("/w",)),
     "000000000000000100000001000000022f7700000001000000052f6e6f6e6500000001000000022f77"),
    ("SET_WATCHES2", r.SetWatches2Request(1000, (), (), (), ("/p",), ("/r",)),
     "00000000000003e800000000000000000000000000000001000000022f7000000001000000022f72"),
    ("SASL", r.SaslRequest(b"tok"), "00000003746f6b", r.SaslReply(None), "ffffffff"),
    ("RECONFIG", r.ReconfigRequest(None, None, None, -1),
     "ffffffffffffffffffffffffffffffffffffffff", None, "", -123),
    ("MULTI",
     multi(("CREATE", r.CreateRequest("/m", b"1", WORLD, 0)),
           ("SET_DATA", r.SetDataRequest("/m", b"2", 0)),
           ("CHECK", r.CheckRequest("/m", 1)), ("DELETE", r.DeleteRequest("/m", 1))),
     "0000000100ffffffff000000022f6d0000000131000000010000001f00000005776f726c6400000006616e79"
     "6f6e65000000000000000500ffffffff000000022f6d0000000132000000000000000d00ffffffff00000002"
     "2f6d000000010000000200ffffffff000000022f6d00000001ffffffff01ffffffff",
     results(("CREATE", r.CreateReply("/m")),
             ("SET_DATA", r.SetDataReply(
                 StatRecord(9, 9, 1795249046551, 1795249046551, 1, 0, 0, 0, 1, 0, 9))),
             ("CHECK", None), ("DELETE", None)),
     "000000010000000000000000022f6d00000005000000000000000000000000090000000000000009000001a1"
     "fd2e8417000001a1fd2e84170000000100000000000000000000000000000000000000010000000000000000"
     "000000090000000d0000000000000000020000000000ffffffff01ffffffff"),
    ("MULTI",
     multi(("CREATE", r.CreateRequest("/m", b"1", WORLD, 0)),
           ("CHECK", r.CheckRequest("/none", 1)), ("DELETE", r.DeleteRequest("/m", 1))),
     "0000000100ffffffff000000022f6d0000000131000000010000001f00000005776f726c6400000006616e79"
     "6f6e65000000000000000d00ffffffff000000052f6e6f6e65000000010000000200ffffffff000000022f6d"
     "00000001ffffffff01ffffffff",
     results(*[("ERROR", r.ErrorReply(code)) for code in (0, -101, -2)]),
     "ffffffff000000000000000000ffffffff00ffffff9bffffff9bffffffff00fffffffefffffffeffffffff01"
     "ffffffff"),
    ("MULTI", multi(), "ffffffff01ffffffff", results(), "ffffffff01ffffffff"),
    ("MULTI_READ",
     multi(("GET_DATA", r.GetDataRequest("/w", False)),
           ("GET_CHILDREN", r.GetChildrenRequest("/w", False)),
           ("GET_DATA", r.GetDataRequest("/none", False))),
     "0000000400ffffffff000000022f77000000000800ffffffff000000022f77000000000400ffffffff000000"
     "052f6e6f6e6500ffffffff01ffffffff",
     results(("GET_DATA", r.GetDataReply(b"new", CHANGED)),
             ("GET_CHILDREN", r.GetChildrenReply(("x", "c", "t"))), ("ERROR", r.ErrorReply(-101))),
     "000000040000000000000000036e657700000000000000020000000000000006000001a1fd2e8364000001a1"
     "fd2e83b600000001000000030000000100000000000000000000000300000003000000000000000500000008"
     "000000000000000003000000017800000001630000000174ffffffff00ffffff9bffffff9bffffffff01ffff"
     "ffff"),
    ("DELETE", r.DeleteRequest("/w", -1), "000000022f77ffffffff", None, "", -111),
    ("DELETE", r.DeleteRequest("/w/c", 0), "000000042f772f6300000000"),
    ("CLOSE_SESSION", r.CloseSessionRequest(), ""),
)]

INTERNAL = frozenset(
    {OpCode.NOTIFICATION, OpCode.ERROR, OpCode.CREATE_SESSION, OpCode.DELETE_CONTAINER}
)
"""Op codes that no client may send. They are answered like unknown ones."""
