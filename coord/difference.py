"""The difference between two versions of a znode's data, as lines for people.

The first character of a line is its kind: `-` removed, `+` added, a blank for context, `@` for a
position or a remark. No line contains a control character other than a tab. HTML needs its own
escaping.
"""

import json
import re
from collections.abc import Iterator
from difflib import SequenceMatcher
from hashlib import sha256
from itertools import takewhile
from operator import eq
from typing import Any, Final

CONTEXT_LINES: Final = 2
MATCHED_LINES_MAX: Final = 2000
"""Matching lines takes quadratic time. A longer stretch is shown as removed and added whole."""
_ABSENT: Final = object()
_is_binary: Final = re.compile("[\0\udc80-\udcff]").search


class JsonNumber(str):
    """A number as it was written: 1.0 is not 1, and long numbers keep their digits."""

    __slots__ = ()


def difference(before: bytes | None, after: bytes | None) -> list[str]:
    """Return what changed: by key for JSON, by line for text, size and hash for other data.

    None stands for a znode that does not exist.
    """
    old, new = ((data or b"").decode(errors="surrogateescape") for data in (before, after))
    if old == new:
        return []
    if _is_binary(old) or _is_binary(new):
        sides = (("-", before), ("+", after))
        return [f"{sign} {_summary(data)}" for sign, data in sides if data is not None]
    try:
        lines = list(_json_difference("", _document(old), _document(new)))
    except (ValueError, RecursionError):
        lines = []
    return [visible(line) for line in lines or _text_difference(old, new)]


def visible(text: str) -> str:
    r"""Return text with what a terminal would obey or hide written out, as `\x1b`; tabs stay."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() or c == "\t" else ascii(c)[1:-1] for c in text)


def _summary(data: bytes) -> str:
    return f"({len(data):,} bytes, SHA-256 {sha256(data).hexdigest()[:12]})"


def _document(text: str) -> Any:
    """Parse a JSON object or list; raises ValueError for other text, and where keys repeat."""

    def unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        if len(found := dict(pairs)) < len(pairs):
            raise ValueError("a key comes twice")
        return found

    if not text.lstrip().startswith(("{", "[")):
        raise ValueError("no object or list")
    return json.loads(text, object_pairs_hook=unique, parse_int=JsonNumber, parse_float=JsonNumber)


def _json_difference(place: str, old: Any, new: Any) -> Iterator[str]:
    if isinstance(old, dict) and isinstance(new, dict):
        for key in old | new:
            name = key if re.fullmatch(r"[\w-]+", key) else _written(key)
            inner = f"{place}.{name}" if place else name
            yield from _json_difference(inner, old.get(key, _ABSENT), new.get(key, _ABSENT))
    elif isinstance(old, list) and isinstance(new, list):
        yield from _list_difference(place, old, new)
    elif type(old) is not type(new) or old != new:
        for sign, value in (("-", old), ("+", new)):
            if value is not _ABSENT:
                yield f"{sign} {place}: {_written(value)}" if place else f"{sign} {_written(value)}"


def _list_difference(place: str, old: list[Any], new: list[Any]) -> Iterator[str]:
    """One inserted item does not count as a change of all items behind it."""
    for gone, come in _edits([*map(_written, old)], [*map(_written, new)]):
        if len(gone) == len(come):
            for i, j in zip(gone, come, strict=True):
                yield from _json_difference(f"{place}[{j}]", old[i], new[j])
        else:
            yield from (f"- {place}[{i}]: {_written(old[i])}" for i in gone)
            yield from (f"+ {place}[{j}]: {_written(new[j])}" for j in come)


def _written(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{_written(k)}: {_written(v)}" for k, v in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(_written, value)) + "]"
    return value if isinstance(value, JsonNumber) else json.dumps(value, ensure_ascii=False)


def _text_difference(old_text: str, new_text: str) -> Iterator[str]:
    old, new = (re.findall(r"[^\n]*\n|[^\n]+", text) for text in (old_text, new_text))
    marks_end = bool(old and new) and old_text.endswith("\n") != new_text.endswith("\n")

    def shown(sign: str, lines: list[str]) -> Iterator[str]:
        for line in lines:
            yield f"{sign} " + line.removesuffix("\n")
            if marks_end and not line.endswith("\n"):
                yield "@ no line end"

    edits, done = _edits(old, new), 0
    for number, (gone, come) in enumerate(edits):
        first = max(done, gone.start - CONTEXT_LINES)
        if first > done:
            yield f"@ line {come.start - (gone.start - first) + 1}"
        following = edits[number + 1][0].start if number + 1 < len(edits) else len(old)
        done = min(following, gone.stop + CONTEXT_LINES)
        yield from shown(" ", old[first : gone.start])
        yield from shown("-", old[gone.start : gone.stop])
        yield from shown("+", new[come.start : come.stop])
        yield from shown(" ", old[gone.stop : done])


def _edits(old: list[str], new: list[str]) -> list[tuple[range, range]]:
    """Return which items of `old` were replaced by which items of `new`."""
    head = sum(takewhile(bool, map(eq, old, new)))
    tail = sum(takewhile(bool, map(eq, reversed(old[head:]), reversed(new[head:]))))
    gone, come = range(head, len(old) - tail), range(head, len(new) - tail)
    if max(len(gone), len(come)) > MATCHED_LINES_MAX:
        return [(gone, come)]
    matcher = SequenceMatcher(None, old[head : gone.stop], new[head : come.stop])
    return [
        (range(head + i, head + i_end), range(head + j, head + j_end))
        for tag, i, i_end, j, j_end in matcher.get_opcodes()
        if tag != "equal"
    ]
