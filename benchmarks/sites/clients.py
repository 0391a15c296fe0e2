"""The lock, write and read calls that `sites` times, for coord's client, kazoo and etcd."""

import itertools
import json
import random
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from typing import Any

from coord import client
from tests.support.servers import kazoo

LOCK = "lock"
WRITE = "write"
SYNC_READ = "sync read"
CALLS = (LOCK, WRITE, SYNC_READ)
TIMEOUT_S = 10.0
LEASE_S = 86_400
"""The TTL of an etcd lease. It outlasts the benchmark, so nobody has to renew it."""

Calls = dict[str, Callable[[], object]]


@contextmanager
def coord_calls(hosts: str, path: str) -> Iterator[Calls]:
    """Connect coord's client with its default settings, and yield the calls to time, by name."""
    with client.blocking.connect(hosts) as zk:

        def lock() -> None:
            with zk.lock(f"{path}-lock"):
                pass

        zk.put(path, b"")
        yield {
            LOCK: lock,
            WRITE: lambda: zk.set(path, b"value"),
            SYNC_READ: lambda: zk.get(path, sync=True),
        }


@contextmanager
def kazoo_calls(hosts: str, path: str) -> Iterator[Calls]:
    """Connect kazoo, and yield the calls to time, by name."""
    # kazoo's pause between attempts would otherwise outgrow a short `--settle`.
    retry = {"max_tries": -1, "max_delay": 1}
    with kazoo(hosts, timeout=TIMEOUT_S, connection_retry=retry) as zk:
        recipe = zk.Lock(f"{path}-lock")

        def lock() -> None:
            # The lock is still held if the last release failed.
            if not recipe.is_acquired:
                recipe.acquire(timeout=TIMEOUT_S)
            recipe.release()

        def sync_read() -> None:
            zk.sync_async(path)
            zk.get(path)

        zk.ensure_path(path)
        yield {LOCK: lock, WRITE: lambda: zk.set(path, b"value"), SYNC_READ: sync_read}


def post_to_etcd(connection: HTTPConnection, route: str, **fields: object) -> dict[str, Any]:
    """Call etcd's JSON API once. After a network error, the next call reconnects."""
    try:
        connection.request("POST", f"/v3/{route}", json.dumps(fields).encode())
        response = connection.getresponse()
        body = response.read()
    except OSError, HTTPException:
        connection.close()
        raise
    if response.status != HTTPStatus.OK:
        raise HTTPException(f"etcd refused {route}: {body.decode()}")
    return dict(json.loads(body))


@contextmanager
def etcd_calls(hosts: str, path: str) -> Iterator[Calls]:
    """Connect to each member of etcd, and use them in turn, as etcd's Go client does."""
    with ExitStack() as stack:
        connections = [
            stack.enter_context(closing(HTTPConnection(host, timeout=TIMEOUT_S)))
            for host in hosts.split(",")
        ]
        random.shuffle(connections)
        turns = itertools.cycle(connections)
        key = b64encode(path.encode()).decode()
        lease = post_to_etcd(next(turns), "lease/grant", TTL=LEASE_S)["ID"]

        def lock() -> None:
            held = post_to_etcd(next(turns), "lock/lock", name=key, lease=lease)
            post_to_etcd(next(turns), "lock/unlock", key=held["key"])

        yield {
            LOCK: lock,
            WRITE: lambda: post_to_etcd(next(turns), "kv/put", key=key, value=key),
            SYNC_READ: lambda: post_to_etcd(next(turns), "kv/range", key=key),
        }


CONNECT = {"coord": coord_calls, "zookeeper": kazoo_calls, "etcd": etcd_calls}
