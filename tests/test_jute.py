"""Tests the codec of Jute records, ZooKeeper's wire format, also with malformed bytes."""

import struct
from typing import Annotated, Any

import attrs
import pytest

from coord.base import jute

pytestmark = pytest.mark.short


@attrs.frozen
class AllNumbers:
    yes: jute.Bool
    small: jute.Int
    large: jute.Long
    hash: jute.Unsigned


@attrs.frozen
class Sized:
    text: jute.Text
    name: jute.Name
    buffer: jute.Buffer
    raw: jute.Bytes


@attrs.frozen
class Nested:
    before: jute.Int
    numbers: AllNumbers
    after: jute.Int
    sized: Sized


@attrs.frozen
class Lists:
    numbers: jute.Vector[jute.Int]
    names: jute.Items[jute.Name]
    texts: jute.Vector[jute.Text]
    records: jute.Items[Nested]
    lists: jute.Vector[jute.Vector[jute.Long]]


@attrs.frozen
class Greeting:
    version: jute.Int
    extra: jute.TrailingBool = None


@attrs.frozen
class Nothing:
    pass


@attrs.frozen
class Backwards:
    """A record with its own codec: a number in two bytes, the low one first."""

    number: int

    def to_jute(self) -> bytes:
        return struct.pack("<H", self.number)

    @classmethod
    def from_jute(cls, data: bytes, offset: int) -> tuple[Backwards, int]:
        return cls(struct.unpack_from("<H", data, offset)[0]), offset + 2


@attrs.frozen
class Nesting:
    first: Backwards
    middle: jute.Int
    others: jute.Items[Backwards]


NUMBERS = AllNumbers(True, -2, 3, 2**64 - 1)
NUMBERS_BYTES = "01 fffffffe 0000000000000003 ffffffffffffffff"
SIZED = Sized("é", "", b"", b"xyz")
SIZED_BYTES = "00000002 c3a9 00000000 00000000 00000003 78797a"
NESTED = Nested(7, NUMBERS, 8, SIZED)
NESTED_BYTES = f"00000007 {NUMBERS_BYTES} 00000008 {SIZED_BYTES}"

TABLE: list[tuple[Any, str]] = [
    (NUMBERS, NUMBERS_BYTES),
    (AllNumbers(False, 2**31 - 1, -(2**63), 0), "00 7fffffff 8000000000000000 0000000000000000"),
    (SIZED, SIZED_BYTES),
    (Sized(None, "n", None, b""), "ffffffff 00000001 6e ffffffff 00000000"),
    (Sized("", "\U0001f600", b"\xff", b"\0"), "00000000 00000004 f09f9880 00000001 ff 00000001 00"),
    (NESTED, NESTED_BYTES),
    (Lists(None, (), None, (), None), "ffffffff 00000000 ffffffff 00000000 ffffffff"),
    (
        Lists((), ("a",), (None, ""), (NESTED,), (None, (), (5,))),
        f"00000000  00000001 00000001 61  00000002 ffffffff 00000000  00000001 {NESTED_BYTES}"
        "  00000003 ffffffff 00000000 00000001 0000000000000005",
    ),
    (Lists((1, -1), (), (), (), ()), "00000002 00000001 ffffffff" + " 00000000" * 4),
    (Greeting(1), "00000001"),
    (Greeting(1, False), "00000001 00"),
    (Greeting(1, True), "00000001 01"),
    (Nothing(), ""),
    (Backwards(258), "0201"),
    (Nesting(Backwards(1), 2, (Backwards(3),)), "0100 00000002 00000001 0300"),
]


@pytest.mark.parametrize(("record", "data"), TABLE, ids=lambda x: type(x).__name__)
def test_a_record_has_exactly_these_bytes_and_is_read_wherever_they_stand(record, data):
    """Bytes that lack a required field fail to decode. Surplus bytes fail only in `decode_all`."""
    encoded = bytes.fromhex(data)
    assert jute.encode(record) == encoded
    assert jute.decode_all(type(record), encoded) == record
    after = b"" if isinstance(record, Greeting) else b"\xff\xff"
    assert jute.decode(type(record), b"\0" * 3 + encoded + after, 3) == (record, 3 + len(encoded))
    last_is_optional = isinstance(record, Greeting) and record.extra is not None
    for length in range(len(encoded) - last_is_optional):
        with pytest.raises(jute.DecodeError):
            jute.decode(type(record), encoded[:length])
    longer = encoded + (b"\0\0" if isinstance(record, Greeting) else b"\0")
    jute.decode(type(record), longer)
    with pytest.raises(jute.DecodeError, match="left over"):
        jute.decode_all(type(record), longer)


def test_every_byte_but_zero_is_true():
    assert jute.decode_all(Greeting, bytes.fromhex("00000001 02")).extra is True
    assert jute.decode_all(AllNumbers, b"\xff" + bytes(20)).yes is True


@pytest.mark.parametrize(
    ("cls", "data", "fault"),
    [
        (Sized, "fffffffe 00000000 00000000", "text has the invalid length -2"),
        (Sized, "80000000 00000000 00000000", f"invalid length {-(2**31)}"),
        (Sized, "ffffffff ffffffff", "name has the invalid length -1"),  # this one cannot be null
        (Lists, "ffffffff ffffffff", "names has the invalid length -1"),
        (Sized, "00000005 61616161", "text needs 5 bytes, but only 4 are left"),
        (Lists, "7fffffff 00000001 00000002", "cannot occur 2147483647 times in the 8 bytes"),
    ],
)
def test_lengths_and_counts_are_checked_before_anything_is_allocated(cls, data, fault):
    with pytest.raises(jute.DecodeError, match=fault):
        jute.decode(cls, bytes.fromhex(data))


def test_bytes_that_are_no_utf_8_are_an_error_but_for_the_surrogate_pairs_that_java_writes():
    for garbage in (b"\xff", b"\xc3", b"\xed\xa0\x80", b"\xed\xb0\x80\xed\xa0\x80"):
        with pytest.raises(jute.DecodeError):
            jute.decode(Sized, struct.pack(">i", len(garbage)) + garbage + bytes(12))
    data = struct.pack(">i", 8) + b"a\xed\xa0\xbd\xed\xb8\x80z" + bytes(12)
    assert jute.decode_all(Sized, data) == Sized("a\U0001f600z", "", b"", b"")


@pytest.mark.parametrize(
    "record",
    [
        AllNumbers(True, 2**31, 0, 0),
        AllNumbers(True, 0, 0, -1),
        AllNumbers(True, None, 0, 0),  # type: ignore[arg-type]
        Sized("\ud800", "", b"", b""),
        Sized("", None, b"", b""),  # type: ignore[arg-type]
        Sized("", "", "text", b""),  # type: ignore[arg-type]
        Lists((), (None,), (), (), ()),  # type: ignore[arg-type]
        Nested(1, SIZED, 1, SIZED),  # type: ignore[arg-type]
    ],
    ids=repr,
)
def test_a_record_whose_fields_cannot_be_sent_is_an_encode_error(record):
    with pytest.raises(jute.EncodeError, match=type(record).__name__):
        jute.encode(record)


@attrs.frozen
class Bare:
    number: int


@attrs.frozen
class Unbounded:
    nothings: jute.Vector[Nothing]


@attrs.frozen
class Mistaken:
    number: Annotated[int, "no encoding"]


@pytest.mark.parametrize("cls", [Bare, Unbounded, Mistaken])
def test_a_class_that_cannot_be_a_record_is_a_type_error_at_its_first_use(cls):
    with pytest.raises(TypeError):
        jute.decode(cls, b"")


@attrs.frozen
class WithTrailingLong:
    first: jute.Int
    last: jute.TrailingLong = 0


@pytest.mark.parametrize(("last", "size"), [(0, 4), (-5, 12)])
def test_a_trailing_long_takes_bytes_only_if_it_is_not_zero(last, size):
    record = WithTrailingLong(1, last)
    assert jute.decode(WithTrailingLong, jute.encode(record)) == (record, size)
