"""The difference between two versions of a znode's data."""

import json

import pytest

from coord.base.text.difference import difference

pytestmark = pytest.mark.short

TEN = b"".join(b"%d\n" % number for number in range(1, 11))
BOM = b"\xef\xbb\xbf"
CASES = {
    "nothing": (b"a", b"a", []),
    "JSON by key": (
        b'{"pool": {"size": 10}, "old": null, "a.b": 1}',
        b'{"a.b": 1.0, "pool": {"size": 20}, "new": [true]}',
        [
            *("- pool.size: 10", "+ pool.size: 20", "- old: null"),
            *('- "a.b": 1', '+ "a.b": 1.0', "+ new: [true]"),
        ],
    ),
    "a list becomes a text": (b'{"a": [1]}', b'{"a": "1"}', ["- a: [1]", '+ a: "1"']),
    "a number is no text": (b'{"a": 1}', b'{"a": "1"}', ["- a: 1", '+ a: "1"']),
    "an inserted item": (b'["a", "b"]', b'["x", "a", "b"]', ['+ [0]: "x"']),
    "a changed item": (b'[0, {"a": 1}]', b'[0, {"a": 2}]', ["- [1].a: 1", "+ [1].a: 2"]),
    "the layout of JSON": (b'{"a":1}', b'{"a": 1}', ['- {"a":1}', '+ {"a": 1}']),
    "a key twice": (b'{"a":1}', b'{"a":1,"a":2}', ['- {"a":1}', '+ {"a":1,"a":2}']),
    "text by line": (
        TEN,
        TEN.replace(b"5", b"five"),
        ["@ line 3", "  3", "  4", "- 5", "+ five", "  6", "  7"],
    ),
    "near changes": (b"a\nb\nc\n", b"A\nb\nC\n", ["- a", "+ A", "  b", "- c", "+ C"]),
    "line ends": (b"a\n", b"a\r\n", ["- a", r"+ a\r"]),
    "the last line end": (b"a", b"a\n", ["- a", "@ no line end", "+ a"]),
    "a byte order mark": (b"{}", b"\xef\xbb\xbf{}", ["- {}", r"+ \ufeff{}"]),
    "escape codes": (None, "\x1b[2J\x9b\u202e=1+1<b>".encode(), [r"+ \x1b[2J\x9b\u202e=1+1<b>"]),
    "escape codes in JSON": (b"{}", rb'{"\u009b": "\ud800"}', [r'+ "\x9b": "\ud800"']),
    "JSON behind a byte order mark": (BOM + b'{"a": 1}', BOM + b'{"a": 2}', ["- a: 1", "+ a: 2"]),
    "a byte order mark beside a change": (b"[1]", BOM + b"[2]", ["- [1]", r"+ \ufeff[2]"]),
    "NaN is itself": (b'{"a": NaN}', b'{"a": NaN, "b": -Infinity}', ["+ b: -Infinity"]),
    "Latin-1": (b"M\xfcller\n1", b"M\xfcller\n2", [r"  M\xfcller", "- 1", "+ 2"]),
    "binary data with letters": (None, b"\x08\x96name", ["+ (6 bytes, SHA-256 96923b3f8e40)"]),
    "binary data": (b"\xff", None, ["- (1 bytes, SHA-256 a8100ae6aa19)"]),
}


@pytest.mark.parametrize(("before", "after", "lines"), CASES.values(), ids=CASES)
def test_a_difference_shows_the_changed_lines(before, after, lines):
    assert difference(before, after) == lines


def test_large_and_deep_data_get_an_answer():
    many = [number % 7 for number in range(100_000)]
    edited = [9, *many[1:-1], 9]
    assert len(difference(json.dumps(many).encode(), json.dumps(edited).encode())) == 4
    assert len(difference(b"[" * 100_000, b"[" * 100_001)) == 2


def test_changes_far_apart_in_a_long_text_are_shown_alone():
    old = [b"line %d\n" % number for number in range(20_000)]
    new = [b"first\n", *old[:9000], b"middle\n", *old[9001:-1]]
    changed = [each for each in difference(b"".join(old), b"".join(new)) if each[0] in "+-"]
    assert changed == ["+ first", "- line 9000", "+ middle", "- line 19999"]
