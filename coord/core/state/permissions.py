"""ACLs in their stored encoding, identities, and authentication.

Nearly every znode is open to the world, which is one comparison of bytes. Other checks are cached.
"""

import ipaddress
import re
from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from coord.base import jute
from coord.base.frozen import frozen
from coord.base.jute import Vector
from coord.base.wire.errors import AuthFailed, InvalidAcl, MarshallingError
from coord.base.wire.numbers import Permission
from coord.base.wire.records import Acl, Id
from coord.core.state.passwords import (
    ALGORITHMS,
    DEFAULT_ALGORITHMS,
    PROVEN,
    Algorithms,
    algorithms_of,
    digest_id,
    hash_size,
    proven_in,
)
from coord.core.state.record import OPEN_ACL

ANYONE: Final = Id("world", "anyone")
SASL: Final = "sasl"
"""ACLs may name this scheme from format level 7 on."""
_is_principal: Final = re.compile(r"[^@]*|[^/@]*(/[^/@]*)?@[^/@]*").fullmatch
SUPER: Final = Id("super", "")
"""The identity that a super user gets. It passes every check."""
SASL_SUPER: Final = Id(SASL, "super")
"""Matches every ACL entry of the scheme `sasl`."""
ANONYMOUS: Final = "anonymous"
"""A login with this scheme drops (*sheds*) the connection's IP and certificate identities. A
gateway sends it so that its callers do not inherit its rights. The one remaining identity names the
host for the logs, and gives no rights."""
HOST_SCHEMES: Final = ("ip", ANONYMOUS)

SCHEME_SHOWN_MAX: Final = 60
IDENTITIES_MAX: Final = 100
"""The limit for one connection, whose identities are logged with each of its writes."""
IDENTITIES_BYTES_MAX: Final = 8192
"""The limit for their encoded size. An operation has room for 65,535 bytes."""

_READ: Final = int(Permission.READ)
_CACHED: Final = 1024
"""Entries of each cache. There are far fewer ACLs and identities than znodes."""

_SCHEMES: Final = frozenset(("world", "digest", "ip", "x509", SASL))

ACL_ENTRIES_MAX: Final = 500
ACL_BYTES_MAX: Final = 16384
"""A longer ACL gets InvalidAcl, because each permission check reads all of it."""


@frozen
class AclList:
    """A vector<ACL> by itself; null means the same as empty."""

    acls: Vector[Acl]


@frozen
class IdList:
    """A vector<Id> by itself."""

    ids: Vector[Id]


READ_ACL: Final = jute.encode(AclList((Acl(Permission.READ, ANYONE),)))


@lru_cache(_CACHED)
def identities_of(encoded: bytes) -> tuple[Id, ...]:
    """Decode the identities of an operation."""
    return jute.decode_all(IdList, encoded).ids or ()


def encode_identities(identities: tuple[Id, ...]) -> bytes:
    """Encode the identities of an operation."""
    return jute.encode(IdList(identities))


def may_read(acl: bytes, identities: tuple[Id, ...]) -> bool:
    """Tell whether these identities may get events about a znode with this ACL."""
    return acl == OPEN_ACL or permits(acl, identities, _READ)


@lru_cache(_CACHED)
def permits(acl: bytes, identities: tuple[Id, ...], needs: int) -> bool:
    """Tell whether an ACL grants any of the permissions in `needs` to any of the identities."""
    acls = jute.decode_all(AclList, acl).acls
    if not acls or any(each.scheme == SUPER.scheme for each in identities):
        return True
    return any(
        each.perms & needs and any(_matches(who, each.id) for who in (ANYONE, *identities))
        for each in acls
    )


def _matches(who: Id, granted: Id) -> bool:
    if who.scheme != granted.scheme:
        return False
    if who.scheme == "ip" and who.id and granted.id:
        return _is_within(who.id, granted.id)
    if name := proven_in(who)[0]:  # a verified user matches by name; the hash is ignored
        return name == user_name(granted)
    return who.id == granted.id or who == SASL_SUPER


# The ACL of a create or a setACL.


def end_of_acl(data: bytes, at: int) -> int:
    """Return where a client's vector<ACL> ends; raises InvalidAcl if it is too long."""
    # Check the count first: decoding a megabyte of entries would block the replica.
    if int.from_bytes(data[at : at + 4], signed=True) > ACL_ENTRIES_MAX:
        raise InvalidAcl(f"an ACL may have at most {ACL_ENTRIES_MAX} entries: use fewer")
    try:
        end = jute.decode(AclList, data, at)[1]
    except jute.DecodeError as error:
        raise MarshallingError(str(error)) from error
    if end - at > ACL_BYTES_MAX:
        raise InvalidAcl(
            f"an ACL may have at most {ACL_BYTES_MAX} bytes: use fewer or shorter entries"
        )
    return end


@lru_cache(_CACHED)
def fixed_acl(acl: bytes, identities: tuple[Id, ...], *, knows_sasl: bool = True) -> bytes:
    """Return the ACL to store: without duplicates, and with the caller's identities for "auth".

    Raises InvalidAcl if it is empty, too long or has an invalid id, and MarshallingError for a null
    id. `knows_sasl` is False at format level 1.
    """
    schemes = _SCHEMES if knows_sasl else _SCHEMES - {SASL}
    entries = dict.fromkeys(jute.decode_all(AclList, acl).acls or ())
    fixed: list[Acl] = []
    for each in entries:
        if each.id.scheme == "auth":
            known = [who for who in identities if who.scheme in schemes - {"ip"}]
            if not known:
                raise InvalidAcl(
                    "an ACL with the scheme 'auth' needs a client that has logged in: log in first,"
                    " or name the users in the ACL"
                )
            fixed += [Acl(each.perms, _without_number(who)) for who in known]
        elif each.id.scheme in schemes and _is_valid(each.id):
            fixed.append(each)
        else:
            raise InvalidAcl(
                f"the ACL entry {each.id.scheme}:{each.id.id} has an unknown scheme or a malformed"
                " id: write it as world:anyone, digest:USER:HASH, ip:ADDRESS, sasl:USER or"
                " x509:SUBJECT"
            )
        if len(fixed) > ACL_ENTRIES_MAX:
            raise InvalidAcl(f"an ACL may have at most {ACL_ENTRIES_MAX} entries: use fewer")
    encoded = jute.encode(AclList(tuple(fixed)))
    if not fixed or len(encoded) > ACL_BYTES_MAX:
        raise InvalidAcl(
            f"an ACL must have at least one entry and at most {ACL_BYTES_MAX} bytes, not"
            f" {len(fixed)} entries in {len(encoded)} bytes"
        )
    return encoded


def _without_number(who: Id) -> Id:
    name = proven_in(who)[0]
    return Id(who.scheme, name + PROVEN) if name else who


def _is_valid(who: Id) -> bool:
    if who.id is None:
        raise MarshallingError(f"the ACL entry with the scheme {who.scheme} needs an id, not null")
    if who.scheme == "world":
        return who.id == ANYONE.id
    if who.scheme == "ip":
        return _network(who.id) is not None
    if who.scheme == "x509":
        return "=" in who.id
    if who.scheme == SASL:
        return _is_principal(who.id) is not None
    # ZooKeeper splits with Java's `split`, which drops trailing empty parts.
    return who.id.rstrip(":").count(":") == 1


def masked_acl(acl: bytes) -> bytes:
    """Return the ACL without password hashes, for a caller who lacks ADMIN."""
    acls = jute.decode_all(AclList, acl).acls or ()
    return jute.encode(AclList(tuple(Acl(each.perms, _masked(each.id)) for each in acls)))


def _masked(who: Id) -> Id:
    if who.scheme != "digest" or who.id is None or ":" not in who.id:
        return who
    return Id(who.scheme, who.id.partition(":")[0] + ":x")


# Addresses.

_Address = ipaddress.IPv4Address | ipaddress.IPv6Address


def _address(text: str) -> _Address | None:
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return None
    if isinstance(address, ipaddress.IPv6Address) and address.ipv4_mapped is not None:
        return address.ipv4_mapped
    return address


def _network(text: str) -> tuple[_Address, int] | None:
    host, slash, suffix = text.partition("/")
    address = _address(host)
    if address is None:
        return None
    if not slash:
        return address, address.max_prefixlen
    if not (suffix.isascii() and suffix.isdecimal()) or int(suffix) > address.max_prefixlen:
        return None
    return address, int(suffix)


def _is_within(host: str, text: str) -> bool:
    address = _address(host)
    network = _network(text)
    if address is None or network is None or address.version != network[0].version:
        return False
    ignored = address.max_prefixlen - network[1]
    return int(address) >> ignored == int(network[0]) >> ignored


# Authentication.


@lru_cache(_CACHED)
def hash_sizes(acl: bytes) -> frozenset[int]:
    """Return the sizes in bytes of the password hashes in an ACL."""
    ids = (each.id for each in jute.decode_all(AclList, acl).acls or ())
    return frozenset(hash_size(who.id or "") for who in ids if who.scheme == "digest") - {0}


def authenticate(
    scheme: str | None,
    credential: bytes | None,
    identities: tuple[Id, ...],
    *super_digests: str | None,
    algorithms: Algorithms = DEFAULT_ALGORITHMS,
) -> tuple[Id, ...]:
    """Return a connection's identities after an auth request; raises AuthFailed.

    `super_digests` are the ids of super users. They match under any algorithm, so that a change of
    `algorithms` never locks out the user who could undo it.
    """
    if scheme == "ip" or (scheme == "x509" and any(each.scheme == scheme for each in identities)):
        return identities  # already known from the socket; ZooKeeper does nothing either
    if scheme != "digest" or credential is None:
        shown = (scheme or "")[:SCHEME_SHOWN_MAX]
        raise AuthFailed(f"the client sent the auth scheme {shown!r}; send 'digest' and a password")
    known = [Id("digest", digest_id(credential, each)) for each in algorithms if each in ALGORITHMS]
    is_super = any(algorithms_of(credential, each) for each in super_digests if each)
    return gathered(identities, *([SUPER] if is_super else []), *known)


def digests_among(users: Iterable[Id]) -> list[str | None]:
    """Return the ids of the users with the scheme `digest`."""
    return [who.id for who in users if who.scheme == "digest"]


def gathered(identities: tuple[Id, ...], *shown: Id) -> tuple[Id, ...]:
    """Add proven identities to those of a connection; raises AuthFailed over the limits."""
    everybody = tuple(dict.fromkeys([*identities, *shown]))
    encoded_size = len(encode_identities(everybody))
    if len(everybody) > IDENTITIES_MAX or encoded_size > IDENTITIES_BYTES_MAX:
        raise AuthFailed(
            f"one connection may have at most {IDENTITIES_MAX} identities, of"
            f" {IDENTITIES_BYTES_MAX} bytes together: log in fewer times"
        )
    return everybody


def with_login(identities: tuple[Id, ...], new: Id) -> tuple[Id, ...]:
    """Add a verified identity. A user's login replaces all earlier ones with its name."""
    name = proven_in(new)[0]
    is_replaced = (
        who == new or (who.scheme, user_name(who)) == ("digest", name) for who in identities
    )
    kept = [who for who, is_gone in zip(identities, is_replaced, strict=True) if not is_gone]
    return (*kept, new)


def claimed_users(identities: tuple[Id, ...], acl: bytes = OPEN_ACL) -> tuple[str, ...]:
    """Return the logins, as `digest:name`, whose password is unverified.

    A `digest` login succeeds with any name and password. Only a hash that was stored before proves
    the name: in the ACL of the znode, or as that of a user or the super user.
    """
    logins = [who for who in identities if who.scheme == "digest"]
    names = dict.fromkeys(map(user_name, logins))
    others = any(who.scheme in (SASL, "x509") for who in identities)
    if SUPER in identities and len(names) == 1 and not others:
        return ()
    named = {each.id for each in jute.decode_all(AclList, acl).acls or ()} if logins else set()
    proven = {user_name(who) for who in logins if who in named or proven_in(who)[0]}
    return tuple(f"digest:{name}" for name in names if name not in proven)


def user_name(who: Id) -> str:
    """Return an identity without its secret, as whoAmI shows it."""
    if who.scheme == SUPER.scheme or who.id is None:
        return ""
    return who.id.partition(":")[0] if who.scheme == "digest" else who.id
