"""ACLs and identities: getACL, auth, SASL, whoAmI."""

from typing import Final

from coord import jute
from coord.operations.context import Caller, ReadView
from coord.operations.queries import readable
from coord.operations.request_fields import BODY_AT, RequestLayout, decoded
from coord.state import record as znode
from coord.state.permissions import (
    SASL,
    authenticate,
    digests_among,
    gathered,
    masked_acl,
    permits,
    user_name,
)
from coord.state.record import OPEN_ACL, STAT_SIZE
from coord.wire.errors import AuthFailed
from coord.wire.numbers import Permission
from coord.wire.records import ClientInfo, Id
from coord.wire.requests import AuthRequest, GetAclRequest, SaslReply, SaslRequest, WhoAmIReply

_GET_ACL: Final = RequestLayout(GetAclRequest)
_ADMIN: Final = int(Permission.ADMIN)


def get_acl(view: ReadView, caller: Caller, needs: int, frame: bytes) -> bytes:
    """Answer with ACL and Stat. Only a caller with ADMIN sees the password hashes."""
    record = readable(view, caller, needs, _GET_ACL.fields(frame, BODY_AT)[0])
    acl = znode.acl_of(record)
    if acl != OPEN_ACL and not permits(acl, caller.identities, _ADMIN):
        acl = masked_acl(acl)
    return acl + record[-STAT_SIZE:]


def auth(view: ReadView, caller: Caller, _needs: int, frame: bytes) -> bytes:
    """Add identities to the caller. After AuthFailed, the replica closes the connection."""
    request = decoded(AuthRequest, frame)
    caller.identities = authenticate(
        request.scheme,
        request.auth,
        caller.identities,
        view.settings.super_digest or view.access.local_super,
        *digests_among(view.access.super_users),
        algorithms=view.settings.digest_algorithms,
    )
    return b""


def sasl(view: ReadView, caller: Caller, _needs: int, frame: bytes) -> bytes:
    """Run one step of a login. The last step adds an identity to the caller."""
    token = decoded(SaslRequest, frame).token or b""
    if view.access.begin_login is None:
        # ZooKeeper answers with an empty token, which makes kazoo retry forever.
        raise AuthFailed(
            "this replica has no SASL logins: set sasl_users or sasl_keytab, or connect without"
            " SASL"
        )
    if caller.login is None:
        caller.login = view.access.begin_login(token)
    answer, name = caller.login.step(token)
    if name is not None:
        caller.login = None
        caller.identities = gathered(caller.identities, *view.access.known(Id(SASL, name)))
    return jute.encode(SaslReply(answer))


def who_am_i(view: ReadView, caller: Caller, _needs: int, _frame: bytes) -> bytes:
    """Answer with the identities of the connection, without their secrets."""
    infos = [ClientInfo(each.scheme, user_name(each)) for each in caller.identities]
    if len(view.settings.digest_algorithms) > 1:  # then one password gives several identities
        infos = list(dict.fromkeys(infos))
    return jute.encode(WhoAmIReply(tuple(infos)))
