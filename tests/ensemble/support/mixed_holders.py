"""A worker that acquires one lock repeatedly, and logs each interval in which it surely held it.

    python -m tests.ensemble.support.mixed_holders KIND HOSTS TIMEOUT GATEWAY_PORT...

Such an interval is a *claim*. If the library says how long the lock stays valid, the worker claims
all that time, and shortens the claim before it releases. A killed or paused worker thus keeps its
full claim. kazoo gives no such time, so its claim ends at the last write that found its lock znode.
Creating a file named KIND makes the worker hold the lock for longer than TIMEOUT.
"""

import argparse
import itertools
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from http.client import HTTPException
from pathlib import Path
from time import monotonic as now

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException

from coord import client
from tests.ensemble.support.looping_holders import PATH, write_down
from tests.gateway.callers import Answer, Caller
from tests.support.servers import kazoo

STEP_S = 0.02


def work(given: argparse.Namespace, token: int, certain_until: Callable[[], float]) -> None:
    """Hold the lock, and log until when it is surely held. Stop early once it may be lost."""
    start = asked = now()
    until = start + STEP_S
    end = 0.0
    while (end := max(end, certain_until())) >= asked:
        write_down("claim", [given.kind, token, start, end])
        with suppress(FileNotFoundError):
            Path(given.kind).unlink()
            until = now() + 1.5 * given.timeout
        if asked >= until:
            write_down("claim", [given.kind, token, start, min(end, now())])
            return
        time.sleep(STEP_S)
        asked = now()


def by_library(given: argparse.Namespace) -> None:
    def certain_until() -> float:
        asked = now()
        left = held.seconds_left()
        return asked + left if left > 0 else 0.0

    with client.blocking.connect(given.hosts, session_timeout=given.timeout, wait=False) as zk:
        while True:
            with suppress(client.LockLost, client.ZooKeeperError):
                if given.kind == "reserve":
                    block = zk.reservation(PATH, zk.reserve(PATH, given.timeout).id)
                else:
                    block = zk.lock(PATH)
                with block as held:
                    work(given, held.token, certain_until)


def by_kazoo(given: argparse.Namespace) -> None:
    def certain_until(zk: KazooClient, znode: str) -> float:
        sent = now()
        write = zk.transaction()
        write.check(znode, -1)
        write.set_data(PATH, b"")
        return sent if write.commit()[0] is True else 0.0

    while True:
        with suppress(KazooException), kazoo(given.hosts, timeout=given.timeout) as zk:
            while True:
                # The extra pattern makes kazoo recognize Curator's lock znodes.
                lock = zk.Lock(PATH, extra_lock_patterns=["-lock-"])
                if not lock.acquire():
                    break
                znode = f"{PATH}/{lock.node}"
                work(given, zk.get(znode)[1].czxid, partial(certain_until, zk, znode))
                lock.release()


class HttpHold:
    """One acquisition of the lock over HTTP. Requests rotate among the gateways."""

    def __init__(self, ports: Iterator[int], ttl_s: float) -> None:
        self.ports = ports
        self.ttl_s = ttl_s
        self.target = f"locks{PATH}?holder={uuid.uuid4()}"
        self.token = 0
        self.deadline = 0.0

    def ask(self, method: str, query: str, seconds: float) -> None:
        sent = now()
        with suppress(OSError, HTTPException), Caller(next(self.ports)) as http:
            connection = http.begin(f"{method} {self.target}&{query}")
            connection.settimeout(seconds)
            answer = Answer(connection)
            assert answer.status in (200, 204, 409, 410, 503), answer
            if answer.status == 200:
                assert self.token in (0, int(answer.json["token"])), "a renewal has taken anew"
                self.token = int(answer.json["token"])
                self.deadline = sent + answer.json["valid_ms"] / 1000

    def take(self) -> None:
        while not self.token:
            time.sleep(STEP_S)
            self.ask("PUT", f"ttl={self.ttl_s:g}s&wait=1s", 2)

    def certain_until(self) -> float:
        """Renew the lock if that is due, and return the time until which it is valid.

        This deliberately renews after the deadline too: the server must not revive an expired lock.
        """
        if self.deadline - now() < 0.7 * self.ttl_s:
            self.ask("PUT", f"token={self.token}", self.ttl_s / 4)
        return self.deadline


def by_http(given: argparse.Namespace) -> None:
    ports = itertools.cycle(given.ports)
    while True:
        hold = HttpHold(ports, given.timeout)
        hold.take()
        work(given, hold.token, hold.certain_until)
        for _ in given.ports:
            hold.ask("DELETE", f"token={hold.token}", given.timeout / 4)


WAYS = {"http": by_http, "lock": by_library, "reserve": by_library, "kazoo": by_kazoo}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kind", choices=WAYS)
    parser.add_argument("hosts")
    parser.add_argument("timeout", type=float)
    parser.add_argument("ports", type=int, nargs="+")
    given = parser.parse_args()
    WAYS[given.kind](given)


if __name__ == "__main__":
    main()
