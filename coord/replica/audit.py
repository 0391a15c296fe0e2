"""The entries of the audit log: which client of this replica changed what.

A successful multi has an entry for each change, a failed one has a single entry. No entry contains
data, a reservation's key or the hash of a password.
"""

from collections.abc import Callable, Iterator
from typing import Any, Final

from coord import jute
from coord.operations.context import Caller
from coord.operations.request_fields import BODY_AT
from coord.state.permissions import HOST_SCHEMES, claimed_users, user_name
from coord.wire.errors import ERRORS
from coord.wire.multi import MultiReply, MultiRequest
from coord.wire.numbers import UserAction
from coord.wire.opcodes import EXCHANGES, OpCode
from coord.wire.requests import AlterRequest, ChangeUserRequest, ErrorReply
from coord.wire.reservations import Act, ChangeReservationRequest, ReservationReply, Stage

Entry = dict[str, Any]
Audit = Callable[[Entry], None]

OPERATIONS: Final = {
    OpCode.CREATE: "create",
    OpCode.CREATE2: "create",
    OpCode.CREATE_CONTAINER: "create",
    OpCode.CREATE_TTL: "create",
    OpCode.DELETE: "delete",
    OpCode.SET_DATA: "setData",
    OpCode.SET_ACL: "setAcl",
    OpCode.MULTI: "multi",
    OpCode.PLACE: "place",
    OpCode.RECONFIG: "reconfig",
    OpCode.ALTER: "reconfig",
    OpCode.CLOSE_SESSION: "closeSession",
    OpCode.CHANGE_USER: "changeUser",
    OpCode.FORGET: "forget",
    OpCode.RESERVE: "reserve",
    OpCode.CHANGE_RESERVATION: "changeReservation",
}
"""ZooKeeper's names, where it has one. Other requests change nothing."""
PATH_CHARACTERS_MAX: Final = 1000


def entries(
    caller: Caller, address: str, frame: bytes, outcome: tuple[int, int, bytes]
) -> Iterator[Entry]:
    """Return the entries for a client's write; `outcome` is zxid, error and body of the reply."""
    zxid, error, body = outcome
    who = {
        "session": f"0x{caller.session_id:x}",
        "address": address,
        "users": [
            f"{i.scheme}:{user_name(i)}" for i in caller.identities if i.scheme not in HOST_SCHEMES
        ],
    }
    if claimed := claimed_users(caller.identities):
        who["claimed"] = list(claimed)
    opcode = OpCode(int.from_bytes(frame[4:BODY_AT], signed=True))
    for operation, code, told in _changes(opcode, frame, error, body):
        result = "OK" if not code else ERRORS[code].__name__
        yield {"operation": operation, **told, "result": result, "zxid": f"0x{zxid:x}", **who}


def _changes(
    opcode: OpCode, frame: bytes, error: int, body: bytes
) -> Iterator[tuple[str, int, Entry]]:
    """Return the name, the error code and the details of each change."""
    request_type, reply_type = EXCHANGES[opcode]
    try:
        request = jute.decode(request_type, frame, BODY_AT)[0]
    except jute.DecodeError:  # a path that is not UTF-8, so the write was refused
        yield OPERATIONS[opcode], error, {}
        return
    if isinstance(request, AlterRequest) and request.is_trial:
        return  # `coord member list` and --dry-run change nothing
    reply = None if error or reply_type is None else jute.decode(reply_type, body)[0]
    if not isinstance(request, MultiRequest) or not isinstance(reply, MultiReply):
        yield OPERATIONS[opcode], error, _told(request, reply)
        return
    codes = [each.reply.code for each in reply.results if isinstance(each.reply, ErrorReply)]
    if any(codes):
        yield OPERATIONS[opcode], next(code for code in codes if code), {}
        return
    for part, result in zip(request.operations, reply.results, strict=True):
        if part.opcode in OPERATIONS:
            yield OPERATIONS[part.opcode], 0, _told(part.request, result.reply)


def _told(request: Any, reply: Any) -> Entry:
    if isinstance(request, ChangeUserRequest):
        action = next((each.name.lower() for each in UserAction if each == request.action), "")
        texts = {"user": request.name, "read": request.reads, "write": request.writes}
        texts |= {"action": action, "refusal": getattr(reply, "refusal", "")}
        return {key: text[:PATH_CHARACTERS_MAX] for key, text in texts.items() if text}
    path = getattr(reply, "path", None) or getattr(request, "path", None)
    told: Entry = {} if path is None else {"path": path[:PATH_CHARACTERS_MAX]}
    if isinstance(request, ChangeReservationRequest):
        told["action"] = next((each.name.lower() for each in Act if each == request.act), "")
    if isinstance(reply, ReservationReply):
        told |= {"stage": Stage(reply.stage).name.lower(), "token": reply.token}
    acl = getattr(request, "acl", None)
    if acl:
        told["acl"] = [f"{each.id.scheme}:{user_name(each.id)}:{each.perms}" for each in acl[:20]]
    return told
