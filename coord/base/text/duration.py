"""Durations as people write them: "10s", "250ms", "1h30m", "30d", or a bare number."""

import math
import re
from typing import Final

from coord.base.lazy import lazy_pattern

SECONDS_OF: Final = {"ms": 0.001, "s": 1.0, "m": 60.0, "min": 60.0, "h": 3600.0, "d": 86400.0}
_NUMBER: Final = r"(?:\d+(?:\.\d*)?|\.\d+)(?:e\d+)?"
_PART: Final = lazy_pattern(rf"({_NUMBER})\s*(ms|s|min|m|h|d)\s*")


def seconds_of(text: str, unit: str = "s") -> float:
    """Return the seconds, or raise ValueError. `unit` applies to a bare number."""
    written = text.strip()
    if re.fullmatch(_NUMBER, written):
        written += unit
    parts = _PART.findall(written)
    if not parts or _PART.sub("", written):
        raise ValueError(f'{text[:40]!r} is not a duration: write "10s", "250ms", "2h" or "30d"')
    return sum(float(number) * SECONDS_OF[of] for number, of in parts)


def duration_text(seconds: float) -> str:
    """Write a duration as "1h30m5s", rounded up to a second."""
    left = math.ceil(seconds)
    text = ""
    for unit in "dhms":
        count, left = divmod(left, int(SECONDS_OF[unit]))
        text += f"{count}{unit}" if count else ""
    return text or "0s"
