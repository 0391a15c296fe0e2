"""The entries of the audit log: which client of this replica changed what.

A successful multi has an entry for each change, a failed one has a single entry. No entry contains
data, a reservation's key or the hash of a password.
"""

from collections.abc import Callable, Iterator
from typing import Any, Final

from coord.base import jute
from coord.base.frozen import frozen
from coord.base.wire.errors import ERRORS
from coord.base.wire.multi import MultiReply, MultiRequest
from coord.base.wire.numbers import UserAction
from coord.base.wire.opcodes import EXCHANGES, OpCode
from coord.base.wire.records import Id
from coord.base.wire.requests import (
    AlterReply,
    AlterRequest,
    ChangeUserReply,
    ChangeUserRequest,
    ErrorReply,
    ReconfigRequest,
)
from coord.base.wire.reservations import Act, ChangeReservationRequest, ReservationReply, Stage
from coord.core.operations.reconfiguration import wanted_settings
from coord.core.operations.request_fields import BODY_AT
from coord.core.state.genesis import ACCESS_MODES
from coord.core.state.permissions import HOST_SCHEMES, claimed_users, user_name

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
REFUSED: Final = "Refused"
"""The result of a change that is refused in the body of the reply, without an error code."""


@frozen
class AuditedRequest:
    """A request, with the client's identities on arrival. They may change before the reply."""

    frame: bytes
    session_id: int
    address: str
    identities: tuple[Id, ...]

    @property
    def opcode(self) -> OpCode:
        """The op code in the frame."""
        return OpCode(int.from_bytes(self.frame[4:BODY_AT], signed=True))


def entries(asked: AuditedRequest, zxid: int, error: int, body: bytes) -> Iterator[Entry]:
    """Return the entries for a client's write, given the zxid, error and body of the reply."""
    who = {
        "session": f"0x{asked.session_id:x}",
        "address": asked.address,
        "users": [
            f"{i.scheme}:{user_name(i)}" for i in asked.identities if i.scheme not in HOST_SCHEMES
        ],
    }
    if claimed := claimed_users(asked.identities):
        who["claimed"] = list(claimed)
    for operation, result, told in _changes(asked.opcode, asked.frame, error, body):
        yield {"operation": operation, **told, "result": result, "zxid": f"0x{zxid:x}", **who}


def reply_to(opcode: OpCode, error: int, body: bytes) -> Any:
    """Decode the body of a reply; None if it has none."""
    reply_type = EXCHANGES[opcode][1]
    return None if error or reply_type is None else jute.decode(reply_type, body)[0]


def is_refusal(reply: object) -> bool:
    """Tell whether a reply without an error code says that the change was not made."""
    if isinstance(reply, ReservationReply):
        return reply.stage in (Stage.REFUSED, Stage.OVER)
    return isinstance(reply, AlterReply | ChangeUserReply) and bool(reply.refusal)


def access_settings(request: object) -> dict[str, str]:
    """Return the audit fields for a reconfig that sets the access mode or the super password."""
    if isinstance(request, AlterRequest):
        request = request.wanted
    wanted = wanted_settings(request) if isinstance(request, ReconfigRequest) else {}
    told = {}
    if wanted.get("access") in ACCESS_MODES:  # a malformed value might contain a hash
        told["access"] = wanted["access"]
    if "super_digest" in wanted:
        told["super_password"] = "changed" if wanted["super_digest"] else "removed"
    return told


def _result(error: int, reply: object = None) -> str:
    if error:
        return ERRORS[error].__name__
    return REFUSED if is_refusal(reply) else "OK"


def _changes(
    opcode: OpCode, frame: bytes, error: int, body: bytes
) -> Iterator[tuple[str, str, Entry]]:
    """Return the name, the result and the details of each change."""
    reply = reply_to(opcode, error, body)
    try:
        request = jute.decode(EXCHANGES[opcode][0], frame, BODY_AT)[0]
    except jute.DecodeError:  # a path that is not UTF-8, so the write was refused
        yield OPERATIONS[opcode], _result(error, reply), {}
        return
    if isinstance(request, AlterRequest) and request.is_trial:
        return  # `coord member list` and --dry-run change nothing
    if not isinstance(request, MultiRequest) or not isinstance(reply, MultiReply):
        yield OPERATIONS[opcode], _result(error, reply), _told(request, reply)
        return
    codes = [each.reply.code for each in reply.results if isinstance(each.reply, ErrorReply)]
    if any(codes):
        yield OPERATIONS[opcode], _result(next(code for code in codes if code)), {}
        return
    for part, result in zip(request.operations, reply.results, strict=True):
        if part.opcode in OPERATIONS:
            yield OPERATIONS[part.opcode], "OK", _told(part.request, result.reply)


def _told(request: Any, reply: Any) -> Entry:
    if isinstance(request, ChangeUserRequest):
        action = next((each.name.lower() for each in UserAction if each == request.action), "")
        texts = {"user": request.name, "read": request.reads, "write": request.writes}
        texts |= {"action": action, "refusal": getattr(reply, "refusal", "")}
        return {key: text[:PATH_CHARACTERS_MAX] for key, text in texts.items() if text}
    if isinstance(request, AlterRequest | ReconfigRequest):
        return access_settings(request)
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
