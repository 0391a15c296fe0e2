"""The operations with which a super user changes and lists users and grants.

A change is a write, so every replica makes it at the same place in the log. Its reply carries the
reason for a refusal. A change that is sent again after a lost reply does no harm.
"""

from collections.abc import Callable
from typing import Final

from coord.base import jute
from coord.base.frozen import frozen
from coord.base.wire.errors import MarshallingError, NoAuth, QuotaExceeded
from coord.base.wire.numbers import CreateFlag, Permission, UserAction
from coord.base.wire.requests import ChangeUserReply, GranteeTold, UsersReply
from coord.core.operations import nodes
from coord.core.operations.context import Caller, Context, ReadView
from coord.core.operations.login_counts import LoginCounts
from coord.core.operations.request_fields import Fields
from coord.core.operations.slices import Slices
from coord.core.state.access import (
    CERTIFIED,
    EVERYBODY,
    PATH_BYTES_MAX,
    TO_READ,
    TO_WRITE,
    AccessTable,
    ancestors_of,
)
from coord.core.state.access_rows import Password
from coord.core.state.passwords import SALT_BYTES, SALTED_BYTES
from coord.core.state.paths import is_path
from coord.core.state.permissions import SUPER, identities_of
from coord.core.state.record import KIND_AT, OPEN_ACL, NodeKind

USERS_MAX: Final = 2_000
GRANTS_MAX: Final = 20_000
"""Users and grants are limited because every replica loads all of them into memory."""
PASSWORDS_MAX: Final = 4
"""The most passwords per user. A failed login may cost one slow hash for each of them."""
PATHS_MAX: Final = 1000
"""The most paths in one request. Ancestors count too, because a grant creates missing ones."""
NAME_BYTES_MAX: Final = 128
IDENTITY_BYTES_MAX: Final = 512
SLICE_SESSIONS: Final = 500
"""While listing users, the replica yields to other clients after counting this many sessions."""
_NO_DATA: Final = bytes(4)


class _RefusedError(Exception):
    """A change of users or grants is rejected. The message is sent to the client."""


@frozen
class _Change:
    name: str
    hashed: bytes
    rights: dict[bytes, int]


def change_user(context: Context, _needs: int, fields: Fields) -> bytes:
    """Carry out a `ChangeUserRequest`."""
    if SUPER not in identities_of(context.identities):
        raise NoAuth
    action, name, hashed, reads, writes = fields
    if action not in _ACTIONS:
        raise MarshallingError(f"a change of a user has the unknown action {action}")
    try:
        _ACTIONS[action](context, _Change(name.decode(), hashed, _rights_in(reads, writes)))
    except UnicodeDecodeError as error:
        raise MarshallingError(str(error)) from None
    except _RefusedError as refused:
        return jute.encode(ChangeUserReply(str(refused)))
    return jute.encode(ChangeUserReply(""))


def _rights_in(reads: bytes, writes: bytes) -> dict[bytes, int]:
    if reads.count(b"/") + writes.count(b"/") > PATHS_MAX or len(reads + writes) > 1 << 18:
        raise _RefusedError(
            f"one command may name {PATHS_MAX} paths at most, counting their ancestors: use several"
        )
    rights: dict[bytes, int] = {}
    for right, paths in ((TO_READ, reads), (TO_WRITE, writes)):
        for path in paths.split(b"\n") if paths else ():
            if len(path) > PATH_BYTES_MAX or not is_path(path):
                raise _RefusedError(
                    f"{path[:100].decode(errors='replace')!r} is not the path of a znode, or has"
                    f" over {PATH_BYTES_MAX} bytes: write it as /teams/shop"
                )
            rights[path] = rights.get(path, 0) | right
    return rights


def _add(context: Context, change: _Change) -> None:
    access = context.access
    name = change.name
    if [each.hashed for each in access.passwords.get(name, ())] == [change.hashed]:
        return
    _require_new_name(context, name)
    if len(access.passwords) >= USERS_MAX:
        raise _RefusedError(
            f"an ensemble may have {USERS_MAX} users at most: remove one, or let programs share one"
        )
    password = _password(context, change)
    _put_grants(context, change)
    access.put_user(name, (password,))


def _require_new_name(context: Context, name: str) -> None:
    super_user = (context.settings.super_digest or "").partition(":")[0]
    if name in context.access.passwords:
        raise _RefusedError(
            f"the user {name} exists already: change it with `coord user grant` or `coord user"
            " passwd`"
        )
    if name in (EVERYBODY, "super", super_user) and name:
        raise _RefusedError(f"the name {name} is reserved: choose another")
    if (
        not name.isprintable()
        or {":", " "} & {*name}
        or not 0 < len(name.encode()) <= NAME_BYTES_MAX
    ):
        raise _RefusedError(
            f"a user's name must have 1 to {NAME_BYTES_MAX} bytes, and no colon or space; not"
            f" {name[:100]!r}. An x509: or sasl: identity needs only `coord user grant`"
        )


def _password(context: Context, change: _Change) -> Password:
    if len(change.hashed) != SALTED_BYTES:
        raise MarshallingError(f"a salted hash must have {SALTED_BYTES} bytes")
    return Password(context.tree.zxid, change.hashed)


def _passwords(access: AccessTable, name: str) -> tuple[Password, ...]:
    if name not in access.passwords:
        raise _RefusedError(
            f"there is no user {name[:100]!r}: see `coord user list`, or run `coord user add`"
        )
    return access.passwords[name]


def _add_password(context: Context, change: _Change) -> None:
    passwords = _passwords(context.access, change.name)
    if same := [each for each in passwords if each.hashed == change.hashed]:
        others = [each for each in passwords if each not in same]
        context.access.put_user(change.name, (*others, *same))  # now the newest; logins stay valid
        return
    if len(passwords) >= PASSWORDS_MAX:
        raise _RefusedError(
            f"a user may have {PASSWORDS_MAX} passwords at once: give all its programs the newest,"
            f" then run `coord user passwd {change.name} --drop-old`"
        )
    context.access.put_user(change.name, (*passwords, _password(context, change)))


def _drop_old_passwords(context: Context, change: _Change) -> None:
    context.access.put_user(change.name, _passwords(context.access, change.name)[-1:])


def _remove(context: Context, change: _Change) -> None:
    access = context.access
    name = change.name
    if name in access.grants:
        for path in list(access.grants[name].paths):
            access.put_grant(name, path, 0)
    else:
        _passwords(access, name)
    if name in access.passwords:
        access.put_user(name, ())


def _grant(context: Context, change: _Change) -> None:
    name = change.name
    scheme, _, identity = name.partition(":")
    if scheme in CERTIFIED and identity:
        is_valid = name.isprintable() and len(name.encode()) <= IDENTITY_BYTES_MAX
        if not is_valid or (scheme == "x509" and "=" not in identity):
            raise _RefusedError(
                f"write an identity as x509:CN=shop or sasl:shop, in {IDENTITY_BYTES_MAX} bytes at"
                f" most; not {name[:100]!r}"
            )
    elif name != EVERYBODY:
        _passwords(context.access, name)
    _put_grants(context, change)


def _put_grants(context: Context, change: _Change) -> None:
    access = context.access
    name = change.name
    new = [path for path in change.rights if not access.granted(name, path)]
    if access.grant_count + len(new) > GRANTS_MAX:
        raise _RefusedError(
            f"an ensemble may have {GRANTS_MAX} grants at most: revoke some, or grant a common"
            " parent"
        )
    _ensure(
        context, sorted({each for path in change.rights for each in (*ancestors_of(path), path)})
    )
    for path, rights in change.rights.items():
        access.put_grant(name, path, access.granted(name, path) | rights)


def _ensure(context: Context, paths: list[bytes]) -> None:
    """Create these znodes, or make them persistent: a grantee could not recreate an ancestor."""
    tree = context.tree
    for path in paths:
        record = tree.node(path)
        if record is not None and record[KIND_AT] == NodeKind.EPHEMERAL:
            raise _RefusedError(f"{path.decode()} is an ephemeral znode: grant its parent instead")
    for path in paths:
        if (record := tree.node(path)) is not None:
            tree.make_persistent(path, record)
            continue
        try:
            fields = [path, _NO_DATA, OPEN_ACL, int(CreateFlag.PERSISTENT)]
            nodes.create(context, int(Permission.CREATE), fields)
        except QuotaExceeded:
            raise _RefusedError(
                f"a quota leaves no room to create {path.decode()}: raise it, or delete znodes"
            ) from None
        tree.write_deferred()


def _revoke(context: Context, change: _Change) -> None:
    """Remove grants. Revoking the right to read also revokes the right to write."""
    access = context.access
    name = change.name
    left = {}
    for path, rights in change.rights.items():
        before = access.granted(name, path)
        left[path] = 0 if rights & TO_READ else before & ~rights
        if left[path] == before:
            verb = "read" if rights & TO_READ else "write"
            raise _RefusedError(
                f"{name[:100]} has no grant to {verb} exactly {path.decode()}: `coord user list`"
                " shows its grants"
            )
    for path, rights in left.items():
        access.put_grant(name, path, rights)


_ACTIONS: Final[dict[int, Callable[[Context, _Change], None]]] = {
    UserAction.ADD: _add,
    UserAction.REMOVE: _remove,
    UserAction.GRANT: _grant,
    UserAction.REVOKE: _revoke,
    UserAction.ADD_PASSWORD: _add_password,
    UserAction.DROP_OLD_PASSWORDS: _drop_old_passwords,
}


def list_users(view: ReadView, caller: Caller, _needs: int, _frame: bytes) -> bytes | Slices:
    """Reply with all users, their grants and the session count of each password, but no hashes."""
    if SUPER not in caller.identities:
        raise NoAuth
    users = jute.encode(UsersReply(view.access_table.mode, grantees_in(view.access_table)))
    counts = LoginCounts(view.access_table, view.sessions)
    session_ids = list(view.sessions.living())
    if len(session_ids) > SLICE_SESSIONS:
        return _count_in_slices(users, counts, session_ids)
    counts.add(session_ids)
    return users + jute.encode(counts.uses())


def _count_in_slices(users: bytes, counts: LoginCounts, session_ids: list[int]) -> Slices:
    for start in range(0, len(session_ids), SLICE_SESSIONS):
        counts.add(session_ids[start : start + SLICE_SESSIONS])
        yield None
    return [users, jute.encode(counts.uses())]


def grantees_in(access: AccessTable) -> tuple[GranteeTold, ...]:
    """Describe the users and the other grantees, sorted by name."""

    def paths(name: str, right: int) -> tuple[str, ...]:
        granted = access.grants[name].paths if name in access.grants else {}
        return tuple(sorted(path.decode() for path, rights in granted.items() if rights & right))

    return tuple(
        GranteeTold(
            name,
            len(passwords := access.passwords.get(name, ())),
            paths(name, TO_READ),
            paths(name, TO_WRITE),
            passwords[-1].hashed[:SALT_BYTES] if passwords else b"",
        )
        for name in sorted({*access.passwords, *access.grants})
    )
