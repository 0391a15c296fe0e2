"""An HTTP client for tests. It uses `http.client`, which sends URLs without normalizing them."""

import json
import socket
from base64 import b64encode
from contextlib import ExitStack, closing
from http.client import HTTPConnection, HTTPResponse

from tests.support.processes import PATIENCE_S

PATIENT = """
import functools, coord.programs.gateway.process as process
process.Limits = functools.partial(process.Limits, quorum_s=60, work_s=60)
"""
"""Set-up code for `coord_after`. It raises the gateway's timeouts, so that a stall of a busy test
machine is not mistaken for a lost quorum."""


class Answer:
    def __init__(self, sock, method="GET"):
        with HTTPResponse(sock, method=method) as response:
            response.begin()
            self.status = response.status
            self.headers = response.msg
            self.body = response.read()
        self.tag = self.headers["etag"]

    @property
    def json(self):
        return json.loads(self.body)

    @property
    def problem(self):
        assert self.headers["content-type"] == "application/problem+json", self
        return self.status, self.json["code"]

    def __repr__(self):
        return f"<{self.status} {self.body[:300]}>"


class Caller(ExitStack):
    """An HTTP client that opens one connection per request, and closes all of them on exit."""

    def __init__(self, port, tls=None):
        super().__init__()
        self.port = port
        self.tls = tls

    def raw(self, data=b""):
        sock = self.enter_context(socket.create_connection(("127.0.0.1", self.port), PATIENCE_S))
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self.tls:
            sock = self.enter_context(self.tls.wrap_socket(sock, server_hostname="127.0.0.1"))
        sock.sendall(data)
        return sock

    def begin(self, line, body=None, login="", **headers):
        """Send a request such as "GET data/a"; return the socket for `Answer`."""
        method, target = line.split()
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        if login:
            headers["authorization"] = f"Basic {b64encode(login.encode()).decode()}"
        connection = HTTPConnection("127.0.0.1", self.port)
        connection.sock = self.raw()
        connection.request(method, target if target[0] == "/" else f"/v1/{target}", body, headers)
        return connection.sock

    def __call__(self, line, body=None, **headers):
        with closing(self.begin(line, body, **headers)) as sock:
            return Answer(sock, line.split()[0])
