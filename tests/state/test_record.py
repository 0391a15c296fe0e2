"""A znode's bytes: the layout, and what each change does to it."""

import struct
import sys
from zlib import crc32

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from coord.base import jute
from coord.base.wire.records import StatRecord
from coord.core.state import record as znode
from coord.core.state.permissions import READ_ACL
from coord.core.state.record import OPEN_ACL, NodeKind, new_head, next_version, sealed
from tests.state.checksums import is_intact
from tests.state.trees import damaged

INT_MAX = 2**31 - 1
INT_MIN = -(2**31)
LONGS = st.integers(-(2**63), 2**63 - 1)
INTS = st.integers(INT_MIN, INT_MAX)


def buffer(data):
    return b"\xff" * 4 if data is None else len(data).to_bytes(4) + data


def record(path=b"/a", data=b"hello", acl=OPEN_ACL, kind=NodeKind.PERSISTENT, ttl_ms=0, **stat):
    values = {"czxid": 1, "mzxid": 2, "ctime": 3, "mtime": 4, "version": 5, "cversion": 6}
    values |= {"aversion": 7, "ephemeral_owner": 8, "data_length": len(data or b"")}
    values |= {"num_children": 9, "pzxid": 10}
    packed = jute.encode(StatRecord(**(values | stat)))
    return sealed(b"/a", new_head(kind, ttl_ms, acl) + buffer(data) + packed)


def test_a_record_has_the_documented_layout():
    whole = record(kind=NodeKind.TTL, ttl_ms=77)
    rest = struct.pack(">BqqI", 3, 77, 0, len(OPEN_ACL)) + OPEN_ACL + buffer(b"hello")
    rest += struct.pack(">qqqqiiiqiiq", 1, 2, 3, 4, 5, 6, 7, 8, 5, 9, 10)
    assert whole == crc32(b"/a" + rest).to_bytes(4) + rest


@pytest.mark.parametrize("cversion", [7, INT_MAX - 1, INT_MAX])
def test_many_creates_and_deletes_are_as_one_after_the_other(cversion):
    one_by_one = old = record(cversion=cversion)
    for zxid in (50, 51, 52):
        one_by_one = znode.with_children(one_by_one, b"/a", zxid, 1, 0)
    one_by_one = znode.with_children(one_by_one, b"/a", 53, 0, 1)
    assert znode.with_children(old, b"/a", 53, 3, 1) == one_by_one


def test_counting_goes_on_beyond_32_bits():
    parent = record(cversion=INT_MAX)
    assert znode.stat_of(znode.with_children(parent, b"/a", 50, 1, 0)).cversion == INT_MIN
    assert znode.stat_of(znode.with_children(parent, b"/a", 50, 0, 1)).cversion == INT_MIN
    old = record()
    at = znode.CREATES_AT
    many = sealed(b"/a", old[4:at] + (2**31 - 1).to_bytes(8) + old[at + 8 :])
    assert znode.creates_of(znode.with_children(many, b"/a", 1, 1, 0)) == 2**31


@pytest.mark.parametrize(
    ("version", "following"),
    [(0, 1), (-1, 0), (-2, 0), (-3, -2), (INT_MAX, INT_MIN), (INT_MIN, INT_MIN + 1)],
)
def test_versions_wrap_around_and_never_become_minus_one(version, following):
    assert next_version(version) == following
    new, _ = znode.with_data(record(version=version), b"/a", buffer(b""), 1, 1)
    assert znode.stat_of(new).version == following


@settings(deadline=None)
@given(st.binary(max_size=30), INTS, LONGS, st.sampled_from([OPEN_ACL, READ_ACL]))
def test_every_change_leaves_an_intact_record(data, version, zxid, acl):
    old = record(version=version)
    for new in (
        znode.with_data(old, b"/a", buffer(data), zxid, zxid)[0],
        znode.with_children(old, b"/a", zxid, 1, 0),
        znode.with_children(old, b"/a", zxid, 0, 1),
        znode.with_acl(old, b"/a", acl),
    ):
        assert is_intact(b"/a", new)
        assert not is_intact(b"/b", new)


def test_damage_is_noticed_wherever_it_is():
    assert not any(is_intact(b"/a", each) for each in damaged(record()))


@pytest.mark.parametrize("has_isal", [True, False])
@given(st.binary(max_size=300), st.binary(max_size=300))
def test_checksums_are_those_of_zlib_with_isal_and_without(has_isal, first, second):
    """A record's CRC-32 equals zlib's, whether or not the faster library isal is installed.

    Otherwise records written with isal would look damaged on a machine without it.
    """
    if has_isal:
        pytest.importorskip("isal")
    with pytest.MonkeyPatch.context() as patch:
        if not has_isal:
            patch.setitem(sys.modules, "isal", None)  # as if it were not installed
        checksum = znode._fastest_crc32()
    assert (checksum is crc32) != has_isal
    assert checksum(memoryview(second), checksum(first)) == crc32(first + second)


@pytest.mark.parametrize("size", [0, 4096, 100_000])
def test_a_record_of_any_size_is_intact_at_its_own_path_only(size):
    head = new_head(NodeKind.PERSISTENT, 0, OPEN_ACL)
    record = znode.new_record(b"/a", head, size.to_bytes(4) + bytes(size), 1, 1, 0)
    assert is_intact(b"/a", record)
    assert not is_intact(b"/b", record)


def test_is_open_acl_at_rejects_any_altered_or_truncated_acl():
    assert znode.is_open_acl_at(b"x" + OPEN_ACL, 1)
    for at in range(len(OPEN_ACL)):
        other = bytearray(OPEN_ACL)
        other[at] ^= 1
        assert not znode.is_open_acl_at(bytes(other), 0)
        assert not znode.is_open_acl_at(OPEN_ACL[:at], 0)
