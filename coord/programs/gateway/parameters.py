"""Parses a request's path, query and headers. Errors never quote a holder ID or a password."""

import re
from base64 import b64decode
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import lru_cache, partial
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl, unquote_to_bytes

from coord.base.frozen import define
from coord.base.text.duration import seconds_of
from coord.client._base.client_config import refuse_odd_path
from coord.client._base.errors import fault_of_path
from coord.programs.gateway.limits import FIELDS_MAX, PATH_LENGTH_MAX
from coord.programs.gateway.patterns import PATH, TTL, WAIT, text_like
from coord.programs.gateway.problems import Problem
from coord.programs.gateway.takes import Takes

MISSING: Final = '"missing"'
"""The ETag of a znode that does not exist."""
DURATION_LENGTH_MAX: Final = 40


@define
class Call:
    """A parsed request."""

    path: str
    body: bytes
    arrived: float
    if_match: list[str] | None
    if_none_match: list[str] | None
    children: bool = False
    tree: bool = False
    wait: float = 0.0
    ttl: float | None = None
    lock: str = ""
    holder: str = ""
    token: int = 0
    takes: Takes | None = None
    """The takes of the same holder ID and path; None unless this is a take, or its DELETE."""
    may_have_written: bool = False
    """Set before a write is sent. If the request fails later, the write may have committed."""

    def passes_if_match(self, tag: str) -> bool:
        """Whether the ETag satisfies If-Match, or that header is absent. Weak ETags never match."""
        if self.if_match is None:
            return True
        return _is_among(tag, [each for each in self.if_match if not each.startswith("W/")])

    def has_etag(self, tag: str) -> bool:
        """Whether If-None-Match lists the ETag. Ignores W/, which a compressing proxy may add."""
        known = [each.removeprefix("W/") for each in self.if_none_match or ()]
        return _is_among(tag.removeprefix("W/"), known)


def _is_among(tag: str, tags: list[str]) -> bool:
    return tag in tags or ("*" in tags and tag != MISSING)


def tags_in(lines: list[str]) -> list[str] | None:
    """Parse the ETags of a conditional header; return None if the header is absent.

    Unquoted ETags are accepted, because a shell may have stripped the quotes.
    """
    if not lines:
        return None
    found = re.findall(r'(W/)?("[^"]*"|[^\s,"]+)', ",".join(lines))
    if len(found) > FIELDS_MAX:
        raise Problem("large-head", f"a condition may have {FIELDS_MAX} ETags: send the latest")
    return [weak + (tag if tag[0] in '"*' else f'"{tag}"') for weak, tag in found]


def credential_in(lines: list[str]) -> bytes:
    """Return b"USER:PASSWORD" from the header Authorization; b"" without it."""
    if not lines:
        return b""
    with suppress(ValueError):
        scheme, encoded = " ".join(lines).split()
        credential = b64decode(encoded, validate=True)
        if scheme.lower() == "basic" and credential.find(b":") > 0:
            return credential
    raise Problem("login", "Authorization must be `Basic`, then USER:PASSWORD in base64")


@lru_cache
def path_in(raw: bytes) -> str:
    """Return the znode path that follows /v1/NAME in a URL, percent-decoded once.

    %2F counts as a separator, because a znode's name cannot contain a slash.
    """
    if re.search(rb"%(?![0-9a-fA-F]{2})", raw):
        raise ValueError('the path has a "%" that begins no escape: write "%25" for it')
    try:
        return _path("/" + "/".join(unquote_to_bytes(raw).decode().split("/")[3:]))
    except UnicodeDecodeError:
        raise ValueError('the path is not UTF-8: write "%C3%A4" for "ä"') from None


def _path(text: str) -> str:
    if not 0 < len(text) <= PATH_LENGTH_MAX:
        raise ValueError(f"a path must have 1 to {PATH_LENGTH_MAX} characters")
    refuse_odd_path(path := "/" + text.removeprefix("/"))
    if fault := fault_of_path(path):
        raise ValueError(fault)
    return path


def _flag(text: str) -> bool:
    """Accept a boolean as HTTP libraries write it: Python's send "True", and PHP's "1"."""
    if text.lower() in ("", "true", "1"):
        return True
    if text.lower() in ("false", "0"):
        return False
    raise ValueError("write it without a value, or with true, false, 1 or 0")


@lru_cache
def _duration(pattern: str, bounds: str, text: str) -> float:
    if len(text) > DURATION_LENGTH_MAX or not re.fullmatch(pattern, text):
        raise ValueError(f"write a duration from {bounds}, such as 30s, 1500ms or 1m30s")
    return seconds_of(text)


def _holder(text: str) -> str:
    if not 0 < len(text) <= 200:
        raise ValueError("write a random id of 1 to 200 characters, such as a UUID")
    return text


def _token(text: str) -> int:
    if not re.fullmatch("[0-9]{1,19}", text) or not 0 < int(text) < 1 << 63:
        raise ValueError("write the number that you got with the lock")
    return int(text)


class Parameter(NamedTuple):
    """A query parameter. Its parsed value goes into the field of `Call` with the same name."""

    parse: Callable[[str], object]
    schema: dict[str, Any]
    description: str


QUERY: Final = {
    "children": Parameter(_flag, {"type": "boolean"}, "List the names of the children."),
    "tree": Parameter(
        _flag, {"type": "boolean"}, "Return the subtree of one moment. It overrides `children`."
    ),
    "wait": Parameter(
        partial(_duration, WAIT, "0s to 10m"),
        text_like(WAIT, maxLength=DURATION_LENGTH_MAX, examples=["100ms"]),
        "How long to wait for another ETag, or for the lock: up to 10m.",
    ),
    "ttl": Parameter(
        partial(_duration, TTL, "1s to 7d"),
        text_like(TTL, maxLength=DURATION_LENGTH_MAX, examples=["30s"]),
        "How long the hold lasts: 1s to 7d. Only a renewal may omit it.",
    ),
    "lock": Parameter(
        _path,
        text_like(f"/|/?{PATH}", maxLength=PATH_LENGTH_MAX),
        "Write only while `holder` holds the lock at this path with `token`.",
    ),
    "holder": Parameter(
        _holder,
        {"type": "string", "minLength": 1, "maxLength": 200},
        "A secret, random id that the caller makes for this one hold.",
    ),
    "token": Parameter(
        _token,
        {"type": "integer", "format": "int64", "minimum": 1, "maximum": (1 << 63) - 1},
        "The token of the hold.",
    ),
}


def query_in(raw: bytes, allowed: Collection[str], required: Collection[str]) -> dict[str, Any]:
    """Parse a query string; raise ValueError for invalid, repeated or missing parameters.

    Unknown names are errors too: ignoring a misspelt `token` would turn a lock renewal into an
    acquire.
    """
    found: dict[str, Any] = {}
    try:
        pairs = parse_qsl(raw.decode(), keep_blank_values=True, errors="strict")
    except UnicodeDecodeError:
        raise ValueError('the query is not UTF-8: write "%C3%A4" for "ä"') from None
    for name, text in pairs:
        if name not in allowed:
            raise ValueError(
                f"the parameter {name[:40]!r} is unknown here; this request takes"
                f' {", ".join(allowed) or "none"}. For a "?" in a path, write "%3F"'
            )
        if name in found:
            raise ValueError(f"the parameter {name} is repeated: give it once")
        try:
            found[name] = QUERY[name].parse(text)
        except ValueError as error:
            raise ValueError(f"the parameter {name} is invalid: {error}") from None
    for name in required:
        if name not in found:
            raise ValueError(f"add the parameter {name} to the URL. {QUERY[name].description}")
    return found
