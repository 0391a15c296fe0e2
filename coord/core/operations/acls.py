"""ACLs and identities: getACL, auth, SASL, whoAmI."""

from typing import Final

from coord.base import jute
from coord.base.wire.errors import AuthFailed
from coord.base.wire.numbers import Permission
from coord.base.wire.records import ClientInfo, Id
from coord.base.wire.requests import AuthRequest, GetAclRequest, SaslReply, SaslRequest, WhoAmIReply
from coord.core.operations.context import Caller, ReadView
from coord.core.operations.queries import readable
from coord.core.operations.refusals import host_in
from coord.core.operations.request_fields import BODY_AT, RequestLayout, decoded
from coord.core.state import record as znode
from coord.core.state.access import AccessTable
from coord.core.state.passwords import proof_of
from coord.core.state.permissions import (
    ANONYMOUS,
    SASL,
    SUPER,
    authenticate,
    digests_among,
    gathered,
    masked_acl,
    permits,
    user_name,
    with_login,
)
from coord.core.state.record import OPEN_ACL, STAT_SIZE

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
    if request.scheme == ANONYMOUS:
        _drop_connection_identities(view, caller)
        return b""
    algorithms = view.settings.digest_algorithms
    access = view.access_table
    is_password = request.scheme == "digest"
    before = () if is_password else caller.identities
    shown = authenticate(
        request.scheme, request.auth, before, *_supers(view), algorithms=algorithms
    )
    if not is_password:
        return b""
    proof = caller.tried = proof_of(request.auth or b"")
    if (proven := access.prove(proof)) is not None:
        is_super = [SUPER] if SUPER in shown else []
        caller.identities = gathered(with_login(caller.identities, proven), *is_super)
        return b""
    # coord's clients send a password that ends in a newline twice: without it, then with it.
    is_super_again = SUPER in caller.identities and (request.auth or b"").endswith(b"\n")
    if access.is_used and SUPER not in shown and not is_super_again:
        view.refusals.unproven_logins += 1
        if knows_name(view, proof.name):
            caller.is_wrong = True
            view.refusals.wrong_password(proof.name, caller.identities, is_refused=access.is_closed)
            if access.is_closed:
                raise AuthFailed
    caller.identities = gathered(caller.identities, *shown)
    caller.unproven = tuple(dict.fromkeys((*caller.unproven, proof)))
    return b""


def _drop_connection_identities(view: ReadView, caller: Caller) -> None:
    """Drop the caller's IP and certificate identities. This must precede any login or watch."""
    has_logged_in = any(each.scheme in ("digest", SASL) for each in caller.identities)
    if has_logged_in or view.watches.kinds_of(caller.watcher):
        raise AuthFailed(
            "the client sent the auth scheme 'anonymous' after a login or a watch; send it first"
        )
    caller.identities = (Id(ANONYMOUS, host_in(caller.identities)),)


def _supers(view: ReadView) -> list[str | None]:
    own = view.settings.super_digest or view.access.local_super
    return [own, *digests_among(view.access.super_users)]


def knows_name(view: ReadView, name: str) -> bool:
    """Tell whether a user or a super user logs in with this name."""
    supers = (each.partition(":")[0] for each in _supers(view) if each)
    return name in view.access_table.passwords or name in supers


def verify_again(access: AccessTable, caller: Caller) -> bool:
    """Verify a caller's unmatched passwords again; return True if any now matches a user."""
    before = caller.identities
    for proof in caller.unproven:
        if (proven := access.prove(proof)) is not None:
            caller.identities = with_login(caller.identities, proven)
            caller.unproven = tuple(each for each in caller.unproven if each != proof)
    return caller.identities is not before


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
