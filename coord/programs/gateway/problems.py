"""Responses, and errors as problem details (RFC 9457)."""

import json
from base64 import b64encode
from collections.abc import Mapping
from http import HTTPStatus
from typing import Final

import trio
from starlette.responses import Response

from coord import client
from coord.base.wire.errors import MarshallingError

JSON: Final = "application/json"
PROBLEM: Final = "application/problem+json"
BYTES: Final = "application/octet-stream"
STATUS_OF: Final = {
    "bad-request": 400,
    "login": 401,
    "forbidden": 403,
    "not-found": 404,
    "method": 405,
    "held": 409,
    "conflict": 409,
    "lost": 410,
    "changed": 412,
    "too-large": 413,
    "busy": 429,
    "large-head": 431,
    "bug": 500,
    "old-servers": 501,
    "unavailable": 503,
    "outcome-unknown": 503,
    "no-room": 507,
}
"""Maps each error code in a response's body to its HTTP status."""
_HEADERS_OF: Final = {
    401: {"www-authenticate": 'Basic realm="coord", charset="UTF-8"'},
    429: {"retry-after": "1"},
    503: {"retry-after": "1"},
}
_SECURITY_HEADERS: Final = {
    "cache-control": "no-store",
    "x-content-type-options": "nosniff",
    "content-security-policy": "sandbox; default-src 'none'",
}
"""Headers on every response, which stop proxies from caching znode data and browsers from executing
it."""
_REFUSALS: Final[dict[type[Exception], tuple[str, str]]] = {
    client.NotEmpty: ("conflict", "the znode has children: delete those first"),
    client.NoChildrenForEphemerals: ("conflict", "an ancestor is ephemeral: use another path"),
    trio.WouldBlock: ("conflict", ""),
    client.QuotaExceeded: ("no-room", "a quota or a disk is full: delete znodes, or raise it"),
    client.Unimplemented: ("old-servers", "the servers lack this feature: upgrade all replicas"),
    client.InvalidAcl: ("login", "the gateway's default ACL needs a user: log in"),
    client.BadArguments: ("forbidden", "the servers do not allow this here: use another path"),
    MarshallingError: ("too-large", "this is too large for the servers: split it"),
    ValueError: ("bad-request", ""),
}
"""Client exceptions that mean a rejected request -> the error code and message for the HTTP caller.
An empty message stands for the exception's own text."""


def respond(
    status: int, body: object = None, headers: Mapping[str, str] = {}, kind: str = JSON
) -> Response:
    """Return a response without a body, with bytes, or with JSON."""
    headers = {**_SECURITY_HEADERS, **headers}
    if body is None:
        return Response(None, status, headers)
    if isinstance(body, bytes):
        return Response(body, status, headers, BYTES)
    return Response(json.dumps(body, ensure_ascii=False) + "\n", status, headers, kind)


def shown(data: bytes) -> dict[str, str]:
    """Return znode data for JSON: under "data" if it is UTF-8, otherwise under "base64"."""
    try:
        return {"data": data.decode()}
    except UnicodeDecodeError:
        return {"base64": b64encode(data).decode()}


class Problem(Exception):  # noqa: N818  (RFC 9457 calls an HTTP error a "problem")
    """An exception that carries an HTTP error response. `detail` tells the caller what to do."""

    def __init__(
        self, code: str, detail: str, headers: Mapping[str, str] = {}, **members: object
    ) -> None:
        super().__init__(detail)
        status = STATUS_OF[code]
        content = {"title": HTTPStatus(status).phrase, "status": status, "code": code}
        headers = {**_HEADERS_OF.get(status, {}), **headers}
        self.response = respond(status, {**content, "detail": detail, **members}, headers, PROBLEM)


def code_of(response: Response) -> str:
    """Return the error code in a response's body; "" if the response is not an error."""
    return json.loads(bytes(response.body))["code"] if response.media_type == PROBLEM else ""


def refusal(error: Exception, *, has_login: bool) -> Problem | None:
    """Map a client exception to an HTTP error; None if it is no rejection, such as a timeout."""
    if isinstance(error, client.NoAuth) and has_login:
        return Problem("forbidden", error.reason or f"an ACL forbids this user: check {error}")
    if isinstance(error, client.SessionClosedRequireSaslAuth) and has_login:
        return Problem(
            "forbidden", 'the servers accept no password: have "digest" added to their require_auth'
        )
    if isinstance(error, client.NoAuth | client.SessionClosedRequireSaslAuth):
        return Problem("login", "log in with `Authorization: Basic`, as by curl -u USER:PASSWORD")
    for kind, (code, text) in _REFUSALS.items():
        if isinstance(error, kind):
            return Problem(code, getattr(error, "reason", "") or text or str(error))
    return None
