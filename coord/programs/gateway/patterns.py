"""Regular expressions for valid paths, ETags and durations in the OpenAPI description.

OpenAPI has no other way to give the range of a duration such as "30s".
"""

from typing import Final

_CHARACTER: Final = r" -\-0-~\u00a0-\ud7ff\uf900-\uffef"
"""The characters that are allowed in a znode's name, except the dot."""
_NAME: Final = rf"(\.{{0,2}}[{_CHARACTER}]|\.{{3}})[.{_CHARACTER}]*"
PATH: Final = f"{_NAME}(/{_NAME})*"
"""Matches a znode path without its leading slash."""
ETAG: Final = '(W/)?"([0-9a-f-]+|missing)"'


def _below(limit: int, least_digits: int = 1) -> str:
    """Match the whole numbers from 1 to `limit` - 1."""
    digits = str(limit)
    forms = [f"[1-9][0-9]{{{least_digits - 1},{len(digits) - 2}}}"] if limit > 9 else []
    for at, digit in enumerate(map(int, digits)):
        if digit > (least := 0 if at else 1):
            forms.append(f"{digits[:at]}[{least}-{digit - 1}][0-9]{{{len(digits) - at - 1}}}")
    return f"({'|'.join(forms)})"


def _up_to(most: int, unit: str, rest: str = "", *, digits: int = 1) -> str:
    """Return a regex for durations from 1 to `most` units, such as "2h", "2.5h" or "2h30m".

    `rest` is the regex for the smaller units that may follow.
    """
    between = rf"{_below(most, digits)}(\.[0-9]+{unit}|{unit}{rest})"
    zeros = "(0m)?(0s)?" if rest else ""  # Go writes "1h0m0s"
    return rf"{between}|{most}(\.0+)?{unit}{zeros}"


_SECONDS: Final = r"([1-5]?[0-9](\.[0-9]+)?s)?"
_MINUTES: Final = f"([1-5]?[0-9]m(in)?)?{_SECONDS}"
WAIT: Final = "|".join(
    [
        r"0(\.[0-9]+)?(ms|s|m|min)?|0[hd]",
        _up_to(600_000, "ms"),
        _up_to(600, "s?"),
        _up_to(10, "m(in)?", _SECONDS),
    ]
)
TTL: Final = "|".join(
    [
        r"0\.[1-9][0-9]*(m|min|h|d)",
        _up_to(604_800_000, "ms", digits=4),
        _up_to(604_800, "s?"),
        _up_to(10_080, "m(in)?", _SECONDS),
        _up_to(168, "h", _MINUTES),
        _up_to(7, "d", f"((1?[0-9]|2[0-3])h)?{_MINUTES}"),
    ]
)


def text_like(pattern: str, **more: object) -> dict[str, object]:
    """Return the JSON schema of a string that fully matches the pattern."""
    return {"type": "string", "pattern": f"^({pattern})$", **more}
