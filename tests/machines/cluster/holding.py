"""The program of a pod that holds locks, each in a session of its own.

usage: python holding.py PORT PATH COUNT, with the client's settings in COORD_ variables.
With GATEWAY_URL, and for TLS a certificate in GATEWAY_AUTHORITY, it holds them over HTTP instead.
Any GET at the port tries a guarded write with each held lock, and returns the states as JSON.
"""

import json
import logging
import os
import ssl
import sys
import threading
import time
import uuid
from base64 import b64encode
from contextlib import suppress
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.request import Request, urlopen

from coord import client


class Holder:
    def __init__(self, path: str) -> None:
        self._path = path
        self._held = None
        self._losses: list[str] = []

    def hold(self) -> None:
        with client.blocking.connect(wait=False) as zk:
            while True:
                try:
                    self._hold_until_lost(zk)
                except client.LockLost as error:
                    self._losses.append(f"{time.strftime('%T')} {error}")
                except client.ZooKeeperError:
                    logging.exception("%s could not be taken", self._path)
                    time.sleep(1)

    def _hold_until_lost(self, zk) -> None:
        with zk.lock(self._path) as held:
            self._held = held
            while True:
                held.check()
                time.sleep(0.2)

    def state(self) -> dict:
        """Return this holder's fencing token and its past losses of the lock.

        The token is None unless the servers have just accepted a write that the lock guards.
        """
        token = None
        if held := self._held:
            with suppress(client.ZooKeeperError, client.LockLost):
                held.check()
                with held.transaction() as guarded:
                    guarded.create(f"{self._path}-proof", b"")
                    guarded.delete(f"{self._path}-proof")
                token = held.token
        return {"token": token, "losses": self._losses}


class HttpHolder:
    """Holds a lock over HTTP, with the timing of "Holding a lock safely" in the HTTP reference."""

    def __init__(self, path: str) -> None:
        self._path, self._id = path, uuid.uuid4().hex
        self._token = None
        self._losses: list[str] = []
        self._tls = ssl.create_default_context(cadata=os.environ.get("GATEWAY_AUTHORITY"))

    def hold(self) -> None:
        while True:
            self._hold_until_lost()
            self._losses.append(f"{time.strftime('%T')} {self._path} was not renewed in time")
            self._id, self._token = uuid.uuid4().hex, None

    def _hold_until_lost(self) -> None:
        valid_until = float("inf")
        while True:
            sent = time.monotonic()
            answer = self._put(f"locks{self._path}?ttl=15s")
            if time.monotonic() > valid_until:
                return
            if answer:
                held = json.loads(answer)
                self._token, valid_until = held["token"], sent + held["valid_ms"] / 1000
            time.sleep(3 if answer else 0.2)

    def _put(self, route: str) -> bytes | None:
        """Send a request as this holder. Return the answer's body, or None if the request fails."""
        url = f"{os.environ['GATEWAY_URL']}/v1/{route}&holder={self._id}"
        request = Request(f"{url}&token={self._token}" if self._token else url, method="PUT")
        if login := os.environ.get("COORD_AUTH", "").removeprefix("digest:"):
            request.add_header("Authorization", f"Basic {b64encode(login.encode()).decode()}")
        try:
            with urlopen(request, timeout=3, context=self._tls) as response:
                return response.read()
        except (OSError, HTTPException) as error:
            logging.warning("%s has failed: %s", route, error)
            return None

    def state(self) -> dict:
        token = self._token
        is_proven = token and self._put(f"data{self._path}-proof?lock={self._path}") is not None
        return {"token": token if is_proven else None, "losses": self._losses}


class Report(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = json.dumps([holder.state() for holder in self.server.holders]).encode()
        self.send_response(200)
        self.end_headers()
        self.wfile.write(body)


def main(port: str, path: str, count: str) -> None:
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    server = HTTPServer(("", int(port)), Report)
    kind = HttpHolder if "GATEWAY_URL" in os.environ else Holder
    server.holders = [kind(f"{path}-{number}") for number in range(int(count))]
    for holder in server.holders:
        threading.Thread(target=holder.hold, daemon=True).start()
    server.serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
