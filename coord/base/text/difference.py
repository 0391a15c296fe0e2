"""Shows the difference between two versions of a znode's data, as the lines of a diff.

The first character of a line is its kind: `-` removed, `+` added, a blank for context, `@` for a
position or a remark. No line contains a control character other than a tab. A caller that puts the
lines into HTML must still escape them.
"""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from hashlib import sha256
from itertools import takewhile
from operator import eq
from typing import Any, Final

from coord.base.lazy import difflib, json

CONTEXT_LINES: Final = 2
MATCHED_LINES_MAX: Final = 2000
"""Matching takes quadratic time. A longer run of lines is split at a line that both versions have
once. If there is no such line, the whole run is shown as replaced."""
SPLITS_MAX: Final = 12
_ABSENT: Final = object()
_BOM: Final = "\ufeff"
_undecoded: Final = re.compile("[\udc80-\udcff]").findall
_has_controls: Final = re.compile("[\1-\b\x0e-\x1f]").search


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
    start = old.startswith(_BOM) and new.startswith(_BOM)
    try:
        lines = list(_json_difference("", _document(old[start:]), _document(new[start:])))
    except ValueError, RecursionError:
        lines = []
    return [visible(line) for line in lines or _text_difference(old, new)]


def visible(text: str) -> str:
    r"""Write out control and invisible characters, as in `\x1b`. Tabs stay."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() or c == "\t" else _escaped(c) for c in text)


def _escaped(char: str) -> str:
    return f"\\x{ord(char) & 0xFF:02x}" if _undecoded(char) else ascii(char)[1:-1]


def _is_binary(text: str) -> bool:
    """Whether data are binary. Text may have some non-UTF-8 bytes, as Java's Latin-1 files do."""
    odd = len(_undecoded(text))
    return "\0" in text or odd > len(text) / 4 or bool(odd and _has_controls(text))


def _summary(data: bytes) -> str:
    return f"({len(data):,} bytes, SHA-256 {sha256(data).hexdigest()[:12]})"


def _document(text: str) -> Any:
    def unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        if len(found := dict(pairs)) < len(pairs):
            raise ValueError(
                "the JSON object has a duplicate key, so the diff compares it as plain text; that"
                " needs no action"
            )
        return found

    if not text.lstrip().startswith(("{", "[")):
        raise ValueError(
            "the data is not a JSON object or list, so the diff compares it as plain text; that"
            " needs no action"
        )
    numbers: Any = dict.fromkeys(("parse_int", "parse_float", "parse_constant"), JsonNumber)
    return json.loads(text, object_pairs_hook=unique, **numbers)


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
    """Align the lists first, so that an inserted item does not show all later ones as changed."""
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
    shows_end = bool(old and new) and old_text.endswith("\n") != new_text.endswith("\n")

    def shown(sign: str, lines: list[str]) -> Iterator[str]:
        for line in lines:
            yield f"{sign} " + line.removesuffix("\n")
            if shows_end and not line.endswith("\n"):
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
    splits = SPLITS_MAX if max(len(old), len(new)) > MATCHED_LINES_MAX else 0
    return [*_edits_from(old, new, 0, 0, splits)]


def _edits_from(
    old: list[str], new: list[str], i: int, j: int, splits: int
) -> Iterator[tuple[range, range]]:
    """Yield the edits between two runs of lines, which begin at `i` and `j` in the whole lists."""
    head = sum(takewhile(bool, map(eq, old, new, strict=False)))
    tail = sum(takewhile(bool, map(eq, reversed(old[head:]), reversed(new[head:]), strict=False)))
    old, new, i, j = old[head : len(old) - tail], new[head : len(new) - tail], i + head, j + head
    if splits and (anchor := _anchor(old, new)) is not None:
        a, b = old.index(anchor), new.index(anchor)
        yield from _edits_from(old[:a], new[:b], i, j, splits - 1)
        yield from _edits_from(old[a:], new[b:], i + a, j + b, splits - 1)
    elif max(len(old), len(new)) > MATCHED_LINES_MAX:
        yield range(i, i + len(old)), range(j, j + len(new))
    else:
        for tag, a, a_end, b, b_end in difflib.SequenceMatcher(None, old, new).get_opcodes():
            if tag != "equal":
                yield range(i + a, i + a_end), range(j + b, j + b_end)


def _anchor(old: list[str], new: list[str]) -> str | None:
    in_new = Counter(new)
    unique = [item for item, count in Counter(old).items() if count == in_new[item] == 1]
    return unique[len(unique) // 2] if unique else None


def first_few(names: Sequence[str], limit: int = 10) -> str:
    """List some names, and count the rest."""
    more = len(names) - limit
    return ", ".join(names[:limit]) + (f" and {more:,} more" if more > 0 else "")
