"""Finds out at the gateway's start whether the installed uvicorn has what `connections` uses.

That module uses undocumented names, which any release of uvicorn may change. An upper bound on the
version would keep coord out of each project with a newer uvicorn, even one that runs no gateway.
"""

import asyncio
import socket
import sys
from typing import Final

from starlette.types import Receive, Scope, Send

from coord.base.host.installer import install_command
from coord.programs.gateway.limits import Limits

TESTED_UVICORN: Final = "0.59.1"
"""Before you raise it, run tests/gateway and tests/ensemble/security/test_gateway.py with it."""
_REQUEST: Final = b"GET / HTTP/1.1\r\nHost: coord\r\n\r\n"
_BODY: Final = b"served"
_TURNS_MAX: Final = 1000
"""The wait counts turns of the loop. A time limit could blame uvicorn for a busy machine."""


class UnfitUvicornError(Exception):
    """The installed uvicorn cannot serve the gateway. The message says which version can."""


async def check_uvicorn() -> None:
    """Raise UnfitUvicornError unless uvicorn serves one request, from its bytes to its response."""
    try:
        await _serve_one_request()
    except Exception as error:
        if isinstance(error, ModuleNotFoundError) and "." not in (error.name or ""):
            raise  # a whole package is missing, such as httptools
        installed = getattr(sys.modules.get("uvicorn"), "__version__", "of an unknown version")
        raise UnfitUvicornError(
            f"the gateway cannot use uvicorn {installed} ({type(error).__name__}: {error})."
            " If your project needs that version, install coord's servers in another environment."
            f" Otherwise install uvicorn {TESTED_UVICORN}:"
            f" {install_command(f'uvicorn=={TESTED_UVICORN}')}"
        ) from error


async def _serve_one_request() -> None:
    from coord.programs.gateway.connections import Connection, Server  # even this may fail

    outcome: asyncio.Future[object] = asyncio.Future()

    async def application(scope: Scope, receive: Receive, send: Send) -> None:
        await receive()
        connection.expect_body()  # relies on one write for the head, and another for the body
        headers = [(b"content-length", b"%d" % len(_BODY))]
        await send({"type": "http.response.start", "status": 200, "headers": headers})
        await send({"type": "http.response.body", "body": _BODY})
        outcome.set_result(scope.get("state", {}).get("connection"))

    server = Server(application, Limits(), None, lambda _caller, _problem: None)
    own, callers = socket.socketpair()
    with own, callers:
        loop = asyncio.get_running_loop()
        transport, _ = await loop.connect_accepted_socket(asyncio.Protocol, own)
        try:
            # Called by the loop, these methods would only log their errors.
            connection = Connection(server, own, "")
            connection.connection_made(transport)
            connection.pause_writing()
            connection.resume_writing()
            connection.get_buffer(len(_REQUEST))[: len(_REQUEST)] = _REQUEST
            connection.buffer_updated(len(_REQUEST))
            for _ in range(_TURNS_MAX):
                if not outcome.done():
                    await asyncio.sleep(0)
            connection.connection_lost(None)
        finally:
            transport.close()
        response = await _read_all(callers)
    if not outcome.done() or outcome.result() is not connection:
        raise LookupError("a request did not reach the application with its connection")
    if not (response.startswith(b"HTTP/1.1 200") and response.endswith(_BODY)):
        raise LookupError("a response did not reach its caller")


async def _read_all(sock: socket.socket) -> bytes:
    sock.settimeout(0)
    data = b""
    while piece := await asyncio.get_running_loop().sock_recv(sock, 4096):
        data += piece
    return data
