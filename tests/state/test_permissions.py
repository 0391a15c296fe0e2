"""ACLs, identities and schemes, one rule at a time."""

from contextlib import nullcontext

import pytest

from coord.base import jute
from coord.base.wire.errors import AuthFailed, InvalidAcl
from coord.base.wire.records import Acl, Id
from coord.core.state import permissions, record
from coord.core.state.permissions import ANYONE, READ_ACL, SUPER, fixed_acl
from coord.core.state.record import OPEN_ACL, NodeKind, body_of, new_head, sealed

BOB = Id("digest", "bob:hash")
SUPER_DIGEST = permissions.digest_id(b"root:secret")


def acl(*entries: tuple[int, Id]) -> bytes:
    return jute.encode(permissions.AclList(tuple(Acl(*each) for each in entries)))


def test_the_open_acl_is_compared_as_bytes():
    assert acl((31, ANYONE)) == OPEN_ACL
    stored = sealed(b"/a", new_head(NodeKind.PERSISTENT, 0, OPEN_ACL) + bytes(4) + bytes(68))
    assert stored.startswith(record.OPEN_ACL_PREFIXED, record.ACL_LENGTH_AT)
    assert stored[record.OPEN_BODY_AT :] == body_of(stored)


@pytest.mark.parametrize(
    ("list_", "identities", "needs", "granted"),
    [
        (OPEN_ACL, (), 31, True),
        (READ_ACL, (), 1, True),
        (READ_ACL, (), 2, False),
        (READ_ACL, (), 1 | 16, True),
        (acl((2, BOB)), (BOB,), 2, True),
        (acl((2, BOB)), (), 2, False),
        (acl((2, BOB)), (Id("digest", "bob:other"),), 2, False),
        (acl((2, BOB)), (Id("sasl", "bob:hash"),), 2, False),
        (acl((1, BOB), (2, BOB)), (BOB,), 2, True),
        (acl((1, BOB)), (SUPER,), 16, True),
        (acl(), (), 31, True),
        (b"\xff\xff\xff\xff", (), 31, True),
        (acl((1, Id("world", "somebody"))), (ANYONE,), 1, False),
        (acl((1, Id("ip", "10.0.0.0/8"))), (Id("ip", "10.9.8.7"),), 1, True),
        (acl((1, Id("ip", "10.0.0.0/8"))), (Id("ip", "11.9.8.7"),), 1, False),
        (acl((1, Id("ip", "10.0.0.0/32"))), (Id("ip", "10.0.0.1"),), 1, False),
        (acl((1, Id("ip", "fe80::/16"))), (Id("ip", "fe80::1"),), 1, True),
        (acl((1, Id("ip", "10.0.0.1"))), (Id("ip", "::ffff:10.0.0.1"),), 1, True),
        (acl((1, Id("ip", "::1"))), (Id("ip", "0.0.0.1"),), 1, False),
        (acl((1, Id("ip", "10.0.0.1"))), (Id("ip", "nonsense"),), 1, False),
        (acl((1, Id("ip", None))), (Id("ip", None),), 1, True),
    ],
)
def test_an_acl_grants_its_permissions_to_the_identities_that_it_names(
    list_, identities, needs, granted
):
    assert permissions.permits(list_, identities, needs) is granted
    if needs == 1:
        assert permissions.may_read(list_, identities) is granted


def test_auth_expands_to_the_callers_identities_without_duplicates():
    asked = acl((1, Id("auth", "whatever")), (2, ANYONE), (2, ANYONE))
    assert fixed_acl(asked, (Id("ip", "1.2.3.4"), SUPER, BOB)) == acl((1, BOB), (2, ANYONE))
    alice = Id("x509", "CN=alice")
    assert fixed_acl(asked, (alice, BOB)) == acl((1, alice), (1, BOB), (2, ANYONE))


NAMED = {"world": ["anyone"], "digest": ["bob:hash", ":b", "a:b:"], "ip": ["1.2.3.4", "::1/64"]}
REFUSED = {
    None: ["anyone", None],
    "world": ["me"],
    "super": [""],
    "auth": [""],
    "digest": ["bob", "bob:", "a:b:c", ":"],
    "ip": ["1.2.3", "1.2.3.4/", "1.2.3.4/-1", "1.2.3.4/33", "1.2.3.4/8/8"],
    "x509": ["alice"],
}


def ids(by_scheme):
    return [Id(scheme, name) for scheme, names in by_scheme.items() for name in names]


@pytest.mark.parametrize("who", [*ids(NAMED), *ids(REFUSED)], ids=str)
def test_an_acl_keeps_valid_ids_and_refuses_invalid_ones(who):
    with pytest.raises(InvalidAcl) if who in ids(REFUSED) else nullcontext():
        assert fixed_acl(acl((31, who)), ()) == acl((31, who))


def test_a_credential_need_not_be_text_and_a_certificate_needs_none():
    ((who),) = permissions.authenticate("digest", b"\xff\xfe:x", (), SUPER_DIGEST)
    assert permissions.identities_of(permissions.encode_identities((who,))) == (who,)
    alice = (Id("x509", "CN=alice"),)
    assert permissions.authenticate("x509", b"", alice, SUPER_DIGEST) == alice


@pytest.mark.parametrize(
    ("scheme", "credential"),
    [("world", b"x"), ("auth", b""), ("sasl", b"x"), ("x509", b""), (None, b"x"), ("digest", None)],
)
def test_other_authentication_schemes_fail(scheme, credential):
    with pytest.raises(AuthFailed):
        permissions.authenticate(scheme, credential, (), SUPER_DIGEST)


def test_an_acl_that_auth_expands_beyond_the_limit_in_bytes_is_refused():
    long_name = Id("digest", "b" * (permissions.ACL_BYTES_MAX // 3) + ":hash")
    entries = [(perms, Id("auth", "")) for perms in (1, 2, 4)]
    assert fixed_acl(acl(*entries[:2]), (long_name,)) == acl((1, long_name), (2, long_name))
    with pytest.raises(InvalidAcl):
        fixed_acl(acl(*entries), (long_name,))


def sized(entries: int, size: int = 0) -> bytes:
    """An encoded ACL of distinct entries. If it is under `size` bytes, its last id is padded."""
    first = [(31, Id("ip", f"10.0.{n // 256}.{n % 256}")) for n in range(entries - 1)]
    padding = size - len(acl(*first, (31, BOB)))
    return acl(*first, (31, Id("digest", BOB.id + "x" * padding)))


@pytest.mark.parametrize(
    ("largest", "too_large"),
    [((500,), (501,)), ((1, 16384), (1, 16385))],
    ids=["entries", "bytes"],
)
def test_an_acl_may_reach_its_limits_but_not_pass_them(largest, too_large):
    largest, too_large = sized(*largest), sized(*too_large)
    assert permissions.end_of_acl(b"xx" + largest, 2) == 2 + len(largest)
    assert fixed_acl(largest, ()) == largest
    with pytest.raises(InvalidAcl):
        permissions.end_of_acl(too_large, 0)
    with pytest.raises(InvalidAcl):
        fixed_acl(too_large, ())


def test_a_connection_may_reach_the_limits_of_identities_but_not_pass_them():
    many = tuple(Id("digest", f"{n}:x") for n in range(100))
    long = Id("digest", "x" * (8192 - 18))  # 18 bytes hold the count, two lengths and the scheme
    assert permissions.gathered(many, many[0]) == many
    assert permissions.gathered((), long) == (long,)
    for too_much in ((*many, BOB), (Id("digest", long.id + "x"),)):
        with pytest.raises(AuthFailed):
            permissions.gathered((), *too_much)


@pytest.mark.parametrize(
    ("network", "inside", "outside"),
    [
        ("10.0.0.2/32", "10.0.0.2", "10.0.0.3"),
        ("10.0.0.2/31", "10.0.0.3", "10.0.0.4"),
        ("10.0.0.2/0", "200.0.0.1", "::1"),
        ("fd00::2/128", "fd00::2", "fd00::3"),
        ("10.0.0.2", "::ffff:10.0.0.2", "10.0.0.3"),
    ],
)
def test_a_network_ends_at_its_last_bit(network, inside, outside):
    stored = fixed_acl(acl((1, Id("ip", network))), ())
    assert permissions.permits(stored, (Id("ip", inside),), 1)
    assert not permissions.permits(stored, (Id("ip", outside),), 1)
