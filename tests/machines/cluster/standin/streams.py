"""The nodes' endpoint for `kubectl exec` and `kubectl logs`, which the apiserver calls."""

import json
import os
import ssl
import subprocess
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

from tests.machines.cluster.api import ADDRESS, CERTIFICATE, KEY
from tests.machines.cluster.standin import network, websocket
from tests.machines.cluster.standin.container import Container
from tests.machines.cluster.standin.nodes import PORT, Nodes
from tests.machines.cluster.standin.process import Process
from tests.machines.cluster.standin.websocket import Channels
from tests.machines.cluster.standin.world import spawn


def serve_streams(work: Path, nodes: Nodes) -> None:
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(work / CERTIFICATE, work / KEY)
    server = ThreadingHTTPServer((ADDRESS, PORT), Request)
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    server.nodes = nodes
    server.serve_forever()


class Request(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self.close_connection = True
        url = urlsplit(self.path)
        action, namespace, name, container_name = url.path.strip("/").split("/")
        query = parse_qs(url.query, keep_blank_values=True)
        pod = self.server.nodes.find(namespace, name)
        container = pod and pod.containers.get(container_name)
        if not container or not container.process:
            self._answer(400, f'container "{container_name}" in pod "{name}" is waiting to start')
        elif network.is_silent(pod.node):
            self._answer(503, f"{pod.node} is silent")
        elif action == "containerLogs":
            self._send_log(container, query)
        elif action != "exec" or "tty" in query or "Sec-WebSocket-Key" not in self.headers:
            self._answer(400, "the stand-in has only `logs`, and `exec` without a terminal")
        elif container.process.status() is not None:
            self._answer(500, f'container not found ("{container_name}")')
        else:
            _execute(container.process, query, self._upgrade())

    def do_POST(self) -> None:
        """Answer POST like GET: after a refusal kubectl retries by POST, and shows that answer."""
        self.do_GET()

    def log_message(self, *_: object) -> None:
        """Keep requests out of the log."""

    def _answer(self, status: int, text: str = "") -> None:
        self.send_response(status)
        self.send_header("Content-Type", "text/plain")
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(text.encode())

    def _send_log(self, container: Container, query: dict[str, list[str]]) -> None:
        process = container.process
        path = container.previous_log if "previous" in query else process.log
        if path is None:
            self._answer(400, f'previous terminated container "{container.spec["name"]}" not found')
            return
        self._answer(200)
        with path.open("rb") as log, suppress(OSError):
            lines = log.readlines()
            count = int(query.get("tailLines", [len(lines)])[0])
            self.wfile.write(b"".join(lines[max(0, len(lines) - count) :]))
            is_following = "follow" in query and path == process.log
            while is_following:
                is_following = process.status(0.2) is None
                self.wfile.write(log.read())

    def _upgrade(self) -> Channels:
        self.send_response(101)
        self.send_header("Upgrade", "websocket")
        self.send_header("Connection", "Upgrade")
        self.send_header("Sec-WebSocket-Protocol", websocket.PROTOCOL)
        key = websocket.accept_key(self.headers["Sec-WebSocket-Key"])
        self.send_header("Sec-WebSocket-Accept", key)
        self.end_headers()
        return Channels(self.rfile, self.wfile)


def _execute(process: Process, query: dict[str, list[str]], channels: Channels) -> None:
    (stdin, feed), (output, stdout), (errors, stderr) = (process.pipe() for _ in range(3))
    source = stdin if "input" in query else subprocess.DEVNULL
    try:
        command = process.execute(query["command"], stdin=source, stdout=stdout, stderr=stderr)
    finally:
        for end in (stdin, stdout, stderr):
            os.close(end)
    receiver = spawn(_receive_input, channels, feed)
    sender = spawn(_send_output, channels, websocket.STDERR, errors)
    _send_output(channels, websocket.STDOUT, output)
    sender.join()
    channels.send(websocket.STATUS, json.dumps(_outcome(command.wait())).encode())
    channels.close()
    # Closing the socket with unread input would reset it, and could cost the client its output.
    receiver.join()


def _receive_input(channels: Channels, feed: int) -> None:
    with suppress(BrokenPipeError), open(feed, "wb") as pipe:
        for channel, data in channels.messages():
            with suppress(BrokenPipeError):
                if channel == websocket.STDIN:
                    pipe.write(data)
                    pipe.flush()
                elif (channel, data) == (websocket.END_OF_CHANNEL, bytes([websocket.STDIN])):
                    pipe.close()


def _send_output(channels: Channels, channel: int, output: int) -> None:
    with open(output, "rb", buffering=0) as pipe:
        while chunk := pipe.read(1 << 15):
            channels.send(channel, chunk)


def _outcome(status: int) -> dict:
    if status == 0:
        return {"status": "Success"}
    cause = {"reason": "ExitCode", "message": str(status if status > 0 else 128 - status)}
    return {"status": "Failure", "reason": "NonZeroExitCode", "details": {"causes": [cause]}}
