"""Encoded client requests. The functions omit the frame's length; `LONG` is a whole frame."""

from struct import pack

from coord.base import jute
from coord.base.wire.opcodes import OpCode
from coord.base.wire.requests import GetDataRequest, SetDataRequest


def get(xid: int, path: str = "/large") -> bytes:
    return pack(">ii", xid, OpCode.GET_DATA) + jute.encode(GetDataRequest(path, watch=False))


def put(xid: int, data: bytes, path: str = "/small") -> bytes:
    return pack(">ii", xid, OpCode.SET_DATA) + jute.encode(SetDataRequest(path, data, -1))


def sync(xid: int) -> bytes:
    return pack(">ii", xid, OpCode.SYNC) + pack(">i", 1) + b"/"


MIB = 1 << 20

_BODY = pack(">ii", 1, OpCode.SET_DATA) + jute.encode(SetDataRequest("/", bytes(MIB - 99), -1))
LONG = pack(">i", len(_BODY)) + _BODY
