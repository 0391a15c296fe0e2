"""The program of a pod that holds locks, each in a session of its own with the client's defaults.

usage: python holding.py PORT PATH COUNT, with the client's settings in COORD_ variables.
Any GET at the port asks the servers about each lock, and returns the states as JSON.
"""

import json
import logging
import sys
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, HTTPServer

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
        """The token is None unless the servers have just accepted a write that the hold guards."""
        token = None
        if held := self._held:
            with suppress(client.ZooKeeperError, client.LockLost):
                held.check()
                with held.transaction() as guarded:
                    guarded.create(f"{self._path}-proof", b"")
                    guarded.delete(f"{self._path}-proof")
                token = held.token
        return {"token": token, "losses": self._losses}


class Report(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = json.dumps([holder.state() for holder in self.server.holders]).encode()
        self.send_response(200)
        self.end_headers()
        self.wfile.write(body)


def main(port: str, path: str, count: str) -> None:
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    server = HTTPServer(("", int(port)), Report)
    server.holders = [Holder(f"{path}-{number}") for number in range(int(count))]
    for holder in server.holders:
        threading.Thread(target=holder.hold, daemon=True).start()
    server.serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
