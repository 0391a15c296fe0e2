"""The table of operations. It drives the routes, the parsing and the OpenAPI description."""

from collections.abc import Awaitable, Callable
from http import HTTPStatus
from typing import Any, Final, NamedTuple

from starlette.responses import Response

from coord import __version__
from coord.programs.gateway import contenders, data, locks
from coord.programs.gateway.limits import PATH_LENGTH_MAX
from coord.programs.gateway.logins import Login
from coord.programs.gateway.parameters import QUERY, Call
from coord.programs.gateway.patterns import ETAG, PATH, text_like
from coord.programs.gateway.problems import BYTES, JSON, PROBLEM, STATUS_OF, respond
from coord.programs.gateway.topics import Topics

Schema = dict[str, Any]


class Operation(NamedTuple):
    """One method at one route."""

    name: str
    answer: Callable[[Call, Login, Topics], Awaitable[Response]]
    statuses: tuple[int, ...]
    """The HTTP statuses that this operation can return, in addition to `COMMON_STATUSES`."""
    query: tuple[str, ...] = ()
    required: tuple[str, ...] = ()
    is_conditional: bool = True


async def _health(_call: Call, login: Login, _topics: Topics) -> Response:
    """Tell whether the gateway reaches a quorum."""
    await login.run(login.probe)
    return respond(200, {"status": "ok"})


LOCKS: Final = "/v1/locks/{path}"
HEALTH: Final = "/v1/health"
COMMON_STATUSES: Final = (400, 401, 403, 404, 413, 429, 431, 501, 503)
_GUARD: Final = ("lock", "holder", "token")
_TAKE: Final = ("holder", "ttl", "wait", "token")
ROUTES: Final = {
    "/v1/data/{path}": {
        "GET": Operation("getData", data.get, (200, 304, 412), ("children", "tree", "wait")),
        "PUT": Operation("putData", data.put, (201, 204, 409, 410, 412, 507), _GUARD),
        "DELETE": Operation("deleteData", data.delete, (204, 409, 410, 412), _GUARD),
    },
    LOCKS: {
        "GET": Operation("getLock", contenders.get, (200, 304, 412), ("wait",)),
        "PUT": Operation(
            "putLock", locks.put, (200, 409, 410, 507), _TAKE, ("holder",), is_conditional=False
        ),
        "DELETE": Operation(
            "deleteLock",
            locks.delete,
            (204, 409, 410),
            _GUARD[1:],
            ("holder",),
            is_conditional=False,
        ),
    },
    HEALTH: {"GET": Operation("getHealth", _health, (200,), is_conditional=False)},
}


def _object(required: str, **properties: Schema) -> Schema:
    return {"type": "object", "required": required.split(), "properties": properties}


def _list(items: Schema) -> Schema:
    return {"type": "array", "items": items}


def _named(name: str) -> Schema:
    return {"$ref": f"#/components/schemas/{name}"}


_TEXT: Final = {"type": "string"}
_NUMBER: Final = {"type": "integer", "format": "int64"}
_BINARY: Final = {"type": "string", "format": "binary"}
_DATA: Final = {"data": _TEXT, "base64": {**_TEXT, "description": "Only if not UTF-8."}}
_HOLDER: Final = {"oneOf": [_named("Contender"), {"type": "null"}]}
_VALID: Final = "How long the caller may count on the hold, from when it sent the request."
_SCHEMAS: Final = {
    "Children": _object("children", children=_list(_TEXT)),
    "Tree": _object(
        "release znodes unreadable",
        release=_TEXT,
        znodes={"type": "object", "additionalProperties": _object("etag", etag=_TEXT, **_DATA)},
        unreadable=_list(_TEXT),
    ),
    "Contender": _object("token", token=_NUMBER, left_ms=_NUMBER, **_DATA),
    "Lock": _object(
        "holder waiters",
        holder=_HOLDER,
        other_holders=_list(_named("Contender")),
        waiters=_list(_named("Contender")),
    ),
    "Hold": _object("token valid_ms", token=_NUMBER, valid_ms={**_NUMBER, "description": _VALID}),
    "Problem": _object(
        "title status code detail",
        title=_TEXT,
        status=_NUMBER,
        code={**_TEXT, "enum": [*STATUS_OF]},
        detail=_TEXT,
        holder=_HOLDER,
        token=_NUMBER,
    ),
}
_RESULTS: Final[dict[str, dict[str, Schema]]] = {
    "getData": {BYTES: _BINARY, JSON: {"oneOf": [_named("Children"), _named("Tree")]}},
    "getLock": {JSON: _named("Lock")},
    "putLock": {JSON: _named("Hold")},
    "getHealth": {JSON: _object("status", status=_TEXT)},
}
_PATH: Final = text_like(PATH, maxLength=PATH_LENGTH_MAX - 1, examples=["app/rate"])
_SAME: Final = {"path": "$request.path.path"}
_LINKS: Final = {
    "putData": {"getData": _SAME, "deleteData": {**_SAME, "If-Match": "$response.header.ETag"}},
    "deleteData": {"getData": _SAME},
    "putLock": {
        "deleteLock": {**_SAME, "holder": "$request.query.holder", "token": "$response.body#/token"}
    },
}


def description() -> Schema:
    """Return the OpenAPI description."""
    login = {"type": "http", "scheme": "basic"}
    return {
        "openapi": "3.1.0",
        "info": {"title": "coord", "version": __version__},
        "security": [{}, {"login": []}],
        "paths": {
            route: {method.lower(): _described(route, method) for method in operations}
            for route, operations in ROUTES.items()
        },
        "components": {"schemas": _SCHEMAS, "securitySchemes": {"login": login}},
    }


def _query(operation: Operation) -> list[Schema]:
    schemas = {n: {**QUERY[n].schema, "description": QUERY[n].description} for n in operation.query}
    required = operation.required

    def group(names: tuple[str, ...], **rule: object) -> None:
        """Combine query parameters into one object schema.

        OpenAPI has no other way to say that parameters depend on each other.
        """
        members = {name: schemas.pop(name) for name in names}
        schemas["hold"] = {**_object("", **members), **rule, "additionalProperties": False}

    if "lock" in schemas:
        group(_GUARD, required=_GUARD)
    if "ttl" in schemas:
        group(("ttl", "token"), minProperties=1)
        required += ("hold",)
    flat = {"in": "query", "style": "form", "explode": True}
    return [{"name": n, **flat, "required": n in required, "schema": schemas[n]} for n in schemas]


def _described(route: str, method: str) -> Schema:
    operation = ROUTES[route][method]
    parameters = _query(operation)
    if "{path}" in route:
        parameters.append({"name": "path", "in": "path", "required": True, "schema": _PATH})
    if operation.is_conditional:
        names = ("If-Match", "If-None-Match")
        parameters += [{"name": name, "in": "header", "schema": _TEXT} for name in names]
    statuses = sorted(operation.statuses + COMMON_STATUSES)
    return {
        "operationId": operation.name,
        "summary": operation.answer.__doc__ or "",
        "parameters": parameters,
        **({"requestBody": {"content": {BYTES: {"schema": _BINARY}}}} if method == "PUT" else {}),
        "responses": {str(each): _response(operation, method, each) for each in statuses},
    }


def _response(operation: Operation, method: str, status: int) -> Schema:
    codes = " or ".join(code for code, its in STATUS_OF.items() if its == status)
    content: Schema = {"description": codes or HTTPStatus(status).phrase}
    if codes or status == 200:
        bodies = {PROBLEM: _named("Problem")} if codes else _RESULTS[operation.name]
        content["content"] = {kind: {"schema": schema} for kind, schema in bodies.items()}
    if operation.is_conditional and (status in (404, 412) or (not codes and method != "DELETE")):
        content["headers"] = {"ETag": {"required": status != 404, "schema": text_like(ETAG)}}
    if status < 300 and (links := _LINKS.get(operation.name)):
        content["links"] = {to: {"operationId": to, "parameters": links[to]} for to in links}
    return content
