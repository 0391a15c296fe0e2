"""The ASGI application: reads, validates, authenticates, executes and answers each request."""

import asyncio
import socket
from collections import Counter
from collections.abc import AsyncIterator, Collection
from contextlib import ExitStack, asynccontextmanager, suppress
from time import monotonic
from typing import Final
from weakref import WeakValueDictionary

from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from coord.base.host.clock import boottime
from coord.client import (
    AuthFailed,
    ClientClosed,
    NoAuth,
    SessionClosedRequireSaslAuth,
    ZooKeeperError,
)
from coord.programs.gateway.browsers import reject_browsers
from coord.programs.gateway.certificate import Certificate
from coord.programs.gateway.connections import Connection, Server
from coord.programs.gateway.limits import BODY_BYTES_MAX, SMALL_BYTES, FairQuota, Limits
from coord.programs.gateway.logins import Login, Logins
from coord.programs.gateway.logs import Exchange, log_access, log_bug
from coord.programs.gateway.metrics import CONTENT_TYPE, Metrics
from coord.programs.gateway.operations import HEALTH, LOCKS, ROUTES, Operation, description
from coord.programs.gateway.parameters import Call, credential_in, path_in, query_in, tags_in
from coord.programs.gateway.problems import Problem, code_of, refusal, respond
from coord.programs.gateway.takes import Takes, interrupt
from coord.programs.gateway.topics import Topics

DESCRIPTION: Final = "/v1/openapi.json"
METRICS: Final = "/metrics"
PAGES: Final = {DESCRIPTION: "getDescription", METRICS: "getMetrics"}
"""URL path -> metrics label, for the pages that need neither a login nor the coord servers."""
CHUNK_BYTES: Final = 32 << 10
"""Responses are written in chunks of this size, because asyncio copies all unsent bytes."""
SHUTDOWN_GRACE_S: Final = 1.0
"""How long each stage of a shutdown waits for running requests to finish."""


class Gateway:
    """The ASGI application."""

    def __init__(
        self,
        logins: Logins,
        limits: Limits,
        hosts: Collection[str] = (),
        *,
        access_log: bool = False,
    ) -> None:
        """`hosts` lists the public names that are allowed in the Host header; see `browsers`."""
        self._logins = logins
        self._limits = limits
        self._hosts = hosts
        self._requests = FairQuota(limits.connections * 3 // 4, "open requests of this login")
        self._memory = FairQuota(limits.memory_bytes, "large values are on their way")
        self._topics = Topics(limits)
        self._takes: WeakValueDictionary[tuple[str, str], Takes] = WeakValueDictionary()
        """By the lock's path and the holder ID."""
        self._is_login_required = False
        """Whether the servers have refused an anonymous health check because of `require_auth`."""
        self._readers: Counter[Response] = Counter()
        """How many requests are sending each large response. A shared response is charged to the
        memory limit only once."""
        self._description = respond(200, description())
        self._is_stopping = False
        self._metrics = Metrics()
        self._has_access_log = access_log

    @asynccontextmanager
    async def serving(
        self, listener: socket.socket, tls: Certificate | None = None
    ) -> AsyncIterator[Server]:
        """Serve HTTP during the `async with` block. On exit, long-polling requests get a 503."""
        server = Server(self, self._limits, tls, self._record_bad_head)
        tasks = [
            asyncio.create_task(each)
            for each in (server.enforce_timeouts(), server.accept(listener))
        ]
        if tls is not None:
            tasks.append(asyncio.create_task(tls.watch()))
        try:
            yield server
        finally:
            self._is_stopping = True
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            listener.close()
            for each in server.connections:
                if each.on_disconnect is not None:
                    each.on_disconnect()
            await server.finish(SHUTDOWN_GRACE_S)
            await self._topics.close()
            await self._logins.close()
            await server.finish(SHUTDOWN_GRACE_S)
            for each in [*server.connections]:
                each.abort()
            await asyncio.sleep(0)
            await server.finish(SHUTDOWN_GRACE_S)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""
        caller: Connection = scope["state"]["connection"]
        caller.server.running += 1
        try:
            await self._serve(Request(scope, receive), caller, send)
        except Problem as problem:
            caller.refuse(problem)
            problem.__traceback__ = None  # the traceback would keep the request body in memory
            # The error was sent directly on the socket. Returning before the disconnect would make
            # uvicorn complain about a missing response.
            while (await receive())["type"] != "http.disconnect":
                pass
        finally:
            caller.server.running -= 1

    async def _serve(self, request: Request, caller: Connection, send: Send) -> None:
        """Handle one request and send its response, which may be an error.

        If the request is rejected while its body is still arriving, raise the Problem instead.
        """
        exchange = Exchange(caller.address, boottime(), request.method)
        route = _route_of(request, exchange)
        with ExitStack() as held:
            try:
                request.state.takes = self._takes_of(request, route)
                body = await self._body(request, caller, held)
                caller.cancel_timeout()
                response = await self._answer(request, route, body, exchange, held)
            except ClientDisconnect:
                self._record(exchange, None)
                return
            except Problem as problem:
                response = problem.response
                if response.status_code == 401 and "authorization" in request.headers:
                    self._metrics.failed_logins += 1
                    self._logins.wrong_passwords.note(caller.address)
                if not caller.heads.is_response_pending:
                    self._record(exchange, response)
                    raise
            except Exception as error:  # noqa: BLE001  (a bug must fail only this request)
                log_bug(f"the operation {exchange.operation}", error)
                response = Problem("bug", "the gateway has failed: report its log").response
            # A long poll whose caller disconnects ends with a 503 internally. Record it as a
            # disconnect, so that the metrics do not suggest an outage.
            has_left = caller.is_lost and exchange.may_wait and response.status_code == 503
            self._record(exchange, None if has_left else response)
            caller.start_timeout()
            if response.body and request.method != "HEAD":
                caller.expect_body()
            await _send(response, caller, send)
            caller.note_answered()

    def _takes_of(self, request: Request, route: str) -> Takes | None:
        """Return the takes that a request joins or ends. A take counts before its body is read."""
        if route == LOCKS and request.method in ("PUT", "DELETE"):
            with suppress(Problem):  # raised again once the body is read
                _operation, call = _parsed(request, route, b"", 0.0)
                if not call.token:
                    return self._takes.setdefault((call.path, call.holder), Takes())
        return None

    def _record(self, exchange: Exchange, response: Response | None) -> None:
        """Count and log a finished request. `response` is None if the caller disconnected."""
        if response is not None:
            exchange.code = code_of(response)
            exchange.status = response.status_code
            exchange.body_bytes = 0 if exchange.method == "HEAD" else len(response.body)
        seconds = boottime() - exchange.arrived
        self._metrics.count(exchange, seconds)
        if self._has_access_log:
            log_access(exchange, seconds)

    def _record_bad_head(self, caller: Connection, problem: Problem) -> None:
        self._record(Exchange(caller.address, boottime()), problem.response)

    def _metrics_page(self, server: Server) -> Response:
        gauges = {
            "coord_http_open_requests": server.running - 1,  # excludes this /metrics request
            "coord_http_connections": len(server.connections),
            "coord_http_connections_max": self._limits.connections,
            "coord_http_logins": self._logins.count,
            "coord_http_logins_max": self._limits.logins,
            **({} if server.tls is None else server.tls.gauges()),
        }
        return respond(200, self._metrics.page(gauges).encode(), {"content-type": CONTENT_TYPE})

    async def _body(self, request: Request, caller: Connection, held: ExitStack) -> bytes:
        """Read the raw request body, within the limits on size and memory.

        Content-Type is ignored, because `curl -d` labels any data as a form.
        """
        headers = request.headers
        body = bytearray()
        declared = int(headers.get("content-length", 0))
        if not declared and "transfer-encoding" not in headers:
            return b""
        caller.start_timeout()
        if declared <= BODY_BYTES_MAX:
            async for piece in request.stream():
                if len(body) <= SMALL_BYTES < len(body) + len(piece):
                    size = declared or BODY_BYTES_MAX
                    held.enter_context(self._memory.taken(caller.address, size))
                body += piece
                if len(body) > BODY_BYTES_MAX:
                    break
            else:
                return bytes(body)
        raise Problem("too-large", f"a body may have {BODY_BYTES_MAX} bytes: split the value")

    async def _answer(
        self, request: Request, route: str, body: bytes, exchange: Exchange, held: ExitStack
    ) -> Response:
        reject_browsers(request.headers, self._hosts)
        caller: Connection = request.state.connection
        if route in PAGES:
            _method_among({"GET"}, request)
            return self._metrics_page(caller.server) if route == METRICS else self._description
        operation, call = _parsed(request, route, body, exchange.arrived)
        call.takes = request.state.takes
        exchange.may_wait = bool(call.wait)
        if self._is_stopping:
            raise Problem("unavailable", "the gateway is stopping: retry, or use another")
        credential = credential_in(request.headers.getlist("authorization"))
        if route == HEALTH and not credential:
            return await self._check_health(operation, call, caller)
        login = self._logins.get(credential, caller.address)
        response = await self._outcome(operation, call, login, caller, has_login=bool(credential))
        # The health check needs no permission, so its success says nothing about the login.
        if route != HEALTH:
            self._logins.note_served(login)
        if len(response.body) > SMALL_BYTES:
            self._count_reader(response, login, 1)
            held.callback(self._count_reader, response, login, -1)
        return response

    async def _check_health(self, operation: Operation, call: Call, caller: Connection) -> Response:
        """Answer a health check without a login, even if the servers demand one."""
        if not self._is_login_required:
            login = self._logins.get(b"", caller.address)
            try:
                return await self._outcome(operation, call, login, caller, has_login=False)
            except Problem as problem:
                if problem.response.status_code != 401:
                    raise
                self._is_login_required = True
        login = self._logins.get(b"", caller.address, only_pings=True)
        return await self._outcome(operation, call, login, caller, has_login=False)

    async def _outcome(
        self, operation: Operation, call: Call, login: Login, caller: Connection, *, has_login: bool
    ) -> Response:
        """Return an operation's response, or raise its failure as a Problem."""
        try:
            return await self._perform(operation, call, login, caller)
        except Exception as error:
            cause: Exception = error
            if isinstance(login.error, SessionClosedRequireSaslAuth) and not call.may_have_written:
                cause = login.error
            if has_login and isinstance(cause, NoAuth | SessionClosedRequireSaslAuth):
                # An unknown user name shows up as a denied request, so log it as a failed login.
                self._logins.without_rights.note(caller.address)
            if problem := refusal(cause, has_login=has_login):
                raise problem from None
            if isinstance(error, TimeoutError | ClientClosed | ZooKeeperError):
                raise self._failure(error, call, login) from None
            raise

    async def _perform(
        self, operation: Operation, call: Call, login: Login, caller: Connection
    ) -> Response:
        """Run an operation's handler with a timeout.

        The handler is cancelled early if the login's session fails, or if a long-polling caller
        disconnects.
        """
        if login.failure or (call.wait and caller.is_lost):
            raise TimeoutError
        if call.wait and call.holder:
            caller.note_contender()
        async with asyncio.timeout(call.wait + self._limits.work_s) as limit:
            # Long polls have a separate quota, so that they cannot block the user's lock renewals.
            share = login, bool(call.wait)
            self._requests.take(share, 1)
            login.requests.add(limit)
            caller.on_disconnect = (lambda: interrupt(limit)) if call.wait else None
            try:
                await login.verified.wait()
                return await operation.answer(call, login, self._topics)
            finally:
                self._requests.take(share, -1)
                login.requests.remove(limit)
                login.used_at = monotonic()
                caller.on_disconnect = None

    def _failure(self, error: Exception, call: Call, login: Login) -> Problem:
        """Return the HTTP error for a request that timed out or whose session failed."""
        if isinstance(error, AuthFailed):
            self._logins.note_failure(login, error)
        if login.is_refused and (isinstance(error, AuthFailed) or not call.may_have_written):
            return Problem("login", "the password is wrong, or was dropped: send the present one")
        why = "the gateway is stopping" if self._is_stopping else login.failure
        why = why or "the gateway got no answer from the servers"
        if not call.may_have_written:
            return Problem("unavailable", f"{why}. Nothing was changed: retry, at any gateway")
        is_lock = call.holder and not call.lock
        way = "repeat the same request, at any gateway" if is_lock else "read before you retry"
        return Problem("outcome-unknown", f"{why}. The outcome is unknown: {way}")

    def _count_reader(self, response: Response, login: Login, change: int) -> None:
        before = self._readers[response]
        if 0 in (before, before + change):
            self._memory.take(login, change * len(response.body))
        self._readers[response] += change
        if not self._readers[response]:
            del self._readers[response]


def _route_of(request: Request, exchange: Exchange) -> str:
    """Return a request's route. If it is a known route, note it for the log and the metrics."""
    path: str = request.scope["path"]
    route = "/".join([*path.split("/", 3)[:3], "{path}"])
    route = route if route in ROUTES else path
    if route in ROUTES:
        exchange.path = path
        if operation := ROUTES[route].get("GET" if request.method == "HEAD" else request.method):
            exchange.operation = operation.name
    elif route in PAGES:
        exchange.path = path
        exchange.operation = PAGES[route]
    return route


def _method_among(methods: Collection[str], request: Request) -> str:
    method = "GET" if request.method == "HEAD" else request.method
    if method not in methods:
        allowed = ", ".join([*methods, "HEAD"])
        text = f"{method} is not allowed here: use {allowed}. With -d, curl needs -X PUT"
        raise Problem("method", text, {"allow": allowed})
    return method


def _parsed(request: Request, route: str, body: bytes, arrived: float) -> tuple[Operation, Call]:
    scope = request.scope
    try:
        path = path_in(scope["raw_path"])
        if route not in ROUTES:
            raise Problem("not-found", f"no such route: use {', '.join(ROUTES)} or {DESCRIPTION}")
        operation = ROUTES[route][_method_among(ROUTES[route], request)]
        query = query_in(scope["query_string"], operation.query, operation.required)
    except ValueError as error:
        raise Problem("bad-request", str(error)) from None
    match, none_match = (tags_in(request.headers.getlist(n)) for n in ("if-match", "if-none-match"))
    if (match or none_match) and not operation.is_conditional:
        raise Problem("bad-request", "this request takes no If-Match or If-None-Match: omit it")
    return operation, Call(path, body, arrived, match, none_match, **query)


async def _send(response: Response, caller: Connection, send: Send) -> None:
    headers = [(b"date", caller.server.date), *response.raw_headers]
    await send({"type": "http.response.start", "status": response.status_code, "headers": headers})
    body = response.body
    at = 0
    while len(body) - at > CHUNK_BYTES and not caller.is_lost:
        piece = body[at : (at := at + CHUNK_BYTES)]
        await send({"type": "http.response.body", "body": piece, "more_body": True})
        await asyncio.sleep(0)  # let other requests run, and let asyncio notice a disconnect
    await send({"type": "http.response.body", "body": body[at:]})
