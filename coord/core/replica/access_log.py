"""The log lines that say who changed users, grants, the access mode or the super password.

A replica writes them for its own clients, even without an audit log. A refused change gets no line,
so a client without rights cannot fill the log. No line contains a password's hash.
"""

from collections.abc import Iterator
from typing import Final

from coord.base.wire.errors import ConnectionLoss
from coord.base.wire.numbers import UserAction
from coord.base.wire.opcodes import EXCHANGES, OpCode
from coord.base.wire.requests import AlterRequest
from coord.core.operations.request_fields import BODY_AT, decoded
from coord.core.operations.table import LAYOUTS
from coord.core.replica.audit import AuditedRequest, access_settings, is_refusal, reply_to
from coord.core.state.permissions import HOST_SCHEMES, SUPER, user_name

_OPCODES: Final = (OpCode.CHANGE_USER, OpCode.RECONFIG, OpCode.ALTER)
_USER_CHANGES: Final[dict[int, str]] = {
    UserAction.ADD: "added the user {name} with {rights}",
    UserAction.REMOVE: "removed the user {name} and its grants",
    UserAction.GRANT: "granted {name} {rights}",
    UserAction.REVOKE: "revoked from {name} {rights}",
    UserAction.ADD_PASSWORD: "added a password for {name}",
    UserAction.DROP_OLD_PASSWORDS: "dropped the old passwords of {name}",
}


def access_lines(asked: AuditedRequest, error: int, body: bytes) -> Iterator[str]:
    """Yield a line for each change of access. ConnectionLoss means that the outcome is unknown."""
    if asked.opcode not in _OPCODES or error not in (0, ConnectionLoss.code):
        return
    if is_refusal(reply_to(asked.opcode, error, body)):
        return
    for change in _changes_in(asked):
        if error:
            yield (
                f"access change: {_author(asked)} may have {change}. The leader was lost before it"
                " confirmed that: check `coord settings`"
            )
        else:
            yield f"access change: {_author(asked)} {change}"


def _author(asked: AuditedRequest) -> str:
    logins = dict.fromkeys(
        f"{each.scheme}:{user_name(each)}"
        for each in asked.identities
        if each != SUPER and each.scheme not in HOST_SCHEMES
    )
    return f"{', '.join(logins) or 'a client without a login'} at {asked.address}"


def _changes_in(asked: AuditedRequest) -> Iterator[str]:
    if asked.opcode == OpCode.CHANGE_USER:
        yield _change_of_user(asked.frame)
        return
    request = decoded(EXCHANGES[asked.opcode][0], asked.frame)
    if isinstance(request, AlterRequest) and request.is_trial:
        return
    settings = access_settings(request)
    if "access" in settings:
        yield f"set access to {settings['access']}"
    if "super_password" in settings:
        yield f"{settings['super_password']} the super password"


def _change_of_user(frame: bytes) -> str:
    # Use the state machine's parser, so that every request that it accepted can be logged.
    action, name, _hashed, reads, writes = LAYOUTS[OpCode.CHANGE_USER].fields(frame, BODY_AT)
    rights = " and ".join(
        f"the right to {verb} " + paths.decode(errors="replace").replace("\n", ", ")
        for verb, paths in (("write", writes), ("read", reads))
        if paths
    )
    return _USER_CHANGES[action].format(name=name.decode(), rights=rights or "no rights")
