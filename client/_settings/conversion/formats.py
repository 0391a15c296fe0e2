"""JSON and TOML: between bytes and dicts, lists and the like."""

import math
import re
from collections import Counter
from collections.abc import Iterator
from typing import Any

from coord.base.lazy import json
from coord.base.text.textfile import decoded, toml_of

EMPTY_TOML = "# no values"
"""Stands for `{}`, which TOML cannot spell."""


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(pairs)
    if len(found) != len(pairs):
        counts = Counter(name for name, _ in pairs)
        twice = sorted(name for name, count in counts.items() if count > 1)
        raise ValueError(
            f"a JSON object has duplicate keys: {', '.join(twice)}. Write each key once"
        )
    return found


def _constant(name: str) -> None:
    raise ValueError(f"JSON does not allow {name}: write a finite number")


def _finite(text: str) -> float:
    if math.isinf(number := float(text)) and "inf" not in text:  # TOML has that word
        raise ValueError(
            f"the number {text[:40]} is too large for a float: write a smaller one, or put it in"
            " quotes for a Decimal field"
        )
    return number


def from_json(data: bytes) -> Any:
    """Parse JSON strictly; raise ValueError if it is invalid."""
    return json.loads(
        data, object_pairs_hook=_object, parse_constant=_constant, parse_float=_finite
    )


def to_json(raw: Any) -> bytes:
    """Return JSON; raise ValueError for a value that JSON lacks, such as NaN."""
    text = json.dumps(raw, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
    return text.encode()


def from_toml(data: bytes) -> Any:
    """Parse TOML; raise ValueError if it is invalid."""
    try:
        return toml_of(decoded(data), _finite)
    except ValueError as error:
        raise ValueError(str(error)) from None


def is_blank(data: bytes) -> bool:
    """Return whether a document has only white space."""
    try:
        return not decoded(data).strip()
    except ValueError:
        return False


def to_toml(raw: Any) -> bytes:
    """Return TOML. It has no null, so keys whose value is None are left out.

    An empty table becomes a comment, because running readers refuse an empty document.
    """
    if not isinstance(raw, dict):
        raise ValueError(  # noqa: TRY004
            f"TOML needs a table at the top level, not {raw!r:.40}: use a class or a dict, or the"
            " JSON codec"
        )
    return "".join(_table(raw, "")).lstrip("\n").encode() or f"{EMPTY_TOML}\n".encode()


def _table(table: dict[Any, Any], prefix: str) -> Iterator[str]:
    for key, value in table.items():
        if value is not None and not isinstance(value, dict):
            yield f"{_key(key)} = {_inline(value)}\n"
    for key, value in table.items():
        if isinstance(value, dict):
            yield f"\n[{prefix}{_key(key)}]\n"
            yield from _table(value, f"{prefix}{_key(key)}.")


def _key(key: object) -> str:
    text = key if isinstance(key, str) else json.dumps(key)
    return text if type(text) is str and re.fullmatch(r"[A-Za-z0-9_-]+", text) else _inline(text)


def _inline(value: object) -> str:
    if value is None:
        raise ValueError(
            "TOML cannot store None in a list: leave the item out, or use the JSON codec"
        )
    if isinstance(value, dict):
        pairs = (f"{_key(key)} = {_inline(one)}" for key, one in value.items() if one is not None)
        return "{" + ", ".join(pairs) + "}"
    if isinstance(value, list | tuple):
        return "[" + ", ".join(map(_inline, value)) + "]"
    if isinstance(value, float) and not math.isfinite(value):
        return repr(value)
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
